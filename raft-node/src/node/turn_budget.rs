//! Limits how much work for peers and watchers one turn does, because the thread handles nothing else
//! meanwhile. Entries, snapshots and the history come by the megabyte, so they are spread over several turns.
//! Other messages are short: a turn handles all of them, and their writes go to the disk together.

use std::time::Duration;

use raft_core::message::Message;

/// After this time, a turn handles no more parts.
const SLICE: Duration = Duration::from_millis(2);

/// After this many log entries, a turn handles no more messages with entries. Writing and applying them later
/// takes several times as long as receiving them.
const ENTRIES: usize = 1024;

/// What this turn has done so far.
#[derive(Debug, Default)]
pub(super) struct TurnBudget {
    entries: usize,
}

/// What a message costs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cost {
    /// The number of log entries, which is 0 for most messages.
    Entries(usize),
    /// A part of a snapshot, or of the history for a watcher.
    Part,
}

impl Cost {
    pub(super) fn of(message: &Message) -> Cost {
        match message {
            Message::InstallSnapshot(_) => Cost::Part,
            Message::AppendEntries(append) => Cost::Entries(append.entries.len()),
            _ => Cost::Entries(0),
        }
    }
}

impl TurnBudget {
    /// Adds a message that was handled `after` the turn began. Returns whether the turn has done enough.
    pub(super) fn is_full_with(&mut self, cost: Cost, after: impl FnOnce() -> Duration) -> bool {
        match cost {
            Cost::Part => after() > SLICE,
            Cost::Entries(0) => false,
            Cost::Entries(entries) => {
                self.entries += entries;
                self.entries >= ENTRIES
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_takes_up_a_bounded_number_of_entries() {
        let mut budget = TurnBudget::default();
        let long = || Duration::from_secs(1);
        assert!(!budget.is_full_with(Cost::Entries(ENTRIES - 1), long));
        assert!(!budget.is_full_with(Cost::Entries(0), long));
        assert!(budget.is_full_with(Cost::Entries(1), || Duration::ZERO));
        assert!(budget.is_full_with(Cost::Entries(1), || Duration::ZERO));
        assert!(!budget.is_full_with(Cost::Entries(0), long), "heartbeats wait for nothing");
    }

    #[test]
    fn a_turn_takes_up_parts_of_a_snapshot_for_a_while() {
        let mut budget = TurnBudget::default();
        assert!(!budget.is_full_with(Cost::Part, || SLICE));
        assert!(budget.is_full_with(Cost::Part, || SLICE + Duration::from_micros(1)));
    }
}
