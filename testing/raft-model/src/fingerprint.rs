//! Fingerprints of states.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Records the bytes that are hashed, so that they can be hashed more than once.
#[derive(Default)]
pub(crate) struct HashInput(Vec<u8>);

impl Hasher for HashInput {
    fn finish(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&self.0);
        hasher.finish()
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
}

impl HashInput {
    pub(crate) fn of(thing: impl Hash) -> HashInput {
        let mut transcript = HashInput::default();
        thing.hash(&mut transcript);
        transcript
    }

    /// A hash of 128 bits. Collisions are so unlikely that it can replace the value itself.
    pub(crate) fn wide(&self) -> u128 {
        let mut other = DefaultHasher::new();
        (0x5eed_u64, &self.0).hash(&mut other);
        (u128::from(self.finish()) << 64) | u128::from(other.finish())
    }
}

/// Mixes the bits of a number (the final step of splitmix64).
pub(crate) fn mix(n: u64) -> u64 {
    let n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ (n >> 31)
}
