//! Generates lease ids that no lease has had before, from
//! [`Level::UNIQUE_IDS`](crate::types::Level::UNIQUE_IDS) on. With a reused id, the owner of an ended lease
//! could renew or revoke somebody else's.
//!
//! Generated ids increase, and are at least the log index plus [`OFFSET`]. A restored backup continues at a
//! much higher index, so it does not repeat the ids that were generated after the backup.
//!
//! Clients may choose ids too. The generator skips those in use, and remembers the ended ones ahead of it.
//!
//! The numbers of jobs come from the same generator (`job_put.rs`).

use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::hash;
use crate::types::LogIndex;

/// Lower levels generate the first free id from the log index on. That is less than the index plus this
/// offset, because no store holds so many leases.
const OFFSET: u64 = 1 << 32;

/// Ids from here on are for clients that choose at random, and are not remembered. So no choice of ids can
/// push the generator to 2^53, where JavaScript's numbers become inexact.
const RANDOM_IDS: u64 = 1 << 52;

/// Bounds the memory for ended ids. Beyond it, ranges are merged, which only skips some unused ids.
const MAX_RANGES: usize = 64;

/// The replicated state of the generator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeaseIds {
    /// No lower id is generated any more.
    next: u64,
    /// Sorted, disjoint ranges that cover the ids of ended leases, and the numbers of jobs, from `next` on.
    retired: Vec<Range<u64>>,
}

impl Default for LeaseIds {
    fn default() -> LeaseIds {
        LeaseIds { next: OFFSET, retired: Vec::new() }
    }
}

impl LeaseIds {
    /// Returns the id for a lease that the command at this index creates.
    pub(super) fn generate(&mut self, index: LogIndex, is_in_use: impl Fn(u64) -> bool) -> u64 {
        let mut id = self.next.max(index.0.saturating_add(OFFSET));
        loop {
            if self.retired.first().is_some_and(|range| range.start <= id) {
                id = id.max(self.retired.remove(0).end);
            } else if is_in_use(id) {
                id = id.wrapping_add(1);
            } else {
                self.next = id.wrapping_add(1);
                return id;
            }
        }
    }

    /// Returns the first number from `lowest` on that is not retired, and retires it. So it is not generated
    /// later. `lowest` must be above the last generated id.
    pub(super) fn take_from(&mut self, lowest: u64) -> u64 {
        let skip = |number, range: &Range<u64>| if range.contains(&number) { range.end } else { number };
        let number = self.retired.iter().fold(lowest, skip);
        self.retire(number);
        number
    }

    /// The range of the ids that were generated or skipped.
    pub(super) fn generated(&self) -> Range<u64> {
        OFFSET..self.next
    }

    /// Records that the lease with this id has ended.
    pub(super) fn retire(&mut self, id: u64) {
        if !(self.next..RANDOM_IDS).contains(&id) {
            return;
        }
        let ranges = &mut self.retired;
        let at = ranges.partition_point(|range| range.end <= id);
        if ranges.get(at).is_some_and(|range| range.contains(&id)) {
            return;
        }
        ranges.insert(at, id..id + 1);
        let gap_before = |at: &usize| ranges[*at].start.abs_diff(ranges[at - 1].end);
        if ranges.len() > MAX_RANGES
            && let Some(closest) = (1..ranges.len()).min_by_key(gap_before)
        {
            ranges[closest - 1].end = ranges.remove(closest).end;
        }
    }

    pub(super) fn digest(&self) -> u64 {
        let add = |digest, range: &Range<u64>| hash::of_words([digest, range.start, range.end]);
        self.retired.iter().fold(hash::of_words([self.next]), add)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn retired_ids_are_skipped_and_take_bounded_memory(
            retired in proptest::collection::vec(OFFSET..OFFSET + 1000, 0..300),
        ) {
            let mut ids = LeaseIds::default();
            retired.iter().for_each(|id| ids.retire(*id));
            prop_assert!(ids.retired.len() <= MAX_RANGES);
            for _ in 0..1000 {
                prop_assert!(!retired.contains(&ids.generate(LogIndex(1), |_| false)));
            }
            prop_assert!(ids.retired.is_empty());
        }
    }

    #[test]
    fn distant_ids_do_not_move_the_generator() {
        let mut ids = LeaseIds::default();
        ids.retire(OFFSET + 1);
        (1..=1000).for_each(|n| ids.retire(RANDOM_IDS - n * 1_000_000));
        [RANDOM_IDS, 1 << 53, u64::MAX].into_iter().for_each(|id| ids.retire(id));
        assert_eq!(ids.generate(LogIndex(1), |_| false), OFFSET + 2);
        assert!(ids.retired.iter().all(|range| range.end <= RANDOM_IDS));
    }
}
