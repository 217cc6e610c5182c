//! Checks that letting the store run ahead of a slow object changes nothing. An extra replica applies the
//! committed log sequentially. It must get the same snapshot at each snapshot mark as the servers, and the
//! same state hash, which covers all results. It restarts from its own snapshot after each mark, so that it
//! skips none.

use raft_core::disk::SnapshotFile;
use raft_core::entry::{Entry, Payload};
use raft_core::log::{Identity, LogOptions, Record, Recovered, Recovery, create, recover};
use raft_core::types::{Applied, EntryId, HardState, Incarnation, NodeId};

use super::Checks;
use super::snapshot_corruption::run_alone;
use crate::disk::{Disk, Files};
use crate::objects::Objects;

const LOG: LogOptions = LogOptions { segment_size: LogOptions::MIN_SEGMENT_SIZE };

/// By how many entries a replay is extended until it has the outcome records of the commands before its mark.
const EXTENSION: usize = 32;

impl Checks {
    pub(crate) fn compare_with_sequential_replay(&self, objects: &Objects) {
        let log: Vec<Entry> = self.committed().iter().map(|(entry, _)| entry.clone()).collect();
        let mut files = Files::new();
        let mut base = EntryId::default();
        for last in log.split_inclusive(|entry| entry.payload == Payload::Snapshot).filter_map(<[_]>::last) {
            let index = last.index;
            let ends = (index.0 as usize..log.len()).step_by(EXTENSION).chain([log.len()]);
            let state = ends
                .map(|end| replay(base, &log[base.index.0 as usize..end], &mut files, objects))
                .find(|state| state.index >= index)
                .expect("Strict Order: it stops early");
            let is_same = self.state_hash.at(state.index).is_none_or(|known| known == state.hash);
            assert!(is_same, "Strict Order: it gives another state hash at {}", state.index);
            let file = files.get(&SnapshotFile::Whole(index).file_name());
            let is_same = file.is_none_or(|file| self.snapshots.matches_known_file(index, file));
            assert!(is_same, "Strict Order: it gives another snapshot of {index}");
            // The removal of an object abandons the snapshot in progress.
            assert!(
                file.is_some() || last.payload != Payload::Snapshot || self.state_hash.has_removal,
                "Strict Order: it takes no snapshot of {index}"
            );
            if file.is_some() {
                base = EntryId { index, term: last.term };
            }
        }
    }
}

/// Applies entries to the snapshot at `base`.
fn replay(base: EntryId, entries: &[Entry], files: &mut Files, objects: &Objects) -> Applied {
    let id = NodeId::new("strict").expect("a valid id");
    let mut disk = Disk::default();
    disk.repair(&create(&Identity::new(id.clone(), Incarnation(1)), LOG).1);
    let Ok(Recovery::Found(mut found)) = recover(&disk.seen(), &id, LOG) else {
        panic!("a new log is readable")
    };
    let snapshot = (base != EntryId::default()).then_some(base);
    if let Some(EntryId { index, term }) = snapshot {
        let _ = found.writer.append(&[Record::Snapshot { index, term }]);
    }
    let last = entries.last().expect("there is an entry");
    let found = Recovered {
        hard_state: HardState { term: last.term, voted_for: None },
        snapshot,
        base,
        entries: entries.to_vec(),
        commit_hint: last.index,
        ..*found
    };
    run_alone(found, files, objects).unwrap_or_else(|why| panic!("Strict Order: {why}"))
}
