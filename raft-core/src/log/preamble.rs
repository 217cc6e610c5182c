//! The preamble of a segment: the log's state that is not in entries. Every segment begins with it, so that
//! earlier segments can be removed once a snapshot covers their entries.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Record;
use crate::rollback_detection::{DiskRecords, Writers};
use crate::types::{EntryId, HardState, Incarnation, Level, LogIndex, NodeId};

/// The latest record of each kind that replaces its predecessor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Preamble {
    pub(super) hard_state: HardState,
    pub(super) admitted: bool,
    pub(super) peers: BTreeMap<NodeId, Incarnation>,
    pub(super) commit_hint: LogIndex,
    pub(super) snapshot: Option<EntryId>,
    pub(super) level: Level,
    /// Replaces the directory's incarnation, if set.
    pub(super) incarnation: Option<Incarnation>,
    pub(super) disks: DiskRecords,
    pub(super) writers: Writers,
}

impl Preamble {
    pub(super) fn note(&mut self, record: &Record) {
        match record {
            Record::HardState(hard_state) => self.hard_state = hard_state.clone(),
            Record::Peer { node_id, incarnation } => {
                self.peers.insert(node_id.clone(), *incarnation);
            }
            Record::Admitted => self.admitted = true,
            Record::CommitHint(index) => self.commit_hint = self.commit_hint.max(*index),
            Record::Snapshot { index, term } => {
                let snapshot = EntryId { index: *index, term: *term };
                if self.snapshot.is_none_or(|known| known.index < snapshot.index) {
                    self.snapshot = Some(snapshot);
                }
            }
            Record::Level(level) => self.level = self.level.max(*level),
            Record::Renewed(incarnation) => {
                self.incarnation = Some(*incarnation);
                self.admitted = false;
            }
            Record::Disks(disks) => self.disks.update(disks),
            Record::Run(run) => self.writers.add(*run),
            Record::Entry(_) => {}
        }
    }

    /// The records that restore this state, the hard state first.
    pub(super) fn records(&self) -> Vec<Record> {
        let mut records = Vec::with_capacity(7 + self.peers.len());
        records.push(Record::HardState(self.hard_state.clone()));
        if self.level > Level::FIRST {
            records.push(Record::Level(self.level));
        }
        // `Renewed` revokes the admission, so it comes before `Admitted`.
        records.extend(self.incarnation.map(Record::Renewed));
        if self.admitted {
            records.push(Record::Admitted);
        }
        for (node_id, incarnation) in &self.peers {
            records.push(Record::Peer { node_id: node_id.clone(), incarnation: *incarnation });
        }
        if self.commit_hint > LogIndex::ZERO {
            records.push(Record::CommitHint(self.commit_hint));
        }
        if let Some(EntryId { index, term }) = self.snapshot {
            records.push(Record::Snapshot { index, term });
        }
        if !self.disks.is_empty() {
            records.push(Record::Disks(self.disks.clone()));
        }
        records.extend(self.writers.iter().map(Record::Run));
        records
    }
}
