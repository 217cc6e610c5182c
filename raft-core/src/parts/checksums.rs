//! Checksums of each part's recent results and digests. They show which part has made the state hashes of two
//! servers differ.

use alloc::collections::VecDeque;

use super::CompositeMachine;
use crate::extension::{PartChecksums, PartDifferences};
use crate::types::LogIndex;

/// The number of checksums that are kept for each part.
const RETAINED_CHECKSUMS: usize = 2048;

/// The checksums of one part, in log order. A result precedes the digest at the same index.
#[derive(Debug, Default)]
pub(super) struct RecentChecksums(VecDeque<(LogIndex, u32)>);

impl RecentChecksums {
    pub(super) fn add(&mut self, index: LogIndex, hash: u64) {
        let checksum = (hash ^ hash >> 32) as u32;
        match self.0.back_mut() {
            Some((last, sum)) if *last == index => *sum = sum.wrapping_add(checksum),
            _ => self.0.push_back((index, checksum)),
        }
        if self.0.len() > RETAINED_CHECKSUMS {
            self.0.pop_front();
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    fn contradicts(&self, (index, theirs): (LogIndex, u32)) -> bool {
        self.0.binary_search_by_key(&index, |(index, _)| *index).is_ok_and(|at| self.0[at].1 != theirs)
    }
}

impl CompositeMachine {
    fn recent_checksums(&self) -> impl Iterator<Item = (&str, &RecentChecksums)> {
        self.in_use()
            .map(|queue| (queue.address.name(), &queue.checksums))
            .chain([("", &self.store_checksums)])
    }

    /// The checksums of all parts after an index.
    pub(crate) fn checksums_after(&self, index: LogIndex) -> PartChecksums {
        let later = |all: &RecentChecksums| all.0.iter().copied().filter(|(at, _)| *at > index).collect();
        self.recent_checksums().map(|(name, all)| (name.into(), later(all))).collect()
    }

    /// Compares another server's checksums with those of this one.
    pub(crate) fn differences_from(&self, theirs: &PartChecksums) -> PartDifferences {
        let difference = |(name, ours): (&str, &RecentChecksums)| {
            let (name, theirs) = theirs.iter().find(|(other, _)| other == name)?;
            theirs
                .iter()
                .find(|checksum| ours.contradicts(**checksum))
                .map(|(index, _)| (name.clone(), *index))
        };
        self.recent_checksums().filter_map(difference).collect()
    }
}
