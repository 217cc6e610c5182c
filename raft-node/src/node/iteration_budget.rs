//! Limits the work for peers and watchers in one event-loop iteration, because the thread handles nothing
//! else meanwhile. Entries, snapshots and the history can be megabytes, so they are spread over several
//! iterations. Other messages are short: an iteration handles all of them, and their writes are batched.

use std::time::Duration;

use raft_core::message::Message;

/// After this time, an iteration handles no more parts.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// After this many log entries, an iteration handles no more messages with entries. Writing and applying them
/// later takes several times as long as receiving them.
const MAX_ENTRIES: usize = 1024;

/// What this iteration has done so far.
#[derive(Debug, Default)]
pub(super) struct IterationBudget {
    entries: usize,
}

/// What a message costs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageCost {
    /// The number of log entries, which is 0 for most messages.
    Entries(usize),
    /// A part of a snapshot, or of the history for a watcher.
    Part,
}

impl MessageCost {
    pub(super) fn of(message: &Message) -> MessageCost {
        match message {
            Message::InstallSnapshot(_) => MessageCost::Part,
            Message::AppendEntries(append) => MessageCost::Entries(append.entries.len()),
            _ => MessageCost::Entries(0),
        }
    }
}

impl IterationBudget {
    /// Adds a message that was handled `after` the iteration began. Returns whether the iteration has done
    /// enough.
    pub(super) fn is_full_with(&mut self, cost: MessageCost, after: impl FnOnce() -> Duration) -> bool {
        match cost {
            MessageCost::Part => after() > TIME_SLICE,
            MessageCost::Entries(0) => false,
            MessageCost::Entries(entries) => {
                self.entries += entries;
                self.entries >= MAX_ENTRIES
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_iteration_takes_a_bounded_number_of_entries() {
        let mut budget = IterationBudget::default();
        let long = || Duration::from_secs(1);
        assert!(!budget.is_full_with(MessageCost::Entries(MAX_ENTRIES - 1), long));
        assert!(!budget.is_full_with(MessageCost::Entries(0), long));
        assert!(budget.is_full_with(MessageCost::Entries(1), || Duration::ZERO));
        assert!(budget.is_full_with(MessageCost::Entries(1), || Duration::ZERO));
        assert!(!budget.is_full_with(MessageCost::Entries(0), long), "heartbeats wait for nothing");
    }

    #[test]
    fn an_iteration_takes_snapshot_chunks_for_a_bounded_time() {
        let mut budget = IterationBudget::default();
        assert!(!budget.is_full_with(MessageCost::Part, || TIME_SLICE));
        assert!(budget.is_full_with(MessageCost::Part, || TIME_SLICE + Duration::from_micros(1)));
    }
}
