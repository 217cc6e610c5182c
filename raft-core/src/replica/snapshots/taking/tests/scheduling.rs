//! When a mark is due.

use alloc::vec;

use bytes::Bytes;

use super::super::{SnapshotEvery, SnapshotScheduler};
use crate::entry::{Command, Entry, Payload};
use crate::types::{LogIndex, Term, Time};

/// Either limit can make a mark due, but the log must also have grown by more bytes than the last snapshot
/// has.
#[test]
fn a_mark_is_due_once_the_log_has_grown_by_more_than_was_set() {
    let entry = |payload| Entry { index: LogIndex(1), term: Term(1), payload };
    let data = Bytes::from(vec![0; 100]);
    let command = entry(Payload::Command(Command { session: None, data }));
    let cost = command.cost() as u64;
    let by_entries = |entries| SnapshotEvery { bytes: u64::MAX, entries };
    let by_bytes = |bytes| SnapshotEvery { bytes, entries: u64::MAX };
    let cases = [
        (by_entries(3), 0, 4),
        (by_bytes(3 * cost), 0, 4),
        (by_entries(1), 5 * cost, 6),
        (by_bytes(cost), 5 * cost, 6),
    ];
    for (every, last, due) in cases {
        let mut marks = SnapshotScheduler { bytes: last, ..SnapshotScheduler::new(every) };
        for _ in 0..2 {
            let mut grows = || {
                marks.applied(&command);
                marks.is_due(Time::ZERO)
            };
            assert_eq!((1..10).find(|_| grows()), Some(due), "{every:?}, after one of {last} bytes");
            marks.applied(&entry(Payload::Snapshot));
            assert!(!marks.is_due(Time::ZERO), "the next begins from there");
        }
    }
}

#[test]
fn a_log_that_mostly_adds_to_the_state_grows_further_before_a_mark() {
    let entry = |payload| Entry { index: LogIndex(1), term: Term(1), payload };
    let command = entry(Payload::Command(Command { session: None, data: Bytes::from(vec![0; 100]) }));
    let cost = command.cost() as u64;
    for (added_by_each, due) in [(0, 11), (cost / 3, 11), (cost, 31)] {
        let every = SnapshotEvery { bytes: 1, entries: 1 };
        let mut marks = SnapshotScheduler { bytes: 10 * cost, ..SnapshotScheduler::new(every) };
        marks.note_size(10 * cost, Time::ZERO);
        marks.applied(&entry(Payload::Snapshot));
        let first_due = (1..50).find(|count| {
            marks.applied(&command);
            marks.note_size(10 * cost + count * added_by_each, Time::ZERO);
            marks.is_due(Time::ZERO)
        });
        assert_eq!(first_due, Some(due), "each entry adds {added_by_each} of its {cost} bytes");
    }
}
