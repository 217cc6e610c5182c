//! What a server does while a halted or starting object restores a snapshot on its own thread.

use super::server::PauseSwitch;
use super::*;
use crate::checksum::checksum;
use crate::extension::{Extension, HealingMessage};
use crate::log::Record;
use crate::message::{InstallSnapshot, SnapshotChunk};
use crate::rollback_detection::Run;
use crate::types::ClusterId;

const OBJECTS: [&str; 2] = ["hits", "users"];

/// A follower with two objects. The test decides when they fail, and when `hits` has restored a snapshot.
struct Follower {
    server: Server,
    failures: [PauseSwitch; 2],
    restore_pause: PauseSwitch,
    /// A follower with the same log whose objects work. It provides the snapshots.
    healthy: Server,
}

fn following(parts: CompositeMachine) -> Server {
    let mut server = Server::following(parts, Level::LATEST, Level::LATEST);
    server.replica.consensus.cluster_id = Some(ClusterId(7));
    server.commit(Term(1), OBJECTS.map(|name| command(address(name).version(1))));
    server
}

/// Commits a command and a mark. Returns the snapshot that the server takes there, and its file.
fn take_snapshot(server: &mut Server) -> (EntryId, Bytes) {
    server.commit(Term(1), [command(hit("one")), Payload::Snapshot]);
    let index = server.replica.consensus().log().last_index();
    (EntryId { index, term: Term(1) }, core::mem::take(&mut server.written).into())
}

impl Follower {
    /// A follower whose object `hits` is halted.
    fn halted() -> Follower {
        let (failures, restore_pause) = (<[PauseSwitch; 2]>::default(), PauseSwitch::default());
        let hits = object("hits", 1, |it| {
            (it.failure, it.restore_pause) = (failures[0].clone(), restore_pause.clone());
        });
        let users = object("users", 1, |it| it.failure = failures[1].clone());
        let mut server = following(with([hits, users]));
        restore_pause.set(true);
        failures[0].set(true);
        server.happens(Event::Tick);
        Follower { server, failures, restore_pause, healthy: following(quick(&OBJECTS)) }
    }

    /// A halted follower that has received a whole snapshot.
    fn restoring() -> Follower {
        let mut follower = Follower::halted();
        let snapshot = follower.next_snapshot();
        follower.receive(&snapshot);
        assert!(follower.is_receiving() && follower.is_halted());
        follower
    }

    fn next_snapshot(&mut self) -> (EntryId, Bytes) {
        take_snapshot(&mut self.server);
        take_snapshot(&mut self.healthy)
    }

    fn receive(&mut self, snapshot: &(EntryId, Bytes)) {
        self.receive_in(Term(1), snapshot);
    }

    fn receive_in(&mut self, term: Term, (snapshot, file): &(EntryId, Bytes)) {
        let chunk = SnapshotChunk { offset: 0, data: file.clone(), checksum: checksum(file), is_last: true };
        for chunk in [None, Some(chunk)] {
            let install = InstallSnapshot { term, round: Round(1), snapshot: *snapshot, sent: 0, chunk };
            self.server.happens(received("n2", Message::InstallSnapshot(install)));
        }
    }

    fn finish_restore(&mut self) {
        self.restore_pause.set(false);
        self.server.happens(Event::Tick);
    }

    fn is_receiving(&self) -> bool {
        self.server.replica.snapshots.receiving.is_some()
    }

    fn is_halted(&self) -> bool {
        self.server.replica.machine.has_halted()
    }

    fn win_election(&mut self) {
        while self.server.replica.consensus().role() == Role::Follower {
            self.server.now = self.server.now + Duration::from_millis(100);
            self.server.happens(Event::Tick);
        }
        for pre_vote in [true, false] {
            let vote = Message::VoteReply(VoteReply { term: Term(2), pre_vote, refusal: None });
            self.server.happens(received("n3", vote.into_durable(Run { id: 7, ..Run::default() })));
        }
        assert!(self.server.replica.consensus().leads());
    }
}

#[test]
fn the_store_continues_while_an_object_restores() {
    let mut follower = Follower::restoring();
    for server in [&mut follower.server, &mut follower.healthy] {
        server.commit(Term(1), [command(set("k")), command(hit("two"))]);
    }
    assert_eq!(follower.server.replica.handed_out(), follower.healthy.replica.handed_out());
    assert!(follower.is_halted() && follower.server.replica.deadline() > follower.server.now);

    follower.finish_restore();
    assert_eq!(follower.server.state(), follower.healthy.state());
}

#[test]
fn a_restore_survives_the_election_of_another_leader() {
    let mut follower = Follower::restoring();
    let last = follower.server.replica.consensus().log().last_index();
    let heartbeat = AppendEntries {
        term: Term(2),
        prev_log_index: last,
        prev_log_term: Term(1),
        entries: vec![],
        leader_commit: last,
        round: Round(1),
    };
    follower.server.happens(received("n3", Message::AppendEntries(heartbeat)));
    assert_eq!(follower.server.replica.consensus().leader(), Some(&node("n3")));

    follower.finish_restore();
    assert_eq!(follower.server.state(), follower.healthy.state());
}

