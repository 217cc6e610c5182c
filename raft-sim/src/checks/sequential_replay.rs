//! Checks that letting the store run ahead of a slow object changes nothing. An extra replica applies the
//! committed log sequentially. It must get the same snapshot at each snapshot mark as the servers, and the
//! same state hash, which covers all results. It restarts from its own snapshot after each mark, so that it
//! skips none.

use raft_core::disk::SnapshotFile;
use raft_core::entry::{Entry, Payload};
use raft_core::log::{Identity, LogOptions, Record, Recovered, Recovery, create, recover};
use raft_core::types::{EntryId, HardState, Incarnation, NodeId};

use super::Checks;
use super::snapshot_corruption::run_alone;
use crate::disk::{Disk, Files};
use crate::objects::Objects;

const LOG: LogOptions = LogOptions { segment_size: LogOptions::MIN_SEGMENT_SIZE };

impl Checks {
    pub(crate) fn compare_with_sequential_replay(&self, objects: &Objects) {
        let id = NodeId::new("strict").expect("a valid id");
        let mut disk = Disk::default();
        disk.repair(&create(&Identity::new(id.clone(), Incarnation(1)), LOG).1);
        let empty = disk.seen();
        let mut files = Files::new();
        let mut base = EntryId::default();
        for stretch in self.committed().split_inclusive(|(entry, _)| entry.payload == Payload::Snapshot) {
            let entries: Vec<Entry> = stretch.iter().map(|(entry, _)| entry.clone()).collect();
            let Some(last) = entries.last().map(|last| EntryId { index: last.index, term: last.term }) else {
                return;
            };
            let Ok(Recovery::Found(mut found)) = recover(&empty, &id, LOG) else {
                panic!("a new log is readable")
            };
            let snapshot = Some(base).filter(|_| base != EntryId::default());
            if let Some(EntryId { index, term }) = snapshot {
                let _ = found.writer.append(&[Record::Snapshot { index, term }]);
            }
            let found = Recovered {
                hard_state: HardState { term: last.term, voted_for: None },
                snapshot,
                base,
                entries,
                commit_hint: last.index,
                ..*found
            };
            let state =
                run_alone(found, &mut files, objects).unwrap_or_else(|why| panic!("Strict Order: {why}"));
            let index = last.index;
            assert_eq!(state.index, index, "Strict Order: it stops early");
            let is_same = self.state_hash.at(index).is_none_or(|known| known == state.hash);
            assert!(is_same, "Strict Order: it gives another state hash at {index}");
            let file = files.get(&SnapshotFile::Whole(index).file_name());
            let is_same = file.is_none_or(|file| self.snapshots.matches_known_file(index, file));
            assert!(is_same, "Strict Order: it gives another snapshot of {index}");
            base = last;
        }
    }
}
