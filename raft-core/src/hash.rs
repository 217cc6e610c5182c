//! The hash function behind the state hash: XXH3 with 64 bits, the same on every machine and in every build.
//!
//! It detects accidents, not attacks: whoever chooses the input can give two states the same hash.

use twox_hash::XxHash3_64;

/// Not inlined: beside its calls of any length, the compiler would not specialise those of [`of_words`].
#[inline(never)]
pub(crate) fn of_bytes(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

/// Hashes numbers in order. Each caller must always pass the same count, because the hash does not include
/// it.
#[inline]
pub(crate) fn of_words<const N: usize>(words: [u64; N]) -> u64 {
    XxHash3_64::oneshot(words.map(u64::to_le_bytes).as_flattened())
}
