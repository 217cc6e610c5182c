//! The terms of the entries that are only on the disk.

use alloc::collections::VecDeque;

use crate::types::{LogIndex, Term};

/// The last index of each term, with that term. So the memory does not grow with the number of entries.
#[derive(Clone, Debug, Default)]
pub(super) struct ColdTerms(VecDeque<(LogIndex, Term)>);

impl ColdTerms {
    /// Adds the next entry.
    pub(super) fn push(&mut self, index: LogIndex, term: Term) {
        match self.0.back_mut() {
            Some((last, last_term)) if *last_term == term => *last = index,
            _ => self.0.push_back((index, term)),
        }
    }

    /// The term of an entry that was added and not discarded.
    pub(super) fn get(&self, index: LogIndex) -> Option<Term> {
        let position = self.0.partition_point(|(last, _)| *last < index);
        self.0.get(position).map(|(_, term)| *term)
    }

    /// Discards the terms that end at or before an index.
    pub(super) fn discard_through(&mut self, index: LogIndex) {
        while self.0.pop_front_if(|(last, _)| *last <= index).is_some() {}
    }
}
