//! Tests of the log, and their shared helpers.

extern crate std;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::recovery::read_partly;
use super::{Identity, LogOptions, Record, Recovered, Recovery, RecoveryError};
use crate::disk::ReadDisk;
use crate::entry::{Command, Entry, Payload};
use crate::rollback_detection::{DiskRecords, Writers};
use crate::types::{EntryId, HardState, Incarnation, Level, LogIndex, NodeId, Term};

mod compaction;
mod corruption;
mod crash;
mod disk;
mod edge_cases;
mod golden;
mod new_cluster;

use disk::TornDisk;

/// Small segments, so that a short log has several.
const OPTIONS: LogOptions = LogOptions { segment_size: 2048 };

fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("a valid name")
}

fn identity() -> Identity {
    Identity::new(node("node_1"), Incarnation(0x00C0_FFEE))
}

fn entry(index: u64, term: u64, data: impl Into<Bytes>) -> Record {
    let payload = Payload::Command(Command { session: None, data: data.into() });
    Record::Entry(Entry { index: LogIndex(index), term: Term(term), payload })
}

/// Recovers without the check of the last entry's term, so that tests can leave out the hard state.
fn recover_any(disk: &TornDisk) -> Result<Recovery, RecoveryError> {
    read(disk, &node("node_1"), OPTIONS)
}

fn recover_found(disk: &TornDisk) -> Recovered {
    match recover_any(disk) {
        Ok(Recovery::Found(found)) => *found,
        Ok(Recovery::Empty) => panic!("the directory was taken for empty"),
        Err(error) => panic!("refused: {error}"),
    }
}

/// What the log should hold, computed independently of the code under test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Model {
    hard_state: HardState,
    base: EntryId,
    entries: Vec<Entry>,
    commit_hint: LogIndex,
    peers: BTreeMap<NodeId, Incarnation>,
    admitted: bool,
    snapshot: EntryId,
    level: Level,
    incarnation: Option<Incarnation>,
    disks: DiskRecords,
    writers: Writers,
}

impl Model {
    fn take(&mut self, record: &Record) {
        match record.clone() {
            Record::HardState(hard_state) => self.hard_state = hard_state,
            Record::Entry(entry) => {
                self.entries.retain(|e| e.index < entry.index);
                self.entries.push(entry);
            }
            Record::Peer { node_id, incarnation } => drop(self.peers.insert(node_id, incarnation)),
            Record::Admitted => self.admitted = true,
            Record::CommitHint(index) => self.commit_hint = self.commit_hint.max(index),
            Record::Level(level) => self.level = level,
            Record::Renewed(incarnation) => {
                (self.incarnation, self.admitted) = (Some(incarnation), false);
            }
            Record::Disks(disks) => self.disks = disks,
            Record::Run(run) => self.writers.add(run),
            Record::Snapshot { index, term } => {
                self.snapshot = EntryId { index, term };
                if self.id_at(index) != Some(self.snapshot) {
                    self.base = self.snapshot;
                    self.entries.clear();
                }
            }
        }
    }

    /// Finds an entry by its index, unless a snapshot replaced it.
    fn id_at(&self, index: LogIndex) -> Option<EntryId> {
        let ids = self.entries.iter().map(|entry| EntryId { index: entry.index, term: entry.term });
        ids.chain([self.base]).find(|id| id.index == index)
    }

    fn last(&self) -> LogIndex {
        self.entries.last().map_or(self.base.index, |last| last.index)
    }

    fn assert_is(&self, found: &Recovered) {
        let kept = self.entries.iter().filter(|entry| entry.index > found.base.index);
        assert!(kept.eq(&found.entries), "{:?} after {}", found.entries, found.base);
        assert_eq!(self.id_at(found.base.index), Some(found.base));
        assert!(found.base.index <= self.snapshot.index, "nothing is missing before {}", found.base);
        assert_eq!(found.snapshot.unwrap_or_default(), self.snapshot);
        assert_eq!(self.hard_state, found.hard_state);
        assert_eq!(self.peers, found.peers);
        assert_eq!(self.admitted, found.admitted);
        assert_eq!(self.commit_hint.max(self.snapshot.index).min(self.last()), found.commit_hint);
        assert_eq!(found.identity, identity());
        assert_eq!(found.level, self.level);
        assert_eq!(found.incarnation, self.incarnation.unwrap_or(identity().incarnation));
        assert_eq!(found.disks, self.disks);
        assert_eq!(found.writers, self.writers);
    }
}

/// Like `recover`, but accepts a last entry whose term is higher than the stored term.
fn read(disk: &dyn ReadDisk, node_id: &NodeId, options: LogOptions) -> Result<Recovery, RecoveryError> {
    let found = read_partly(disk, node_id, options, usize::MAX)?;
    Ok(found.map_or(Recovery::Empty, |found| Recovery::Found(found.recovered.into())))
}
