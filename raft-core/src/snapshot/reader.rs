//! Decodes a snapshot: takes bytes, split anywhere, and returns pieces. It rejects corrupt data.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::hash::Hasher as _;

use bytes::{Buf, Bytes};
use twox_hash::XxHash3_64;

use super::Piece;
use super::error::SnapshotError;
use super::format::{
    CHUNK_BYTES, CHUNK_PREFIX, END, FORMAT_VERSION, Header, MAGIC, MAX_HEADER, PIECE_PREFIX, PREFIX,
    chunk_crc, header_crc, u32_at,
};
use crate::disk::FileName;
use crate::types::Level;

/// Reads a snapshot's file from its first byte on.
///
/// Each returned piece is intact. Only [`Reader::finish`] tells whether the snapshot was complete.
#[derive(Clone)]
pub struct Reader {
    file: FileName,
    /// Bytes received but not read yet.
    fed: VecDeque<Bytes>,
    fed_length: usize,
    /// The file offset of `fed`. Everything before it was read and intact.
    offset: u64,
    header: Option<(Header, u32)>,
    /// The number of the next chunk.
    number: u64,
    length: u64,
    checksum: XxHash3_64,
    /// Decompressed content that may end in an incomplete piece.
    content: Vec<u8>,
    /// How much of `content` has been returned.
    given: usize,
    is_whole: bool,
}

impl Reader {
    /// Creates a reader. `file` is only used in errors.
    #[must_use]
    pub fn new(file: FileName) -> Reader {
        Reader {
            file,
            fed: VecDeque::new(),
            fed_length: 0,
            offset: 0,
            header: None,
            number: 0,
            length: 0,
            checksum: XxHash3_64::new(),
            content: Vec::new(),
            given: 0,
            is_whole: false,
        }
    }

    /// Adds the next bytes of the file. They are read when a piece is requested.
    pub fn feed(&mut self, bytes: Bytes) {
        self.fed_length += bytes.len();
        if !bytes.is_empty() {
            self.fed.push_back(bytes);
        }
    }

    /// Returns the next piece, or `None` if it needs more bytes first or there are no more pieces. A call
    /// reads little more than that piece.
    ///
    /// # Errors
    /// When the bytes are corrupt.
    pub fn next_piece(&mut self) -> Result<Option<Piece>, SnapshotError> {
        loop {
            if let Some(piece) = self.take_piece()? {
                return Ok(Some(piece));
            }
            if !self.read_next()? {
                return Ok(None);
            }
        }
    }

    /// Returns the snapshot's header once enough bytes were added.
    ///
    /// # Errors
    /// When the bytes are corrupt.
    pub fn header(&mut self) -> Result<Option<&Header>, SnapshotError> {
        if self.header.is_none() {
            self.read_header()?;
        }
        Ok(self.header.as_ref().map(|(header, _)| header))
    }

    /// The file offset up to which the bytes were read and intact.
    #[must_use]
    pub fn verified(&self) -> u64 {
        self.offset
    }

    /// Drops all bytes after [`Reader::verified`]. The next call of [`Reader::feed`] must continue there.
    pub(crate) fn forget_unread(&mut self) {
        self.fed.clear();
        self.fed_length = 0;
    }

    /// Whether the reader has reached the end mark, so that the snapshot is complete and intact.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Reads the remaining pieces and checks that the snapshot is complete.
    ///
    /// # Errors
    /// When the end is missing or the bytes are corrupt.
    pub fn finish(mut self) -> Result<Header, SnapshotError> {
        while self.next_piece()?.is_some() {}
        match self.header {
            Some((header, _)) if self.is_whole => Ok(header),
            _ => {
                let length = self.offset + self.fed_length as u64;
                Err(SnapshotError::CutShort { file: self.file, length })
            }
        }
    }

    fn take_piece(&mut self) -> Result<Option<Piece>, SnapshotError> {
        let content = &self.content[self.given..];
        if content.len() < PIECE_PREFIX {
            return Ok(None);
        }
        let length = u32_at(content, 1) as usize;
        let Some(bytes) = content[PIECE_PREFIX..].get(..length) else { return Ok(None) };
        let bytes = Bytes::copy_from_slice(bytes);
        let piece = match content[0] {
            0 => Piece::Sessions(bytes),
            1 => Piece::Machine(bytes),
            _ => return Err(self.damaged("it holds a piece of a kind that this build does not know")),
        };
        self.given += PIECE_PREFIX + length;
        Ok(Some(piece))
    }

