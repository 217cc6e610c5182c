//! Checksums of each part's recent results and digests. They show which part has made the state hashes of two
//! servers differ.

use alloc::collections::VecDeque;

use super::CompositeMachine;
use crate::extension::{Checksum, PartChecksums, PartDifference, PartDifferences};
use crate::hash;
use crate::notice::Divergence;
use crate::types::{LogIndex, NodeId, StateHash};

/// The number of checksums that are kept for each part.
const RETAINED_CHECKSUMS: usize = 2048;

/// The checksums of one part, in log order. A result precedes the digest at the same index.
#[derive(Debug, Default)]
pub(super) struct RecentChecksums(VecDeque<Checksum>);

impl RecentChecksums {
    pub(super) fn add_result(&mut self, index: LogIndex, result: &[u8], is_unhandled: bool) {
        self.add(index, hash::of_bytes(result));
        if let Some(added) = self.0.back_mut() {
            added.is_unhandled = is_unhandled;
        }
    }

    pub(super) fn add(&mut self, index: LogIndex, hash: u64) {
        let sum = (hash ^ hash >> 32) as u32;
        match self.0.back_mut() {
            Some(last) if last.index == index => last.sum = last.sum.wrapping_add(sum),
            _ => self.0.push_back(Checksum { index, sum, is_unhandled: false }),
        }
        if self.0.len() > RETAINED_CHECKSUMS {
            self.0.pop_front();
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    fn get(&self, index: LogIndex) -> Option<&Checksum> {
        self.0.get(self.0.binary_search_by_key(&index, |checksum| checksum.index).ok()?)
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
        let later = |all: &RecentChecksums| all.0.iter().copied().filter(|it| it.index > index).collect();
        self.recent_checksums().map(|(name, all)| (name.into(), later(all))).collect()
    }

    /// Compares another server's checksums with those of this one.
    pub(crate) fn differences_from(&self, theirs: &PartChecksums) -> PartDifferences {
        let difference = |(name, ours): (&str, &RecentChecksums)| {
            let (name, theirs) = theirs.iter().find(|(other, _)| other == name)?;
            theirs.iter().find_map(|theirs| {
                let ours = ours.get(theirs.index).filter(|ours| ours.sum != theirs.sum)?;
                let is_unhandled = ours.is_unhandled || theirs.is_unhandled;
                Some(PartDifference { name: name.clone(), index: ours.index, is_unhandled })
            })
        };
        self.recent_checksums().filter_map(difference).collect()
    }

    /// Describes the earliest difference from a peer's checksums, with these in place of state hashes.
    pub(crate) fn describe_first(
        &self,
        parts: &PartDifferences,
        theirs: &PartChecksums,
        peer: &NodeId,
    ) -> Option<Divergence> {
        let PartDifference { name, index, .. } = parts.iter().min_by_key(|part| part.index)?;
        let (_, ours) = self.recent_checksums().find(|(part, _)| part == name)?;
        let (_, theirs) = theirs.iter().find(|(part, _)| part == name)?;
        let ours = ours.get(*index)?;
        let theirs = theirs.iter().find(|checksum| checksum.index == *index)?;
        Some(Divergence {
            index: *index,
            ours: StateHash(ours.sum.into()),
            theirs: StateHash(theirs.sum.into()),
            peers: [peer.clone()].into(),
        })
    }
}
