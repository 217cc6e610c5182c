//! Future events in order of time. Events at the same time keep the order in which they were added.

use std::collections::BTreeMap;

use raft_core::types::Time;

/// The queue.
#[derive(Debug)]
pub(crate) struct EventQueue<T> {
    waiting: BTreeMap<(Time, u64), T>,
    next: u64,
}

impl<T> EventQueue<T> {
    pub(crate) fn new() -> EventQueue<T> {
        EventQueue { waiting: BTreeMap::new(), next: 0 }
    }

    pub(crate) fn put(&mut self, at: Time, what: T) {
        self.next += 1;
        self.waiting.insert((at, self.next), what);
    }

    /// Removes the next event, and returns it with its time.
    pub(crate) fn take(&mut self) -> Option<(Time, T)> {
        self.waiting.pop_first().map(|((at, _), what)| (at, what))
    }

    /// Removes the events that are not wanted.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&T) -> bool) {
        self.waiting.retain(|_, what| is_wanted(what));
    }

    /// Removes one of the events that match: the one at this position among them, from 0.
    pub(crate) fn remove_nth(&mut self, position: usize, matches: impl Fn(&T) -> bool) -> Option<T> {
        let (&key, _) = self.waiting.iter().filter(|(_, what)| matches(what)).nth(position)?;
        self.waiting.remove(&key)
    }

    /// Returns all future events in order.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &T> {
        self.waiting.values()
    }

    /// The time of the next event.
    pub(crate) fn next_at(&self) -> Option<Time> {
        self.waiting.first_key_value().map(|((at, _), _)| *at)
    }
}
