//! Builds data directories of a new cluster from an old log, and chooses the old log.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;

use super::disk::{SeededRng, TornDisk};
use super::{OPTIONS, entry, node};
use crate::disk::SnapshotFile;
use crate::entry::{Entry, Genesis, Payload};
use crate::log::{
    Identity, LogConflict, NewCluster, OldLog, Overlap, RebuildError, Record, Recovered, Recovery,
    RecoveryError, create, rebuild, recover,
};
use crate::members::Configuration;
use crate::types::{ClusterId, EntryId, HardState, Incarnation, LogIndex, NodeId, Term};

const OLD: ClusterId = ClusterId(7);
const NEW: ClusterId = ClusterId(8);

fn genesis(cluster_id: ClusterId, members: &[&str]) -> Record {
    let configuration = Configuration::new(members.iter().map(|name| node(name)));
    let payload = Payload::Genesis(Box::new(Genesis { cluster_id, configuration }));
    Record::Entry(Entry { index: LogIndex(1), term: Term(1), payload })
}

/// A server's log with these entries after the first one, each given by its term and length.
fn log(name: &str, entries: &[(u64, usize)], hint: u64) -> Recovered {
    let (mut writer, ops) = create(&Identity::new(node(name), Incarnation(9)), OPTIONS);
    let mut disk = TornDisk::default();
    disk.apply_all(&ops);
    let term = entries.last().map_or(1, |(term, _)| *term);
    let vote = HardState { term: Term(term), voted_for: Some(node(name)) };
    // If there are several entries, the last one becomes a change of the members.
    let other = Record::Peer { node_id: node("node_0"), incarnation: Incarnation(4) };
    let mut records = vec![Record::HardState(vote), other, genesis(OLD, &["node_0", "node_1", "node_2"])];
    for (index, (term, length)) in (2..).zip(entries) {
        records.push(entry(index, *term, vec![*length as u8; *length]));
    }
    if entries.len() > 1 {
        let Some(Record::Entry(changed)) = records.last_mut() else { panic!("an entry") };
        changed.payload = Payload::Configuration(Box::new(Configuration::new([node("node_5")])));
    }
    records.push(Record::CommitHint(LogIndex(hint)));
    for record in records {
        disk.apply_all(&writer.append(&[record]).1);
        disk.sync();
        writer.note_durable(writer.last_frame());
    }
    found(&disk, name)
}

fn found(disk: &TornDisk, name: &str) -> Recovered {
    match recover(disk, &node(name), OPTIONS) {
        Ok(Recovery::Found(found)) => *found,
        other => panic!("not found: {other:?}"),
    }
}

fn new_cluster(members: &[&str]) -> NewCluster {
    let incarnations: BTreeMap<NodeId, Incarnation> =
        (100..).zip(members).map(|(nth, name)| (node(name), Incarnation(nth))).collect();
    let configuration = Configuration::new(incarnations.keys().cloned());
    NewCluster { cluster_id: NEW, configuration, incarnations, term: Term(12) }
}

/// In the new cluster, the old cluster's membership changes are no-ops.
fn without_members(entry: Entry) -> Entry {
    match entry.payload {
        Payload::Configuration(_) => Entry { payload: Payload::Noop, ..entry },
        _ => entry,
    }
}

fn assert_is_rebuilt(new: &Recovered, old: &Recovered, to: &NewCluster) {
    assert_eq!(new.identity.cluster_id, Some(NEW));
    assert_eq!(new.identity.incarnation, to.incarnations[&new.identity.node_id]);
    assert_eq!(new.hard_state, HardState { term: to.term, voted_for: None });
    assert!(new.admitted);
    let mut peers = to.incarnations.clone();
    peers.remove(&new.identity.node_id);
    assert_eq!(new.peers, peers, "the old cluster's members are forgotten, the new one's are known");
    assert_eq!(new.commit_hint, old.last().index);
    assert_eq!(new.torn, None);
    let (_, kept) = old.entries.split_first().unwrap();
    let kept: Vec<Entry> = kept.iter().cloned().map(without_members).collect();
    assert_eq!(new.entries[1..], kept);
    let configuration = to.configuration.clone();
    assert_eq!(new.configuration(), Some(&configuration), "at every index");
    assert_eq!(
        new.entries[0].payload,
        Payload::Genesis(Box::new(Genesis { cluster_id: NEW, configuration }))
    );
    assert_eq!((new.entries[0].index, new.entries[0].term), (LogIndex(1), Term(1)));
}

#[test]
fn the_new_log_has_the_same_entries_under_a_new_cluster_id() {
    // Frames with many entries, and an entry that needs a frame and a segment of its own.
    for sizes in [vec![], vec![10; 300], vec![3000, 1, 1_200_000, 5, 7]] {
        let entries: Vec<(u64, usize)> = sizes.iter().map(|size| (3, *size)).collect();
        let old = log("node_1", &entries, 1);
        let to = new_cluster(&["node_1", "node_2"]);
        for member in ["node_1", "node_2"] {
            let mut disk = TornDisk::default();
            let batches = rebuild(old.old_log(), &node(member), &to, OPTIONS).unwrap();
            for batch in batches {
                disk.apply_all(&batch);
                disk.sync();
            }
            let new = found(&disk, member);
            assert_is_rebuilt(&new, &old, &to);
            // The new log accepts further entries.
            let mut writer = new.writer;
            let last = new.entries.len() as u64;
            disk.apply_all(&writer.append(&[entry(last + 1, 12, &b"more"[..])]).1);
            assert_eq!(found(&disk, member).last(), EntryId { index: LogIndex(last + 1), term: Term(12) });
        }
    }
}

