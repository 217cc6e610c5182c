//! Keeps the latest events and samples, and merges repeats.

use alloc::collections::VecDeque;

use super::happening::{Happening, Note};
use super::meter::Sample;
use crate::types::Term;

/// How many notes a chronicle keeps.
pub const MOST_NOTES: usize = 512;
/// How many samples it keeps: those of an hour.
pub const MOST_SAMPLES: usize = 360;

/// How many repeats keep a note of their own. An election that needs a second round shows both.
const KEPT_APART: usize = 2;
/// How far back to look for a repeat. A round of pre-votes has up to two notes for each peer.
const LOOK_BACK: usize = 128;

#[derive(Clone, Debug)]
pub(super) struct Ring {
    pub(super) notes: VecDeque<Note>,
    pub(super) samples: VecDeque<Sample>,
    pub(super) seq: u64,
    /// An event that comes later than this is no repeat.
    repeat_within_us: u64,
}

impl Ring {
    pub(super) fn new(repeat_within_us: u64) -> Ring {
        Ring { notes: VecDeque::new(), samples: VecDeque::new(), seq: 0, repeat_within_us }
    }

    /// Adds an event. The last repeat always keeps its exact time, because it may be the one that succeeds.
    pub(super) fn add(&mut self, at_us: u64, term: Term, happening: Happening) {
        self.seq += 1;
        let mut note =
            Note { id: self.seq, seq: self.seq, at_us, term, count: 1, first_us: at_us, happening };
        if let Some(merged) = self.place_to_merge(&note).and_then(|place| self.notes.remove(place)) {
            note.id = merged.id;
            note.count += merged.count;
            note.first_us = merged.first_us;
        } else if self.notes.len() == MOST_NOTES {
            self.notes.pop_front();
        }
        self.notes.push_back(note);
    }

    /// Finds the note that stands for the repeats of this one.
    fn place_to_merge(&self, note: &Note) -> Option<usize> {
        let mut later_us = note.at_us;
        let mut series = (self.notes.iter().enumerate().rev().take(LOOK_BACK))
            .filter(|(_, other)| other.term == note.term && note.happening.repeats(&other.happening))
            .take_while(|(_, other)| {
                let gap = later_us.saturating_sub(other.at_us);
                later_us = other.first_us;
                gap <= self.repeat_within_us
            });
        let (place, latest) = series.next()?;
        (latest.count > 1 || series.count() >= KEPT_APART).then_some(place)
    }

    pub(super) fn add_sample(&mut self, sample: Sample) {
        self.seq += 1;
        if self.samples.len() == MOST_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { seq: self.seq, ..sample });
    }
}
