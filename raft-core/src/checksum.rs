//! CRC-32C, which detects changes to stored or sent data, and CRC-64/XZ, which tells commands apart.

// A feature cannot remove a dependency, and Cargo warns of an unused one.
#[cfg(feature = "std")]
use crc as _;

pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    checksum_of([bytes])
}

/// The checksum of several parts, as if they were one.
#[cfg(feature = "std")]
pub(crate) fn checksum_of<const N: usize>(parts: [&[u8]; N]) -> u32 {
    parts.into_iter().fold(0, crc32c::crc32c_append)
}

/// The same without the processor's instruction, which only the standard library can detect.
#[cfg(not(feature = "std"))]
pub(crate) fn checksum_of<const N: usize>(parts: [&[u8]; N]) -> u32 {
    static CRC32C: crc::Crc<u32, crc::Table<16>> = crc::Crc::<u32, crc::Table<16>>::new(&crc::CRC_32_ISCSI);
    let mut digest = CRC32C.digest();
    parts.into_iter().for_each(|part| digest.update(part));
    digest.finalize()
}

#[cfg(feature = "std")]
pub(crate) fn crc64(bytes: &[u8]) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Xz, bytes)
}

#[cfg(not(feature = "std"))]
pub(crate) use crc64_by_table as crc64;

/// The same without the processor's instructions.
#[cfg(any(test, not(feature = "std")))]
pub(crate) fn crc64_by_table(bytes: &[u8]) -> u64 {
    static CRC64: crc::Crc<u64, crc::Table<16>> = crc::Crc::<u64, crc::Table<16>>::new(&crc::CRC_64_XZ);
    CRC64.checksum(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_count_as_one() {
        assert_eq!(checksum(b"123456789"), 0xe306_9283, "the check value of CRC-32/ISCSI");
        assert_eq!(checksum_of([b"123", b"", b"456789"]), 0xe306_9283);
    }

    /// Snapshots contain these checksums, so they must be the same on every platform and in every release.
    #[test]
    fn crc64_agrees_with_the_table_at_every_length_and_alignment() {
        assert_eq!(crc64(b"123456789"), 0x995d_c9bb_df19_39fa, "the check value of CRC-64/XZ");
        let bytes: [u8; 8192] = core::array::from_fn(|n| crate::hash::of_words([n as u64]) as u8);
        for start in 0..64 {
            for length in (0..=1024).chain([4095, 4096, 8000]) {
                let part = &bytes[start..start + length];
                assert_eq!(crc64(part), crc64_by_table(part), "{length} bytes from {start}");
            }
        }
    }
}
