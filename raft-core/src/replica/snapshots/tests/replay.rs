//! Replays of a recording whose log has lost its first entries since, because snapshots replaced them.

use alloc::boxed::Box;
use core::time::Duration;

use super::super::super::{CheckpointBase, Event, Task, Token};
use super::servers::{Server, connect, elect, exchange, node, set, snapshot_file};
use crate::disk::SnapshotFile;
use crate::entry::Command;
use crate::kv::Store;
use crate::message::{InstallReply, Message, Round, SnapshotReceipt};
use crate::recording::{Summary, replay};
use crate::types::EntryId;

/// What the second follower does during the recording.
#[derive(PartialEq, Eq)]
enum SecondFollower {
    Follows,
    /// It disconnects and lags behind.
    Lags,
    /// It has a part of a snapshot that the leader no longer has at the end.
    HasAPart,
    /// It has a part of a snapshot that the leader still has at the end.
    HasAPartOfTheNext,
}

struct Cluster {
    leader: Server,
    follower: Server,
    other: Option<Server>,
    keys: u64,
}

impl Cluster {
    fn exchange(&mut self) {
        exchange(&mut self.leader, &mut self.follower, u64::MAX);
        if let Some(other) = &mut self.other {
            exchange(&mut self.leader, other, u64::MAX);
        }
    }

    fn work(&mut self) {
        for _ in 0..3 {
            self.keys += 1;
            let token = Token(self.keys);
            let deadline = self.leader.now + Duration::from_secs(5);
            let command = Command { session: None, data: set(self.keys, 10) };
            self.leader.happens(Event::Propose { token, deadline, command });
            self.exchange();
        }
    }

    fn take_snapshot(&mut self) -> EntryId {
        let before = self.leader.replica.snapshots().index;
        self.keys += 1;
        let token = Token(self.keys);
        let deadline = self.leader.now + Duration::from_secs(5);
        self.leader.happens(Event::Administer { token, deadline, task: Task::Snapshot });
        for _ in 0..4 {
            self.exchange();
        }
        assert!(self.leader.replica.snapshots().index > before, "it has another");
        self.leader.replica.consensus().latest_snapshot().expect("it has one")
    }
}

/// Records a leader in three files and replays them. The leader takes a snapshot during each of the first
/// two.
fn done_again(what: &SecondFollower) -> Summary {
    let first = snapshot_file(20, 100);
    let mut leader = Server::leader("n1", &first);
    let mut follower = Server::fresh("n2");
    let mut other = Server::fresh("n3");
    connect(&mut leader, &mut follower);
    connect(&mut leader, &mut other);
    elect(&mut leader);
    let mut cluster = Cluster { leader, follower, other: Some(other), keys: 100 };
    cluster.exchange();
    if *what == SecondFollower::Lags {
        cluster.leader.happens(Event::Disconnected { peer: node("n3"), process_died: false });
        cluster.other = None;
    }
    cluster.leader.record();
    cluster.work();
    let next = cluster.take_snapshot();
    cluster.leader.record();
    cluster.work();
    let part = match what {
        SecondFollower::HasAPart => Some(first.0),
        SecondFollower::HasAPartOfTheNext => Some(next),
        SecondFollower::Follows | SecondFollower::Lags => None,
    };
    if let Some(snapshot) = part {
        let term = cluster.leader.replica.consensus().term();
        let reply = InstallReply { term, round: Round(0), snapshot, received: SnapshotReceipt::Unknown };
        cluster.leader.receives("n3", Message::InstallReply(reply));
    }
    cluster.take_snapshot();
    cluster.leader.record();
    cluster.work();

    let leader = &cluster.leader;
    let log = leader.replica.consensus().log();
    assert!(log.base().index > first.0.index, "its log begins later");
    let beginning = CheckpointBase {
        base: log.base(),
        entries: log.range(log.first_index()..=log.last_index()).cloned().collect(),
        snapshot: leader
            .files
            .get(&SnapshotFile::Whole(log.base().index).file_name())
            .cloned()
            .map(Into::into),
    };
    let (_, files) = leader.recording.as_ref().expect("it was recorded");
    let mut machine = || -> Box<dyn crate::state_machine::StateMachine> { Box::new(Store::new()) };
    let again = replay(&files.concat(), Some(beginning), "1", &mut machine, &mut |_, _| {});
    let summary = again.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(summary.applied_hash, leader.replica.applied_hash());
    summary
}

#[test]
fn a_recording_older_than_the_log_is_replayed_if_it_needs_no_compacted_entry() {
    assert_eq!(done_again(&SecondFollower::Follows).passed_over, 1, "but for one before the snapshot");
    assert_eq!(done_again(&SecondFollower::HasAPartOfTheNext).passed_over, 1, "that can be sent on");
    assert_eq!(done_again(&SecondFollower::Lags).passed_over, 2, "entries were sent");
    assert_eq!(done_again(&SecondFollower::HasAPart).passed_over, 2, "a snapshot was sent on");
}
