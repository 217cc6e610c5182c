//! Remembers the last heartbeats. They become an event only when a leadership ends.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::event::Heartbeat;

/// Enough to cover the maximum election timeout, during which a leader gets no response, and some time
/// before.
const MAX_HEARTBEATS: usize = 16;

/// About one heartbeat for each heartbeat interval, and the very last one.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentHeartbeats {
    kept: VecDeque<Heartbeat>,
    last: Option<Heartbeat>,
    /// A busy leader sends thousands of messages a second. Those before this time are not kept.
    next_us: u64,
    min_interval_us: u64,
}

impl RecentHeartbeats {
    pub(super) fn new(heartbeat_us: u64) -> RecentHeartbeats {
        RecentHeartbeats { min_interval_us: heartbeat_us / 4 * 3, ..RecentHeartbeats::default() }
    }

    /// Adds a heartbeat. Returns whether it is retained after the next one arrives.
    #[inline]
    pub(super) fn add(&mut self, beat: Heartbeat) -> bool {
        self.last = Some(beat);
        if beat.at_us < self.next_us {
            return false;
        }
        self.next_us = beat.at_us.saturating_add(self.min_interval_us);
        if self.kept.len() == MAX_HEARTBEATS {
            self.kept.pop_front();
        }
        self.kept.push_back(beat);
        true
    }

    /// Returns up to `max` of the last heartbeats, oldest first.
    pub(super) fn latest(&self, max: usize) -> Vec<Heartbeat> {
        let before_last = |beat: &&Heartbeat| self.last.is_some_and(|last| beat.at_us < last.at_us);
        let mut beats: Vec<Heartbeat> =
            self.kept.iter().filter(before_last).copied().chain(self.last).collect();
        beats.drain(..beats.len().saturating_sub(max));
        beats
    }

    pub(super) fn clear(&mut self) {
        self.kept.clear();
        self.last = None;
        self.next_us = 0;
    }
}
