//! Compares the logs of a cluster's surviving servers: which one is the most up to date, and which entries of
//! the others it lacks.

use core::cmp::Ordering;

use super::Recovered;
use crate::entry::{Entry, Genesis, Payload};
use crate::members::Configuration;
use crate::rollback_detection::Run;
use crate::types::{LogIndex, NodeId};

/// How the log of one server compares with the most up-to-date one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overlap {
    /// The last index at which both logs have the same entry. All earlier entries are the same too (paper
    /// §5.3).
    pub common: LogIndex,
    /// How many entries of the other log the most up-to-date one lacks.
    pub discarded: u64,
}

/// Why two logs cannot belong to one cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogConflict {
    /// The logs have different entries with the same index and term.
    #[error(
        "{0} and {1} have different entries at index {2}: they are not of one cluster, or one is corrupt"
    )]
    DifferentEntry(NodeId, NodeId, LogIndex),
    /// One server knows an entry as committed, but the most up-to-date log lacks it or has another one there.
    #[error(
        "{knows} knows entry {index} as committed, and {best}, whose log is the most up to date, does not \
         have it: one of them was damaged or restored from a copy"
    )]
    CommittedIsMissing {
        /// The server that knows it.
        knows: NodeId,
        /// The server with the most up-to-date log.
        best: NodeId,
        /// The first server's commit index, or a lower bound of it.
        index: LogIndex,
    },
}

impl Recovered {
    /// Compares which log is more up to date: by the term, then the index of the last entry (paper §5.4.1).
    /// If both are equal, the log with the higher known commit index is greater.
    #[must_use]
    pub fn compare_up_to_date(&self, other: &Recovered) -> Ordering {
        let by = |log: &Recovered| (log.last().term, log.last().index, log.known_committed());
        by(self).cmp(&by(other))
    }

    /// The highest index known to be committed. Everything that a snapshot covers is committed.
    #[must_use]
    pub fn known_committed(&self) -> LogIndex {
        self.commit_hint.max(self.snapshot.unwrap_or_default().index)
    }

    /// The latest configuration in the log's entries, committed or not, because a server uses the latest one
    /// (paper §6). `None` if only the snapshot holds it.
    #[must_use]
    pub fn configuration(&self) -> Option<&Configuration> {
        self.entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Genesis(genesis) => Some(&genesis.configuration),
            Payload::Noop | Payload::Command(_) | Payload::Snapshot | Payload::Level(_) => None,
        })
    }

    /// The cluster's first entry: its id and first members. `None` if a snapshot covers it.
    #[must_use]
    pub fn genesis(&self) -> Option<&Genesis> {
        match self.entries.first() {
            Some(Entry { payload: Payload::Genesis(genesis), .. }) => Some(genesis),
            _ => None,
        }
    }

    /// Compares another server's log with this one, which must be the most up-to-date of all.
    ///
    /// # Errors
    /// When the logs cannot belong to one cluster.
    pub fn overlap(&self, other: &Recovered) -> Result<Overlap, LogConflict> {
        let last = self.last().index.min(other.last().index);
        let ours = self.entries.iter().take_while(|entry| entry.index <= last);
        let pairs = ours.filter_map(|ours| Some((ours, other.entry_at(ours.index)?)));
        // Entries up to a log's base are committed, so both logs agree on them.
        let mut common = self.base.index.max(other.base.index).min(last);
        for (ours, theirs) in pairs {
            if ours.term != theirs.term {
                break;
            }
            if ours != theirs {
                let this = self.identity.node_id.clone();
                let that = other.identity.node_id.clone();
                return Err(LogConflict::DifferentEntry(this, that, ours.index));
            }
            common = ours.index;
        }
        if other.known_committed() > common {
            let knows = other.identity.node_id.clone();
            let best = self.identity.node_id.clone();
            return Err(LogConflict::CommittedIsMissing { knows, best, index: other.known_committed() });
        }
        Ok(Overlap { common, discarded: other.last().index.0.saturating_sub(common.0) })
    }

    /// Whether this directory lacks writes that `other` knows it to have stored.
    #[must_use]
    pub fn is_rolled_back_according_to(&self, other: &Recovered) -> bool {
        let known = other.disks.of(&self.identity.node_id);
        known.filter(|known| known.incarnation == self.incarnation).is_some_and(|known| {
            let last = self.writer.last_frame();
            // The run that a start would begin. Any id but the known one will do.
            let next = Run { id: !known.run.id, began: last, durable: last, writers: self.writers };
            known.rolled_back || next.lacks(&known.run)
        })
    }

    fn entry_at(&self, index: LogIndex) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.base.index.next().0)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }
}
