//! The recovered state from which a replica starts.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::consensus::EntryLog;
use crate::disk::{FileName, UnrecordedSnapshot};
use crate::log::{Identity, PartlyLoaded, Recovered, Writer};
use crate::rollback_detection::{DiskRecords, Writers};
use crate::types::{EntryId, HardState, Incarnation, Level, LogIndex, NodeId};

/// The content of a disk, from which a replica starts.
#[derive(Debug)]
pub struct RecoveredState {
    pub(super) identity: Identity,
    pub(super) writer: Writer,
    pub(super) hard_state: HardState,
    pub(super) log: EntryLog,
    /// The commands up to this index are missing from `log`, and have to be read from the disk.
    pub(super) unloaded: LogIndex,
    pub(super) commit_hint: LogIndex,
    pub(super) admitted: bool,
    pub(super) peers: BTreeMap<NodeId, Incarnation>,
    pub(super) incarnation: Incarnation,
    pub(super) level: Level,
    pub(super) disks: DiskRecords,
    pub(super) writers: Writers,
    /// The snapshots from which the log can continue, oldest first.
    pub(super) snapshots: VecDeque<EntryId>,
    /// Files of newer snapshots that the log does not record.
    pub(super) later: Vec<UnrecordedSnapshot>,
    pub(super) leftovers: Vec<FileName>,
    /// See [`RecoveredState::rebuilding_history`].
    pub(super) rebuilds_history: bool,
}

impl RecoveredState {
    /// The content of a new data directory.
    #[must_use]
    pub fn fresh(identity: Identity, writer: Writer) -> RecoveredState {
        RecoveredState {
            incarnation: identity.incarnation,
            level: Level::FIRST,
            disks: DiskRecords::default(),
            writers: Writers::default(),
            identity,
            writer,
            hard_state: HardState::default(),
            log: EntryLog::new(Vec::new()),
            unloaded: LogIndex::ZERO,
            commit_hint: LogIndex::ZERO,
            admitted: false,
            peers: BTreeMap::new(),
            snapshots: VecDeque::new(),
            later: Vec::new(),
            leftovers: Vec::new(),
            rebuilds_history: false,
        }
    }

    /// Makes a replica start from its oldest snapshot, and apply the log from there. The start takes longer,
    /// but the store has the history of those entries again. Afterwards, the replica verifies the snapshots
    /// that it has not read.
    #[must_use]
    pub fn rebuilding_history(self) -> RecoveredState {
        RecoveredState { rebuilds_history: true, ..self }
    }

    /// The server's incarnation.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The cluster's level, as recorded on the disk.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }
}

impl From<Recovered> for RecoveredState {
    fn from(recovered: Recovered) -> RecoveredState {
        RecoveredState {
            identity: recovered.identity,
            writer: recovered.writer,
            hard_state: recovered.hard_state,
            log: EntryLog::after(recovered.base, recovered.entries),
            unloaded: LogIndex::ZERO,
            commit_hint: recovered.commit_hint,
            admitted: recovered.admitted,
            peers: recovered.peers,
            incarnation: recovered.incarnation,
            level: recovered.level,
            disks: recovered.disks,
            writers: recovered.writers,
            snapshots: recovered.earlier.into_iter().chain(recovered.snapshot).collect(),
            later: recovered.later,
            leftovers: recovered.leftovers,
            rebuilds_history: false,
        }
    }
}

impl From<PartlyLoaded> for RecoveredState {
    fn from(PartlyLoaded { recovered, unloaded }: PartlyLoaded) -> RecoveredState {
        RecoveredState { unloaded, ..RecoveredState::from(recovered) }
    }
}
