//! Bytes in several buffers. Many watches get the same events, which are therefore shared and not copied.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

#[derive(Debug, Default)]
pub(crate) struct Segments {
    /// Empty only if `rest` is.
    first: Bytes,
    rest: VecDeque<Bytes>,
    remaining: usize,
}

impl From<Bytes> for Segments {
    fn from(first: Bytes) -> Segments {
        Segments { remaining: first.len(), first, rest: VecDeque::new() }
    }
}

impl Segments {
    #[cfg(feature = "etcd")]
    pub(crate) fn push(&mut self, segment: Bytes) {
        self.remaining += segment.len();
        if self.first.is_empty() {
            self.first = segment;
        } else if !segment.is_empty() {
            self.rest.push_back(segment);
        }
    }

    /// Returns all bytes in one buffer.
    pub(crate) fn into_bytes(mut self) -> Bytes {
        if self.rest.is_empty() { self.first } else { self.copy_to_bytes(self.remaining) }
    }
}

impl Buf for Segments {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        &self.first
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining -= count;
        while count >= self.first.len()
            && let Some(next) = self.rest.pop_front()
        {
            count -= std::mem::replace(&mut self.first, next).len();
        }
        self.first.advance(count);
    }
}
