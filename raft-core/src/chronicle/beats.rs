//! Remembers the last heartbeats. They become an event only when a leadership ends.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::happening::Beat;

/// Enough to cover the longest election timeout, during which a leader sends in vain, and some time before.
const MOST: usize = 16;

/// About one beat for each heartbeat interval, and the very last one.
#[derive(Clone, Debug)]
pub(super) struct Beats {
    kept: VecDeque<Beat>,
    last: Option<Beat>,
    /// A busy leader sends thousands of messages a second. Those before this time are not kept.
    next_us: u64,
    apart_us: u64,
}

impl Beats {
    pub(super) fn new(heartbeat_us: u64) -> Beats {
        Beats { kept: VecDeque::new(), last: None, next_us: 0, apart_us: heartbeat_us / 4 * 3 }
    }

    /// Adds a beat. Returns whether it is kept after the next one has come.
    #[inline]
    pub(super) fn add(&mut self, beat: Beat) -> bool {
        self.last = Some(beat);
        if beat.at_us < self.next_us {
            return false;
        }
        self.next_us = beat.at_us.saturating_add(self.apart_us);
        if self.kept.len() == MOST {
            self.kept.pop_front();
        }
        self.kept.push_back(beat);
        true
    }

    /// Returns up to `most` of the last beats, oldest first.
    pub(super) fn latest(&self, most: usize) -> Vec<Beat> {
        let before_last = |beat: &&Beat| self.last.is_some_and(|last| beat.at_us < last.at_us);
        let mut beats: Vec<Beat> = self.kept.iter().filter(before_last).copied().chain(self.last).collect();
        beats.drain(..beats.len().saturating_sub(most));
        beats
    }

    pub(super) fn clear(&mut self) {
        self.kept.clear();
        self.last = None;
        self.next_us = 0;
    }
}