    /// Reads the header or the next chunk. Returns false if more bytes are needed.
    fn read_next(&mut self) -> Result<bool, SnapshotError> {
        let Some((_, header_crc)) = self.header else { return self.read_header() };
        if self.is_whole {
            return if self.fed_length == 0 {
                Ok(false)
            } else {
                Err(self.damaged("it has data after its end"))
            };
        }
        let Some(prefix) = self.peek(CHUNK_PREFIX) else { return Ok(false) };
        let stored = u32_at(&prefix, 0) as usize;
        let content = u32_at(&prefix, 4) as usize;
        let is_end = (stored, content) == (0, 0);
        if !is_end && !(1..=CHUNK_BYTES).contains(&content) || stored > content || (stored == 0) != is_end {
            return Err(self.damaged("a chunk has lengths that none has"));
        }
        let length = if is_end { END } else { stored };
        let Some(chunk) = self.peek(CHUNK_PREFIX + length) else { return Ok(false) };
        let stored = chunk.slice(CHUNK_PREFIX..);
        if u32_at(&chunk, 8) != chunk_crc(header_crc, self.number, &chunk[..8], &stored) {
            return Err(self.damaged("the checksum of a chunk is wrong"));
        }
        if is_end {
            self.end(&stored)?;
        } else {
            self.chunk(&stored, content)?;
        }
        self.number += 1;
        self.skip(chunk.len());
        Ok(true)
    }

    fn chunk(&mut self, stored: &[u8], length: usize) -> Result<(), SnapshotError> {
        self.content.drain(..self.given);
        self.given = 0;
        let start = self.content.len();
        if stored.len() == length {
            self.content.extend_from_slice(stored);
        } else {
            self.content.resize(start + length, 0);
            let space = &mut self.content[start..];
            if lz4_flex::block::decompress_into(stored, space).ok() != Some(length) {
                return Err(self.damaged("a chunk cannot be decompressed"));
            }
        }
        self.checksum.write(&self.content[start..]);
        self.length += length as u64;
        Ok(())
    }

    fn end(&mut self, end: &[u8]) -> Result<(), SnapshotError> {
        let expected = [self.number, self.length, self.checksum.finish()];
        if end != expected.map(u64::to_le_bytes).as_flattened() {
            return Err(self.damaged("its chunks are not those that its end mark tells of"));
        }
        if self.given < self.content.len() {
            return Err(self.damaged("it ends within a piece"));
        }
        self.is_whole = true;
        Ok(())
    }

    /// Reads the header. Returns false if more bytes are needed.
    fn read_header(&mut self) -> Result<bool, SnapshotError> {
        let Some(prefix) = self.peek(PREFIX) else { return Ok(false) };
        // All versions keep magic, version and crc at these offsets, so that this build recognises newer
        // files.
        let version = u32_at(&prefix, 8);
        let length = u32_at(&prefix, 12) as usize;
        if prefix[..8] != MAGIC || length > MAX_HEADER {
            return Err(self.damaged("it does not begin like a snapshot"));
        }
        let Some(all) = self.peek(PREFIX + length) else { return Ok(false) };
        let crc = u32_at(&all, 16);
        if crc != header_crc(&all[..16], &all[PREFIX..]) {
            return Err(self.damaged("the checksum of its header is wrong"));
        }
        if !(1..=FORMAT_VERSION).contains(&version) {
            return Err(SnapshotError::Version { file: self.file.clone(), found: version });
        }
        match Header::decode(version, &all[PREFIX..]) {
            Some(header) if header.level > Level::LATEST => {
                return Err(SnapshotError::Level { file: self.file.clone(), found: header.level });
            }
            Some(header) => self.header = Some((header, crc)),
            None => return Err(self.damaged("its header cannot be read")),
        }
        self.skip(all.len());
        Ok(true)
    }

    /// Returns the next `length` bytes without consuming them, or `None` if there are fewer.
    fn peek(&mut self, length: usize) -> Option<Bytes> {
        if self.fed_length < length {
            return None;
        }
        if self.fed.front()?.len() < length {
            let mut joined = Vec::with_capacity(length);
            while joined.len() < length {
                let next = self.fed.front_mut()?;
                let part = next.split_to(next.len().min(length - joined.len()));
                if next.is_empty() {
                    self.fed.pop_front();
                }
                joined.extend_from_slice(&part);
            }
            self.fed.push_front(joined.into());
        }
        self.fed.front().map(|first| first.slice(..length))
    }

    /// Consumes bytes that [`Reader::peek`] returned.
    fn skip(&mut self, length: usize) {
        if let Some(first) = self.fed.front_mut() {
            first.advance(length);
            if first.is_empty() {
                self.fed.pop_front();
            }
        }
        self.fed_length -= length;
        self.offset += length as u64;
    }

    fn damaged(&self, what: &'static str) -> SnapshotError {
        SnapshotError::Damaged { file: self.file.clone(), offset: self.offset, what }
    }
}
