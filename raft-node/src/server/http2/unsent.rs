//! Collects bytes for a socket. Many watches get the same events, so long pieces are shared, not copied.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

/// A shorter piece is copied. That costs less than one more slice in a write.
const LEAST_SHARED: usize = 1 << 10;

/// Bytes in their order: a buffer, with shared pieces in between. It is cleared once all bytes are taken.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    own: Vec<u8>,
    /// How many bytes of `own` are taken.
    at: usize,
    /// The pieces that are left, each with the position in `own` before which it belongs.
    shared: VecDeque<(usize, Bytes)>,
    shared_bytes: usize,
}

impl From<Vec<u8>> for Unsent {
    fn from(own: Vec<u8>) -> Unsent {
        Unsent { own, ..Unsent::default() }
    }
}

impl Unsent {
    /// Returns the buffer, only to append to it.
    pub(crate) fn end(&mut self) -> &mut Vec<u8> {
        &mut self.own
    }

    /// Appends a piece.
    pub(crate) fn share(&mut self, piece: Bytes) {
        if piece.len() < LEAST_SHARED {
            return self.own.extend_from_slice(&piece);
        }
        self.shared_bytes += piece.len();
        self.shared.push_back((self.own.len(), piece));
    }

    /// How many bytes are in memory. That includes those of the buffer that are taken already.
    pub(super) fn held(&self) -> usize {
        self.own.len() + self.shared_bytes
    }

    /// Moves the first `count` bytes to the end of `to`.
    pub(super) fn move_to(&mut self, to: &mut Unsent, count: usize) {
        let mut left = count.min(self.remaining());
        while left > 0 {
            let length = self.chunk().len().min(left);
            match self.next_shared() {
                Some(piece) => to.share(piece.slice(..length)),
                // Both buffers often begin at a page, so the bytes move by just a frame's header. On AMD's
                // Zen 3, glibc 2.36 takes 20 times as long for such a copy, unless it comes in short parts.
                None => self.chunk()[..length].chunks(2048).for_each(|part| to.own.extend_from_slice(part)),
            }
            self.advance(length);
            left -= length;
        }
    }

    /// Takes all bytes.
    pub(crate) fn take_all(&mut self) -> Vec<u8> {
        let all = std::mem::take(self);
        if all.at == 0 && all.shared.is_empty() { all.own } else { all.chunks().collect::<Vec<_>>().concat() }
    }

    /// Returns the first `most` pieces, for a vectored write.
    pub(crate) fn slices(&self, most: usize) -> Vec<IoSlice<'_>> {
        self.chunks().take(most).map(IoSlice::new).collect()
    }

    fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        let mut at = self.at;
        let shared = self.shared.iter().map(|(place, piece)| (*place, &piece[..]));
        shared
            .chain([(self.own.len(), &[][..])])
            .flat_map(move |(place, piece)| [&self.own[std::mem::replace(&mut at, place)..place], piece])
            .filter(|chunk| !chunk.is_empty())
    }

    /// Returns the first piece, if that is a shared one.
    fn next_shared(&self) -> Option<&Bytes> {
        self.shared.front().filter(|(place, _)| *place == self.at).map(|(_, piece)| piece)
    }
}

impl Buf for Unsent {
    fn remaining(&self) -> usize {
        self.held() - self.at
    }

    fn chunk(&self) -> &[u8] {
        let end = self.shared.front().map_or(self.own.len(), |(place, _)| *place);
        self.next_shared().map_or(&self.own[self.at..end], |piece| piece)
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.remaining(), "only bytes that are there can be taken");
        while count > 0 {
            let length = self.chunk().len().min(count);
            count -= length;
            if self.next_shared().is_some() {
                self.shared[0].1.advance(length);
                self.shared_bytes -= length;
                self.shared.pop_front_if(|(_, piece)| piece.is_empty());
            } else {
                self.at += length;
            }
        }
        if !self.has_remaining() {
            self.own.clear();
            self.at = 0;
        }
    }
}