#[test]
fn the_new_directory_has_no_identity_until_the_last_write() {
    let old = log("node_1", &[(1, 900), (2, 900), (2, 900), (4, 1_100_000), (4, 900)], 3);
    let to = new_cluster(&["node_1"]);
    let batches: Vec<_> = rebuild(old.old_log(), &node("node_1"), &to, OPTIONS).unwrap().collect();
    let ops: Vec<_> = batches.iter().flatten().collect();
    assert!(batches.len() > 3, "several frames");
    for seed in 0..5 {
        let mut rng = SeededRng(seed);
        for done in 0..=ops.len() {
            let mut disk = TornDisk::default();
            let mut left = done;
            for batch in &batches {
                let these = batch.len().min(left);
                disk.apply_all(&batch[..these]);
                left -= these;
                // Each batch is flushed before the next one begins.
                if these == batch.len() {
                    disk.sync();
                }
            }
            match ops.get(done) {
                Some(op) => disk.crash_within(op, &mut rng),
                None => disk.crash(|versions| rng.below(versions)),
            }
            match recover(&disk, &node("node_1"), OPTIONS) {
                Ok(Recovery::Empty) | Err(RecoveryError::IdentityMissing { .. }) => {
                    assert!(done < ops.len(), "all was written");
                }
                Ok(Recovery::Found(new)) => {
                    assert!(done + 1 >= ops.len(), "the identity was there before all entries");
                    assert_is_rebuilt(&new, &old, &to);
                }
                Err(error) => panic!("after {done} operations: {error}"),
            }
        }
    }
}

#[test]
fn the_new_log_continues_after_a_snapshot() {
    let old = log("node_1", &[(1, 9), (2, 9), (2, 9), (4, 9)], 3);
    let at = |index, term| EntryId { index: LogIndex(index), term: Term(term) };
    for (snapshot, kept) in [(at(3, 2), 2), (at(5, 4), 0)] {
        let from = OldLog { snapshot: Some(snapshot), ..old.old_log() };
        // Only one directory of a cluster of two is created, so the other member has to admit this one first.
        let mut to = new_cluster(&["node_1", "node_2"]);
        to.incarnations.remove(&node("node_2"));
        let mut disk = TornDisk::default();
        disk.put(&SnapshotFile::Whole(snapshot.index).file_name(), vec![1]);
        for batch in rebuild(from, &node("node_1"), &to, OPTIONS).unwrap() {
            disk.apply_all(&batch);
            disk.sync();
        }
        let new = found(&disk, "node_1");
        assert_eq!((new.base, new.snapshot, new.entries.len()), (snapshot, Some(snapshot), kept));
        assert_eq!((new.last(), new.commit_hint), (old.last(), old.last().index));
        assert_eq!((new.admitted, new.peers.len()), (false, 0));
        assert_eq!(new.known_committed(), LogIndex(5));
    }
}

#[test]
fn a_log_without_a_cluster_id_is_refused() {
    let (_, ops) = create(&Identity::new(node("node_1"), Incarnation(9)), OPTIONS);
    let mut disk = TornDisk::default();
    disk.apply_all(&ops);
    let old = found(&disk, "node_1");
    let refused = rebuild(old.old_log(), &node("node_1"), &new_cluster(&["node_1"]), OPTIONS).map(|_| ());
    assert_eq!(refused, Err(RebuildError::NoGenesis));
    assert_eq!(old.genesis(), None);
}

#[test]
fn the_most_up_to_date_log_is_the_best() {
    let [shorter, longer, newer] = [&[(1, 1)][..], &[(1, 1), (1, 2)], &[(2, 1)]].map(|e| log("node_1", e, 1));
    assert_eq!(longer.compare_up_to_date(&shorter), Ordering::Greater);
    assert_eq!(newer.compare_up_to_date(&longer), Ordering::Greater, "the term of the last entry decides");
    let knows = log("node_2", &[(1, 1)], 2);
    assert_eq!(knows.compare_up_to_date(&shorter), Ordering::Greater);
    assert_eq!(knows.genesis().map(|genesis| genesis.cluster_id), Some(OLD));
}

#[test]
fn the_overlap_with_another_log_is_computed() {
    let best = log("node_1", &[(1, 1), (1, 2), (3, 3)], 1);
    let overlap = |entries, hint| best.overlap(&log("node_2", entries, hint));
    let is = |common, discarded| Ok(Overlap { common: LogIndex(common), discarded });
    assert_eq!(overlap(&[(1, 1), (1, 2), (3, 3)], 4), is(4, 0));
    assert_eq!(overlap(&[(1, 1)], 2), is(2, 0));
    assert_eq!(overlap(&[], 1), is(1, 0));
    assert_eq!(overlap(&[(1, 1), (2, 2), (2, 3), (2, 4)], 2), is(2, 3));
    assert_eq!(best.configuration(), Some(&Configuration::new([node("node_5")])));
    let one = node("node_1");
    let two = node("node_2");
    let different = LogConflict::DifferentEntry(one.clone(), two.clone(), LogIndex(3));
    assert_eq!(overlap(&[(1, 1), (1, 5)], 1), Err(different));
    let missing = LogConflict::CommittedIsMissing { knows: two, best: one, index: LogIndex(3) };
    assert_eq!(overlap(&[(1, 1), (2, 2)], 3), Err(missing));
}
