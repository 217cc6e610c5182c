//! Encodes a snapshot: takes pieces and returns the bytes of complete chunks. The same pieces always give the
//! same bytes.

use alloc::vec;
use alloc::vec::Vec;
use core::hash::Hasher as _;

use bytes::Bytes;
use lz4_flex::block::{compress_into, get_maximum_output_size};
use twox_hash::XxHash3_64;

use super::Piece;
use super::format::{CHUNK_BYTES, CHUNK_PREFIX, Header, chunk_crc, u32_at};

/// Writes the pieces of a snapshot into the bytes of its file.
#[derive(Clone)]
pub struct Writer {
    header_crc: u32,
    /// The number of the next chunk.
    number: u64,
    /// Total content of the chunks so far, in bytes.
    length: u64,
    checksum: XxHash3_64,
    /// Content that does not fill a chunk yet.
    pending: Vec<u8>,
    /// Encoded bytes that have not been taken.
    out: Vec<u8>,
    /// How many bytes have been taken.
    taken: u64,
}

impl Writer {
    /// Begins a snapshot with its header.
    #[must_use]
    pub fn new(header: &Header) -> Writer {
        let out = header.encode();
        Writer {
            header_crc: u32_at(&out, 16),
            number: 0,
            length: 0,
            checksum: XxHash3_64::new(),
            pending: Vec::with_capacity(CHUNK_BYTES),
            out,
            taken: 0,
        }
    }

    /// Adds a piece.
    ///
    /// # Panics
    /// When the piece has 4 GiB or more.
    pub fn piece(&mut self, piece: &Piece) {
        let (kind, bytes) = match piece {
            Piece::Sessions(bytes) => (0, bytes),
            Piece::Machine(bytes) => (1, bytes),
        };
        let length = u32::try_from(bytes.len()).expect("a piece is far below 4 GiB");
        self.content(&[kind]);
        self.content(&length.to_le_bytes());
        self.content(bytes);
    }

    fn content(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let space = CHUNK_BYTES - self.pending.len();
            let (fits, rest) = bytes.split_at(space.min(bytes.len()));
            self.pending.extend_from_slice(fits);
            bytes = rest;
            if self.pending.len() == CHUNK_BYTES {
                self.chunk();
            }
        }
    }

    fn chunk(&mut self) {
        let content = core::mem::take(&mut self.pending);
        self.checksum.write(&content);
        self.length += content.len() as u64;
        let mut space = vec![0; get_maximum_output_size(content.len())];
        let stored = match compress_into(&content, &mut space) {
            Ok(length) if length < content.len() => &space[..length],
            _ => &content[..],
        };
        self.part(content.len(), stored, stored.len());
        self.pending = content;
        self.pending.clear();
    }

    /// Encodes a chunk or the end.
    fn part(&mut self, content: usize, stored: &[u8], stored_length: usize) {
        let mut lengths = [0; 8];
        lengths[..4].copy_from_slice(&(stored_length as u32).to_le_bytes());
        lengths[4..].copy_from_slice(&(content as u32).to_le_bytes());
        let crc = chunk_crc(self.header_crc, self.number, &lengths, stored);
        self.out.reserve(CHUNK_PREFIX + stored.len());
        self.out.extend_from_slice(&lengths);
        self.out.extend_from_slice(&crc.to_le_bytes());
        self.out.extend_from_slice(stored);
        self.number += 1;
    }

    /// Ends the snapshot after the last piece: encodes the remaining content and the end.
    pub fn finish(&mut self) {
        if !self.pending.is_empty() {
            self.chunk();
        }
        let end = [self.number, self.length, self.checksum.finish()].map(u64::to_le_bytes);
        self.part(0, end.as_flattened(), 0);
    }

    /// Returns the encoded bytes that have not been taken yet.
    pub fn take(&mut self) -> Bytes {
        self.taken += self.out.len() as u64;
        core::mem::take(&mut self.out).into()
    }

    /// How many encoded bytes have not been taken yet.
    #[must_use]
    pub fn ready(&self) -> usize {
        self.out.len()
    }

    /// How many bytes have been taken, which is the file offset of the next ones.
    #[must_use]
    pub(crate) fn taken(&self) -> u64 {
        self.taken
    }
}
