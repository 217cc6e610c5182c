//! Checks snapshots. A snapshot contains the state at one log index (paper §7). Its file must be intact, the
//! same on every server, and have the state hash and the members of that index. It must be durable before the
//! log up to its index is removed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_core::consensus::Configuration;
use raft_core::disk::SnapshotFile;
use raft_core::log::Recovered;
use raft_core::snapshot::{Header, Piece, Reader};
use raft_core::types::{LogIndex, NodeId, StateHash};
use twox_hash::XxHash3_64;

use crate::objects::counting_object::CORRUPTION_SUFFIX;

/// Begins the piece that names a removed object.
const REMOVED_OBJECT_TAG: &[u8] = &[0xfd, 0x10];

/// What the checks know about snapshots.
pub(crate) struct SnapshotChecker {
    /// The hash of the first complete file for each index, from any server.
    first: BTreeMap<LogIndex, u64>,
    /// The complete snapshots on each server's disk.
    on_disk: Vec<BTreeSet<LogIndex>>,
    /// Whether the files of one index differ in the corruption of their objects.
    pub(crate) allows_corrupt_objects: bool,
}

/// The expected content of a snapshot at an index.
pub(crate) struct ExpectedSnapshot<'a> {
    /// The state hash, if a server's step ended at this index.
    pub(crate) state_hash: Option<StateHash>,
    /// The latest configuration up to the index, with its own log index.
    pub(crate) configuration: Option<(LogIndex, &'a Configuration)>,
}

impl SnapshotChecker {
    pub(crate) fn new(servers: usize) -> SnapshotChecker {
        SnapshotChecker {
            first: BTreeMap::new(),
            on_disk: vec![BTreeSet::new(); servers],
            allows_corrupt_objects: false,
        }
    }

    /// Records the snapshots that a server found on its disk.
    pub(crate) fn on_start(&mut self, at: usize, found: Option<&Recovered>) {
        let found = found.into_iter().flat_map(|found| found.earlier.iter().chain(&found.snapshot));
        self.on_disk[at] = found.map(|snapshot| snapshot.index).collect();
    }

    /// Checks a complete file on a server's disk.
    pub(crate) fn check_complete(
        &mut self,
        at: usize,
        id: &NodeId,
        file: &[u8],
        index: LogIndex,
        is: &ExpectedSnapshot<'_>,
    ) {
        let (header, state) =
            read(index, file).unwrap_or_else(|error| panic!("Snapshot: {id} has one of {index}: {error}"));
        let hash = self.fingerprint(file, &header, &state);
        let first = *self.first.entry(index).or_insert(hash);
        assert_eq!(first, hash, "Snapshot: {id} has another one of {index} than others");
        assert_eq!(header.index, index, "Snapshot: {id} has one of {index} that is of another index");
        let has_state = is.state_hash.is_none_or(|known| known == header.state_hash);
        assert!(has_state, "Snapshot: {id} has one of {index} with another state hash");
        let has_members = is.configuration.is_none_or(|(stands, configuration)| {
            (header.configuration_index, &header.configuration) == (stands, configuration)
        });
        assert!(has_members, "Snapshot: {id} has one of {index} with other members");
        self.on_disk[at].insert(index);
    }

    /// Whether any server ever had a complete file for this index.
    pub(crate) fn is_anywhere(&self, index: LogIndex) -> bool {
        self.first.contains_key(&index)
    }

    /// Whether a file equals the servers' files for this index, if they had any.
    pub(crate) fn matches_known_file(&self, index: LogIndex, file: &[u8]) -> bool {
        self.first.get(&index).is_none_or(|first| {
            read(index, file).is_ok_and(|(header, state)| *first == self.fingerprint(file, &header, &state))
        })
    }

    /// Records that a file was removed.
    pub(crate) fn on_removed(&mut self, at: usize, index: LogIndex) {
        self.on_disk[at].remove(&index);
    }

    /// Checks that a snapshot covers the entries before the server's log. `base` is the last of them.
    pub(crate) fn check(&self, at: usize, id: &NodeId, base: LogIndex) {
        let is_held = base == LogIndex::ZERO || self.on_disk[at].last().is_some_and(|last| *last >= base);
        assert!(
            is_held,
            "Snapshot: the log of {id} begins behind {base}, and no snapshot on its disk has that"
        );
    }

    /// Hashes a file. After the removal of an object, that leaves out the sessions: each server has cached
    /// the responses that its replica of the object got to, and none of them is ever returned.
    fn fingerprint(&self, file: &[u8], header: &Header, state: &[Bytes]) -> u64 {
        if self.allows_corrupt_objects || state.iter().any(|piece| piece.starts_with(REMOVED_OBJECT_TAG)) {
            let header = XxHash3_64::oneshot(format!("{header:?}").as_bytes());
            let intact = state.iter().filter(|piece| !piece.ends_with(CORRUPTION_SUFFIX));
            intact.fold(header, |hash, piece| XxHash3_64::oneshot_with_seed(hash, piece))
        } else {
            XxHash3_64::oneshot(file)
        }
    }
}

/// Returns the header and the state machine's pieces.
fn read(index: LogIndex, file: &[u8]) -> Result<(Header, Vec<Bytes>), raft_core::snapshot::SnapshotError> {
    let mut reader = Reader::new(SnapshotFile::Whole(index).file_name());
    reader.feed(Bytes::copy_from_slice(file));
    let mut state = Vec::new();
    while let Some(piece) = reader.next_piece()? {
        if let Piece::Machine(bytes) = piece {
            state.push(bytes);
        }
    }
    Ok((reader.finish()?, state))
}