#[test]
fn a_restore_survives_the_own_election() {
    let mut follower = Follower::restoring();
    follower.win_election();
    let offers_leadership =
        |(_, it): &(NodeId, Extension)| matches!(it, Extension::Healing(_, HealingMessage::LeaderHalted(_)));
    assert!(follower.server.sent.iter().any(offers_leadership), "a healthy voter could serve sooner");
    for peer in ["n2", "n3"] {
        follower.server.receive_extension(peer, Extension::Healing(Term(2), HealingMessage::FollowerHalted));
    }
    assert!(follower.server.replica.expects_healing(), "calls wait for the restore");

    follower.finish_restore();
    assert!(follower.server.replica.consensus().leads());
    assert_eq!(follower.server.state(), follower.healthy.state());
}

#[test]
fn after_an_abandoned_restore_the_object_stays_halted_and_takes_no_earlier_snapshot() {
    let mut follower = Follower::halted();
    let [earlier, later] = [(); 2].map(|()| follower.next_snapshot());
    follower.receive(&later);
    follower.server.replica.abandon_healing_transfer();
    follower.finish_restore();
    follower.receive(&earlier);
    assert!(follower.is_halted() && !follower.is_receiving());

    follower.receive(&later);
    assert_eq!(follower.server.state(), follower.healthy.state());
}

#[test]
fn a_second_failure_during_a_restore_needs_a_later_snapshot_for_both_objects() {
    let mut follower = Follower::restoring();
    follower.failures[1].set(true);
    follower.server.happens(Event::Tick);
    follower.finish_restore();
    assert!(!follower.is_receiving());
    assert!(follower.server.replica.machine.object_queues.iter().all(|queue| queue.is_halted()));

    let snapshot = follower.next_snapshot();
    follower.receive(&snapshot);
    assert_eq!(follower.server.state(), follower.healthy.state());
}

#[test]
fn a_starting_server_accepts_entries_and_sleeps_while_its_object_restores() {
    let mut healthy = following(quick(&OBJECTS));
    let (snapshot, file) = take_snapshot(&mut healthy);
    let pause = PauseSwitch::default();
    pause.set(true);
    let parts = with(OBJECTS.map(|name| object(name, 1, |it| it.restore_pause = pause.clone())));
    let mut stored = RecoveredState {
        log: EntryLog::after(snapshot, Vec::new()),
        snapshots: [snapshot].into(),
        commit_hint: snapshot.index,
        hard_state: HardState { term: Term(1), voted_for: None },
        ..stored(&MEMBERS)
    };
    let _ = stored.writer.append(&[Record::Snapshot { index: snapshot.index, term: snapshot.term }]);
    let mut server = Server::start(&MEMBERS, stored, parts, Level::LATEST);
    server.own_snapshot = file;
    server.connect("n2", Level::LATEST);
    for server in [&mut server, &mut healthy] {
        server.commit(Term(1), [command(hit("two"))]);
    }
    assert_eq!(server.replica.consensus().log().durable(), snapshot.index.next());
    assert!(server.replica.is_restoring() && server.replica.deadline() > server.now);

    pause.set(false);
    server.happens(Event::Tick);
    assert_eq!(server.state(), healthy.state());
}

#[test]
fn a_running_part_that_differs_from_the_leader_is_halted_before_the_state_hash_is_adopted() {
    // The part whose checksum differs, whether that is after the snapshot, and the term of the offer.
    for (part, is_later, term, halts_users, fails) in [
        ("users", false, 1, true, false),
        ("", false, 1, false, true),
        ("hits", false, 1, false, false),
        ("users", true, 1, false, false),
        ("users", false, 2, false, false),
    ] {
        let mut follower = Follower::halted();
        let commit_commands = |follower: &mut Follower| {
            for server in [&mut follower.server, &mut follower.healthy] {
                server.commit(Term(1), (0..DIGEST_EVERY).map(|_| command(address("users").command(b"u"))));
            }
        };
        commit_commands(&mut follower);
        let snapshot = follower.next_snapshot();
        commit_commands(&mut follower);
        let mut checksums = follower.healthy.replica.machine.checksums_after(LogIndex::ZERO);
        let (_, of_part) = checksums.iter_mut().find(|(name, _)| name == part).unwrap();
        let changed = if is_later { of_part.last_mut() } else { of_part.first_mut() };
        changed.unwrap().sum ^= 1;
        let message = Extension::Healing(Term(1), HealingMessage::Checksums(checksums));
        follower.server.receive_extension("n2", message);

        follower.receive_in(Term(term), &snapshot);
        follower.finish_restore();
        let replica = &follower.server.replica;
        let case = format!("{part:?}, later: {is_later}, term {term}");
        assert_eq!(replica.machine.is_halted("users"), halts_users, "{case}");
        assert_eq!(replica.failed().is_some(), fails, "{case}");
        assert_eq!(follower.server.state() == follower.healthy.state(), !halts_users && !fails, "{case}");
    }
}
