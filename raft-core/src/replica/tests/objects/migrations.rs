//! Raising the version of an object, and what a server reports meanwhile.

use alloc::boxed::Box;

use super::server::PauseSwitch;
use super::*;
use crate::consensus::{Member, MemberRole};

fn migration(server: &Server) -> (MigrationState, usize) {
    server.replica.migrations().map(|it| (it.state, it.interruptions)).next().unwrap()
}

/// The next process of a server, as the leader of the next term.
fn restarted(old: &Server, parts: CompositeMachine) -> Server {
    let mut new = old.follower(|stored| Server::start(&["n1"], stored, parts, Level::LATEST).replica);
    // Its election timeout begins once it has replayed the log.
    for ms in (0..=1500).step_by(100) {
        new.now = at(ms);
        new.happens(Event::Tick);
        if new.replica.consensus().leads() {
            return new;
        }
    }
    panic!("a sole voter elects itself");
}

#[test]
fn a_slow_migration_delays_only_its_object() {
    let pause = PauseSwitch::default();
    pause.set(true);
    let mut server = Server::leading(with([object("hits", 2, |it| it.pause = pause.clone())]));
    let (command, read) = (server.propose(hit("one")), server.query(address("hits").query(b"")));
    let writes: Vec<Token> = (0..100).map(|_| server.propose(set("k"))).collect();
    assert!(writes.iter().all(|token| server.answer(*token).is_some()));
    assert_eq!([command, read].map(|token| server.reply(token)), [None; 2]);
    assert_eq!(migration(&server), (MigrationState::Running, 0));
    assert_eq!(server.replica.last_applied().next(), server.replica.machine.object_queues[0].switched_at);

    pause.set(false);
    server.happens(Event::Tick);
    assert_eq!(server.answer(read), Some(&b"2"[..]));
    assert_eq!(migration(&server), (MigrationState::Done, 0));
    assert_eq!(server.state(), server.in_strict_order(with([object("hits", 2, |_| {})])).state());
}

#[test]
fn the_level_is_raised_before_an_object_skips_a_version() {
    let old = Server::leading_at(Level::SNAPSHOT_DIGESTS, quick(&["hits"]));
    let new = restarted(&old, with([object("hits", 3, |_| {})]));
    let level = new.log.iter().position(|it| it.payload == Payload::Level(Level::LATEST));
    let raise = address("hits").version(3);
    let is_version = |it: &Entry| matches!(&it.payload, Payload::Command(it) if it.data.ends_with(&raise));
    assert!(level.unwrap() < new.log.iter().position(is_version).unwrap());
}

#[test]
fn an_object_skips_a_version_at_once_if_the_level_cannot_rise() {
    for level in [Level::SNAPSHOT_DIGESTS, Level::LATEST] {
        let server = Server::leading_at(level, with([object("hits", 3, |_| {})]));
        assert_eq!(migration(&server).0, MigrationState::Done, "{level:?}");
    }
}

#[test]
fn an_upgrade_runs_until_the_entry_with_its_version_is_applied() {
    let parts = || with([]).with_outcome_records(object("hits", 2, |it| it.responds_empty = true));
    let mut leader = Server::leading(parts());
    assert_eq!(migration(&leader.in_strict_order(parts())).0, MigrationState::Done);
    let raise = address("hits").version(2);
    let is_version = |it: &Entry| matches!(&it.payload, Payload::Command(it) if it.data.ends_with(&raise));
    leader.log.truncate(leader.log.iter().position(is_version).unwrap());
    assert_eq!(migration(&leader.in_strict_order(parts())).0, MigrationState::Running);
}

#[test]
fn each_leader_tries_an_upgrade_and_counts_the_interrupted_attempts() {
    let pause = PauseSwitch::default();
    let parts = || with([]).with_outcome_records(object("hits", 2, |it| it.pause = pause.clone()));
    pause.set(true);
    let first = Server::leading(parts());
    assert_eq!(migration(&first), (MigrationState::Running, 0));
    let mut second = restarted(&first, parts());
    assert_eq!(migration(&second), (MigrationState::Running, 1));
    // The object echoes its requests, and a response to an upgrade is an error.
    pause.set(false);
    second.happens(Event::Tick);
    assert_eq!(migration(&second), (MigrationState::Failed, 0));
    let failed: Vec<_> = second.replica.failed_upgrades().map(|(name, version, _)| (name, version)).collect();
    assert_eq!(failed, [("hits", 2)]);
}

#[test]
fn a_member_without_the_version_holds_a_migration() {
    let mut server =
        Server::start(&MEMBERS, stored(&MEMBERS), with([object("hits", 2, |_| {})]), Level::LATEST);
    assert_eq!(migration(&server).0, MigrationState::Due, "a new object waits for the members");
    server.happens(Event::PeerObjects { peer: node("n2"), objects: Vec::new() });
    assert_eq!(migration(&server).0, MigrationState::Held);
}

#[test]
fn a_migration_is_due_if_the_members_support_the_level_that_it_needs() {
    use MigrationState::{Due, Held};
    for (name, has_records, is_named, supported, state) in [
        ("bank", false, false, Level::FIRST, Due),
        ("hits", false, false, Level::TRANSACTIONS, Held),
        ("hits", true, false, Level::RIGHTS, Due),
        ("hits", true, true, Level::RIGHTS, Held),
        ("hits", true, true, Level::UNIQUE_IDS, Due),
    ] {
        let object = object(name, 2, |_| {});
        let parts = if has_records { with([]).with_outcome_records(object) } else { with([object]) };
        let mut server =
            Server::following(parts, if is_named { Level::RIGHTS } else { Level::FIRST }, supported);
        server.commit(Term(1), is_named.then(|| command(address(name).version(1))));
        assert_eq!(migration(&server).0, state, "{name}, {has_records}, {is_named}, {supported:?}");
    }
}

#[test]
fn a_failed_object_holds_only_the_migrations_that_wait_for_a_higher_level() {
    for (latest, state) in [(2, MigrationState::Due), (3, MigrationState::Held)] {
        let parts = with([object("hits", latest, |_| {}), object("users", 1, |it| it.has_failed = true)]);
        let mut server = Server::following(parts, Level::SNAPSHOT_DIGESTS, Level::LATEST);
        server.commit(Term(1), [command(address("hits").version(1))]);
        assert_eq!(migration(&server).0, state, "to version {latest}");
    }
}

#[test]
fn a_disconnected_member_holds_a_migration_unless_the_object_is_new_and_there_are_other_voters() {
    let learner = Member { role: MemberRole::Learner, ..Member::default() };
    let sole_voter = Configuration::new([node("n1")]).with(&node("n3"), learner);
    for (payload, state) in [
        (Payload::Noop, MigrationState::Due),
        (command(hit("one")), MigrationState::Held),
        (Payload::Configuration(Box::new(sole_voter)), MigrationState::Held),
    ] {
        let mut server = Server::following(with([object("hits", 2, |_| {})]), Level::LATEST, Level::LATEST);
        server.commit(Term(1), [command(address("hits").version(1)), payload.clone()]);
        server.happens(Event::Disconnected { peer: node("n3"), process_died: false });
        assert_eq!(migration(&server).0, state, "after {payload:?}");
    }
}

#[test]
fn a_restored_object_is_not_new() {
    let mut server = Server::leading(quick(&["hits"]));
    server.snapshot();
    let (replica, result) = restored(quick(&["hits"]), &server.written);
    result.unwrap();
    assert_eq!([server.replica, replica].map(|it| it.migrations().next().unwrap().is_first), [true, false]);
}
