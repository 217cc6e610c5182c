//! The form of a backup that `etcdctl snapshot save` accepts: the backup, padding up to a multiple of 512
//! bytes, and the SHA-256 of both. The padding is a marker followed by zeros.

use ring::digest::SHA256_OUTPUT_LEN;
#[cfg(feature = "etcd")]
use ring::digest::{Context, SHA256};

const BLOCK_BYTES: u64 = 512;
const MARKER: &[u8] = b"raft-server backup, not readable by etcdutl";

/// The most bytes that follow the backup.
const MAX_TRAILER_BYTES: usize = MARKER.len() + BLOCK_BYTES as usize + SHA256_OUTPUT_LEN;

/// Computes what follows a backup.
#[cfg(feature = "etcd")]
pub(crate) struct Envelope {
    hash: Context,
    length: u64,
}

#[cfg(feature = "etcd")]
impl Default for Envelope {
    fn default() -> Envelope {
        Envelope { hash: Context::new(&SHA256), length: 0 }
    }
}

#[cfg(feature = "etcd")]
impl Envelope {
    /// Adds the next bytes of the backup.
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.length += bytes.len() as u64;
    }

    /// Returns the padding and the hash.
    pub(crate) fn trailer(mut self) -> Vec<u8> {
        let padding = (self.length + MARKER.len() as u64).next_multiple_of(BLOCK_BYTES) - self.length;
        let mut trailer = MARKER.to_vec();
        trailer.resize(padding as usize, 0);
        self.hash.update(&trailer);
        trailer.extend_from_slice(self.hash.finish().as_ref());
        trailer
    }
}

/// Reads a backup without its trailer, if it has one. The backup's own checksums protect the content.
pub(super) struct Unwrapped<R> {
    source: R,
    /// The bytes that were read, but may belong to the trailer.
    held: Vec<u8>,
    has_ended: bool,
}

impl<R> Unwrapped<R> {
    pub(super) fn new(source: R) -> Unwrapped<R> {
        Unwrapped { source, held: Vec::new(), has_ended: false }
    }

    fn remove_trailer(&mut self) {
        let padded = &self.held[..self.held.len().saturating_sub(SHA256_OUTPUT_LEN)];
        let end = padded.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if padded[..end].ends_with(MARKER) {
            self.held.truncate(end - MARKER.len());
        }
    }
}

impl<R: std::io::Read> std::io::Read for Unwrapped<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while !self.has_ended && self.held.len() <= MAX_TRAILER_BYTES && !buffer.is_empty() {
            let count = self.source.read(buffer)?;
            self.held.extend_from_slice(&buffer[..count]);
            if count == 0 {
                self.has_ended = true;
                self.remove_trailer();
            }
        }
        let kept = if self.has_ended { 0 } else { MAX_TRAILER_BYTES };
        let count = self.held.len().saturating_sub(kept).min(buffer.len());
        buffer[..count].copy_from_slice(&self.held[..count]);
        self.held.drain(..count);
        Ok(count)
    }
}

#[cfg(all(test, feature = "etcd"))]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn a_backup_of_any_length_is_read_with_and_without_its_trailer() {
        for length in 0..1200 {
            let backup: Vec<u8> = (0..length).map(|at| (at % 3) as u8).collect();
            let mut envelope = Envelope::default();
            envelope.add(&backup);
            let wrapped = [backup.clone(), envelope.trailer()].concat();
            assert_eq!(wrapped.len() % 512, 32);
            for file in [&wrapped, &backup] {
                let mut read = Vec::new();
                Unwrapped::new(&file[..]).read_to_end(&mut read).unwrap();
                assert_eq!(read, backup);
            }
        }
    }
}
