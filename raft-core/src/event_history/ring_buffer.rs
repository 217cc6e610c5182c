//! Keeps the latest events and samples, and merges repeats.

use alloc::collections::VecDeque;

use super::EventCause;
use super::event::{HistoryEvent, HistoryRecord};
use super::metrics::MetricsSample;
use crate::types::Term;

/// The maximum number of records in an event history.
pub(crate) const MAX_HISTORY_RECORDS: usize = 512;
/// The maximum number of samples: those of an hour.
pub(crate) const MAX_SAMPLES: usize = 360;

/// The maximum number of records of deletes, so that routine ones do not displace the elections.
const MAX_DELETES: usize = 32;

/// How many repeats keep a record of their own. An election that needs a second round shows both.
const UNMERGED_REPEATS: usize = 2;
/// How far back to look for a repeat. A round of pre-votes has up to two records for each peer.
const MERGE_WINDOW: usize = 128;

#[derive(Clone, Debug)]
pub(super) struct HistoryBuffer {
    pub(super) notes: VecDeque<HistoryRecord>,
    pub(super) samples: VecDeque<MetricsSample>,
    pub(super) seq: u64,
    /// An event that comes later than this is no repeat.
    repeat_within_us: u64,
}

impl HistoryBuffer {
    pub(super) fn new(repeat_within_us: u64) -> HistoryBuffer {
        HistoryBuffer { notes: VecDeque::new(), samples: VecDeque::new(), seq: 0, repeat_within_us }
    }

    pub(super) fn add(&mut self, at_us: u64, term: Term, event: HistoryEvent) {
        self.add_with_cause(at_us, term, event, None);
    }

    /// Adds an event. The last repeat always keeps its exact time, because it may be the one that succeeds.
    pub(super) fn add_with_cause(
        &mut self,
        at_us: u64,
        term: Term,
        event: HistoryEvent,
        cause: Option<EventCause>,
    ) {
        self.seq += 1;
        let mut note = HistoryRecord {
            id: self.seq,
            seq: self.seq,
            at_us,
            term,
            count: 1,
            first_us: at_us,
            event,
            cause,
        };
        if let Some(merged) = self.place_to_merge(&note).and_then(|place| self.notes.remove(place)) {
            note.id = merged.id;
            note.count = note.count.saturating_add(merged.count);
            note.first_us = merged.first_us;
        } else if self.notes.len() == MAX_HISTORY_RECORDS {
            self.notes.pop_front();
        }
        self.notes.push_back(note);
    }

    /// Drops the oldest delete if there are too many.
    pub(super) fn limit_deletes(&mut self) {
        let is_delete = |place: &usize| matches!(self.notes[*place].event, HistoryEvent::Deleted { .. });
        if let Some(place) = (0..self.notes.len()).rev().filter(is_delete).nth(MAX_DELETES) {
            self.notes.remove(place);
        }
    }

    /// Finds the record into which repeats of this one are merged.
    fn place_to_merge(&self, note: &HistoryRecord) -> Option<usize> {
        let mut repeats = (self.notes.iter().enumerate().rev().take(MERGE_WINDOW))
            .filter(|(_, other)| other.term == note.term && note.event.repeats(&other.event));
        let (place, latest) = repeats.next()?;
        if note.at_us.saturating_sub(latest.at_us) > self.repeat_within_us {
            return None;
        }
        if latest.count > 1 {
            return Some(place);
        }
        let mut later_us = latest.first_us;
        let mut earlier_repeats = 0;
        for (_, other) in repeats {
            if later_us.saturating_sub(other.at_us) > self.repeat_within_us {
                break;
            }
            later_us = other.first_us;
            earlier_repeats += 1;
        }
        (earlier_repeats >= UNMERGED_REPEATS).then_some(place)
    }

    pub(super) fn add_sample(&mut self, sample: MetricsSample) {
        self.seq += 1;
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(MetricsSample { seq: self.seq, ..sample });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LogIndex;

    #[test]
    fn routine_deletes_displace_no_other_event() {
        let mut ring = HistoryBuffer::new(10);
        ring.add(0, Term(1), HistoryEvent::Stopping);
        for n in 1..1000 {
            ring.add(n * 100, Term(1), HistoryEvent::Deleted { keys: 100, revision: LogIndex(n) });
            ring.limit_deletes();
        }
        assert_eq!(ring.notes.len(), 1 + MAX_DELETES);
        assert_eq!(ring.notes[0].event, HistoryEvent::Stopping);
        assert_eq!(ring.notes[MAX_DELETES].at_us, 99_900);
    }
}
