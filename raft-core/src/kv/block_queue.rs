//! A queue that is stored in blocks. Unlike a `VecDeque`, it never copies all its items when it grows, which
//! would block the replica's thread.

use alloc::collections::{VecDeque, vec_deque};
use alloc::vec::Vec;
use core::cell::OnceCell;

/// A block that has this many items gets no more.
pub(super) const BLOCK_LEN: usize = 4096;

#[derive(Debug)]
pub(super) struct Block<T, I> {
    pub(super) items: VecDeque<T>,
    /// What a reader has derived from the items. Only the first and the last block change.
    pub(super) index: OnceCell<I>,
}

#[derive(Debug)]
pub(super) struct BlockQueue<T, I> {
    /// None is empty.
    blocks: VecDeque<Block<T, I>>,
}

impl<T, I> BlockQueue<T, I> {
    pub(super) fn new() -> BlockQueue<T, I> {
        BlockQueue { blocks: VecDeque::new() }
    }

    /// Moves all items to the end of the queue.
    pub(super) fn append(&mut self, items: &mut Vec<T>) {
        match self.blocks.back_mut() {
            Some(last) if last.items.len() + items.len() <= BLOCK_LEN => {
                return last.items.extend(items.drain(..));
            }
            _ if items.is_empty() => return,
            None => {}
            // A queue that has filled one block will probably fill the next.
            Some(_) => items.reserve_exact(BLOCK_LEN.saturating_sub(items.len())),
        }
        self.blocks.push_back(Block { items: core::mem::take(items).into(), index: OnceCell::new() });
    }

    pub(super) fn front(&self) -> Option<&T> {
        self.blocks.front()?.items.front()
    }

    pub(super) fn pop_front_if(&mut self, predicate: impl FnOnce(&mut T) -> bool) -> Option<T> {
        let item = self.blocks.front_mut()?.items.pop_front_if(predicate)?;
        self.blocks.pop_front_if(|first| first.items.is_empty());
        Some(item)
    }

    /// Iterates over the items after those that match, which must be at the front.
    pub(super) fn skip_matching(&self, matches: impl Fn(&T) -> bool) -> impl Iterator<Item = &T> {
        self.blocks_after(&matches).flat_map(move |block| block.skip_matching(&matches))
    }

    /// Returns the same items in two parts: those of their first and last block, and the blocks between.
    pub(super) fn split_after_matching(
        &self,
        matches: impl Fn(&T) -> bool,
    ) -> (impl Iterator<Item = vec_deque::Iter<'_, T>>, vec_deque::Iter<'_, Block<T, I>>) {
        let mut blocks = self.blocks_after(&matches);
        let first = blocks.next().map(|block| block.skip_matching(&matches));
        let last = blocks.next_back().map(|block| block.items.iter());
        (first.into_iter().chain(last), blocks)
    }

    fn blocks_after(&self, matches: &impl Fn(&T) -> bool) -> vec_deque::Iter<'_, Block<T, I>> {
        self.blocks.range(self.blocks.partition_point(|block| block.items.back().is_some_and(matches))..)
    }
}

impl<T, I> Block<T, I> {
    fn skip_matching(&self, matches: &impl Fn(&T) -> bool) -> vec_deque::Iter<'_, T> {
        self.items.range(self.items.partition_point(matches)..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_order_across_blocks() {
        let (mut queue, mut end) = (BlockQueue::<_, ()>::new(), 0);
        for count in [0, 1, BLOCK_LEN - 1, 1, 2 * BLOCK_LEN, 0, 7] {
            queue.append(&mut (end..end + count).collect());
            end += count;
        }
        for first in [0, 1, BLOCK_LEN - 1, BLOCK_LEN, BLOCK_LEN + 1, end - 1, end] {
            assert!(queue.skip_matching(|n| *n < first).copied().eq(first..end), "from {first}");
        }
        assert!(core::iter::from_fn(|| queue.pop_front_if(|n| *n < end - 1)).eq(0..end - 1));
        assert_eq!(queue.front(), Some(&(end - 1)));
    }
}
