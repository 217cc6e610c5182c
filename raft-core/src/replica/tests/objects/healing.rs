//! Which objects are halted after a comparison, and whether a failed object can expect to heal.

use super::*;
use crate::consensus::Change;
use crate::extension::{ComparisonMessage, Extension, HealingMessage};
use crate::parts::Object;

fn on_disk(name: &str) -> Object {
    object(name, 1, |it| it.is_on_disk = true)
}

#[test]
fn a_leader_reports_each_difference_and_outvotes_only_objects_on_disk() {
    let mut leader = Server::leading(with([on_disk("bank"), object("hits", 1, |_| {})]));
    let add = Change::Add { id: node("n2"), address: "n2:1".into(), learner_only: true, priority: 0 };
    leader.request(|token, deadline| Event::Administer { token, deadline, task: Task::Change(add) });
    leader.connect("n2", Level::LATEST);
    leader.replica.request_comparison();
    leader.happens(Event::Tick);
    let Some((_, Extension::Comparison(ComparisonMessage::Digests { mut digests, .. }))) = leader.sent.pop()
    else {
        panic!("the leader has sent no digests");
    };

    let at = digests.at;
    digests.objects.values_mut().for_each(|digest| digest.state += 1);
    leader
        .replica
        .receive_comparison(&node("n2"), &ComparisonMessage::Digests { digests, wants_reply: false });
    leader.happens(Event::Tick);
    let differences = leader.replica.snapshot_differences().iter().map(|it| (&*it.object, it.is_on_disk));
    assert_eq!(differences.collect::<Vec<_>>(), [("bank", true), ("hits", false)]);
    let verdict = ComparisonMessage::Outvoted { term: Term(1), at, objects: vec!["bank".into()] };
    assert_eq!(leader.sent, [(node("n2"), Extension::Comparison(verdict))]);
}

#[test]
fn a_follower_halts_only_the_objects_that_its_leader_has_outvoted() {
    for (level, from, term, outvoted, halted) in [
        (Level::SNAPSHOT_DIGESTS, "n2", 1, "bank", &["bank"][..]),
        (Level::LATEST, "n3", 1, "bank", &[]),
        (Level::LATEST, "n2", 0, "bank", &[]),
        (Level::OBJECT_REPAIR, "n2", 1, "hits", &["hits"]),
        // A leader with release 0.6.0 outvotes an object in memory without an operator's request.
        (Level::SNAPSHOT_DIGESTS, "n2", 1, "hits", &[]),
    ] {
        let parts = with([on_disk("bank"), object("hits", 1, |_| {}), on_disk("users")]);
        let mut server = Server::following(parts, level, level);
        server.commit(Term(1), ["bank", "hits", "users"].map(|name| command(address(name).version(1))));
        let objects = vec![outvoted.into()];
        let verdict = ComparisonMessage::Outvoted { term: Term(term), at: Applied::default(), objects };
        server.receive_extension(from, Extension::Comparison(verdict));
        let queues = server.replica.machine.object_queues.iter().filter(|it| it.is_halted());
        let names: Vec<&str> = queues.map(|it| it.address.name()).collect();
        assert_eq!(names, halted, "{from} outvotes {outvoted} in term {term}");
    }
}

fn follower(level: Level, has_failed: bool) -> Server {
    Server::following(with([object("bank", 1, |it| it.has_failed = has_failed)]), level, level)
}

#[test]
fn healing_needs_its_cluster_version_and_another_voter() {
    assert!(follower(Level::OBJECT_HEALING, false).replica.expects_healing());
    assert!(!follower(Level::UNIQUE_IDS, false).replica.expects_healing());
    assert!(!Server::leading(quick(&["bank"])).replica.expects_healing());
}

#[test]
fn a_failed_follower_requests_a_snapshot_and_backs_off_after_an_attempt() {
    let mut server = follower(Level::LATEST, true);
    for (millis, requests) in [(149, false), (150, true)] {
        server.now = at(millis);
        server.append(Term(1), []);
        let is_request =
            |it: &Extension| matches!(it, Extension::Healing(_, HealingMessage::SnapshotRequest { .. }));
        assert_eq!(server.sent.iter().any(|(_, it)| is_request(it)), requests, "at {millis} ms");
    }
    assert!(server.replica.expects_healing());
    server.replica.end_healing();
    assert!(!server.replica.expects_healing());
}

#[test]
fn healing_is_not_expected_while_a_halted_leader_finds_no_successor() {
    for has_failed in [false, true] {
        let mut server = follower(Level::LATEST, has_failed);
        for (millis, term, is_overdue) in
            [(0, 1, false), (1500, 1, false), (1501, 1, true), (1600, 2, false), (3101, 2, true)]
        {
            server.now = at(millis);
            server.happens(Event::Tick);
            server.append(Term(term), []);
            let expected = !(has_failed && is_overdue);
            assert_eq!(server.replica.expects_healing(), expected, "at {millis} ms, failed: {has_failed}");
            let halted = HealingMessage::LeaderHalted(LogIndex(1));
            server.receive_extension("n2", Extension::Healing(Term(term), halted));
        }
    }
}

#[test]
fn healing_is_not_expected_once_each_other_voter_is_halted_or_disconnected() {
    let healing = |message| Extension::Healing(Term(1), message);
    for is_connected in [true, false] {
        let mut server = follower(Level::LATEST, true);
        server.receive_extension("n2", healing(HealingMessage::LeaderHalted(LogIndex(1))));
        assert_eq!(server.sent, ["n2", "n3"].map(|to| (node(to), healing(HealingMessage::FollowerHalted))));
        assert!(server.replica.expects_healing(), "n3 may take over");
        if is_connected {
            server.receive_extension("n3", healing(HealingMessage::FollowerHalted));
        } else {
            server.happens(Event::Disconnected { peer: node("n3"), process_died: false });
        }
        assert!(!server.replica.expects_healing(), "connected: {is_connected}");
    }
}

#[test]
fn a_follower_asks_its_halted_leader_for_the_leadership_if_it_can_take_over() {
    for (from, failed_at, is_full, asks) in
        [("n2", 1, false, true), ("n3", 1, false, false), ("n2", 2, false, false), ("n2", 1, true, false)]
    {
        let mut server = follower(Level::LATEST, false);
        if is_full {
            server.replica.fill_disk();
            server.happens(Event::Tick);
        }
        let halted = HealingMessage::LeaderHalted(LogIndex(failed_at));
        server.receive_extension(from, Extension::Healing(Term(1), halted));
        let transfer = asks.then(|| Task::Transfer { to: Some(node("n1")) });
        assert_eq!(server.tasks, transfer.as_slice(), "{from} failed at {failed_at}, full: {is_full}");
    }
}

#[test]
fn a_halted_object_gets_no_commands() {
    let mut server = follower(Level::LATEST, true);
    server.commit(Term(1), [command(address("bank").command(b"one"))]);
    assert_eq!(server.replica.machine.object_queues[0].waiting().0, 1);
}

#[test]
fn a_repair_does_not_wait_for_the_backoff_of_an_earlier_one() {
    let mut server = follower(Level::LATEST, false);
    server.commit(Term(1), [command(address("bank").version(1))]);
    for _ in 0..2 {
        let objects = vec!["bank".into()];
        let verdict = ComparisonMessage::Outvoted { term: Term(1), at: Applied::default(), objects };
        server.receive_extension("n2", Extension::Comparison(verdict));
        assert!(server.replica.machine.has_halted() && server.replica.healing_backoff().is_zero());
        server.replica.end_healing();
    }
}
