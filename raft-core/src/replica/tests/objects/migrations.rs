//! Raising the version of an object, and what a server reports meanwhile.

use super::server::PauseSwitch;
use super::*;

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
    let brake = PauseSwitch::default();
    brake.set(true);
    let mut server = Server::leading(with([object("hits", 2, |it| it.brake = brake.clone())]));
    let (command, read) = (server.propose(hit("one")), server.query(address("hits").query(b"")));
    let writes: Vec<Token> = (0..100).map(|_| server.propose(set("k"))).collect();
    assert!(writes.iter().all(|token| server.answer(*token).is_some()));
    assert_eq!([command, read].map(|token| server.reply(token)), [None; 2]);
    assert_eq!(migration(&server), (MigrationState::Running, 0));

    brake.set(false);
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
fn each_leader_tries_an_upgrade_and_counts_the_interrupted_attempts() {
    let brake = PauseSwitch::default();
    let parts = || with([]).with_outcome_records(object("hits", 2, |it| it.brake = brake.clone()));
    brake.set(true);
    let first = Server::leading(parts());
    assert_eq!(migration(&first), (MigrationState::Running, 0));
    let mut second = restarted(&first, parts());
    assert_eq!(migration(&second), (MigrationState::Running, 1));
    // The object echoes its requests, and a response to an upgrade is an error.
    brake.set(false);
    second.happens(Event::Tick);
    assert_eq!(migration(&second), (MigrationState::Failed, 0));
}

#[test]
fn a_member_without_the_version_holds_a_migration() {
    let mut server =
        Server::start(&MEMBERS, stored(&MEMBERS), with([object("hits", 2, |_| {})]), Level::LATEST);
    assert_eq!(migration(&server).0, MigrationState::Due, "a new object waits for the members");
    server.happens(Event::PeerObjects { peer: node("n2"), objects: Vec::new() });
    assert_eq!(migration(&server).0, MigrationState::Held);
}
