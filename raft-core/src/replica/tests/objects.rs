//! The store and objects in one replica.

mod control;
mod healing;
mod migrations;
mod readiness;
mod server;
mod slow_restores;

use alloc::format;
use alloc::string::ToString;
use core::assert_matches;

use bytes::Bytes;
use proptest::prelude::*;

use self::server::{Server, address, command, object, pausable, quick, set, with};
use super::*;
use crate::access::{self, Caller, Change};
use crate::entry::Sequence;
use crate::parts::is_unknown;
use crate::snapshot::{Piece, Reader};

fn hit(command: &str) -> Bytes {
    address("hits").command(command.as_bytes())
}

fn machine_pieces(file: &[u8]) -> Vec<Bytes> {
    let mut reader = Reader::new("file".into());
    reader.feed(Bytes::copy_from_slice(file));
    let pieces = core::iter::from_fn(|| reader.next_piece().unwrap());
    pieces.filter(|piece| matches!(piece, Piece::Machine(_))).map(|piece| piece.bytes().clone()).collect()
}

fn restored(parts: CompositeMachine, file: &[u8]) -> (Replica, Result<(), String>) {
    let mut replica = Server::start(&["n1"], stored(&["n1"]), parts, Level::LATEST).replica;
    let result = replica.restore_whole(Bytes::copy_from_slice(file));
    (replica, result)
}

#[test]
fn an_object_that_hangs_delays_only_its_own_requests() {
    let (parts, pause) = pausable(&["hits", "users"]);
    let mut server = Server::leading(parts);
    pause.set(true);
    let command = server.propose_in("c", Sequence::Only, hit("one"));
    let repetition = server.propose_in("c", Sequence::Only, hit("one"));
    let read = server.query(address("hits").query(b""));
    let caught_up = server.query(address("hits").nothing());
    for number in 0..200 {
        let others = [server.propose(set("k")), server.propose(address("users").command(b"u"))];
        assert!(others.iter().all(|token| server.answer(*token).is_some()), "at {number}");
    }
    let others = [server.query(address("users").query(b"")), server.query(access::nothing())];
    assert_eq!(others.map(|token| server.answer(token)), [Some(&b"200"[..]), Some(b"")]);
    assert_eq!([command, repetition, read, caught_up].map(|token| server.reply(token)), [None; 4]);
    assert!(server.replica.handed_out().0 > server.replica.last_applied().0 + 400);
    assert!(!server.replica.has_checkpoint());

    pause.set(false);
    server.happens(Event::Tick);
    assert_eq!(
        [command, read, caught_up].map(|token| server.answer(token).unwrap()),
        [&b"one"[..], b"1", b""]
    );
    assert_eq!(server.reply(repetition), server.reply(command));
    assert_eq!(server.state(), server.in_strict_order(quick(&["hits", "users"])).state());
    assert_eq!(server.replica.last_applied(), server.replica.handed_out());
}

#[test]
fn a_lease_ends_while_an_object_hangs_since_the_last_term() {
    let mut old = Server::leading(quick(&["hits"]));
    old.propose(hit("one"));
    old.propose(kv::Command::Grant { lease: None, ttl_ms: 1000 }.encode());
    let (parts, pause) = pausable(&["hits"]);
    pause.set(true);
    let mut new = old.follower(|stored| Server::start(&["n1"], stored, parts, Level::LATEST).replica);
    for millis in [0, 300, 1400] {
        new.now = at(millis);
        new.happens(Event::Tick);
    }
    let leases = new.query(kv::Query::Leases { after: kv::LeaseId(0), limit: 9, keys: false }.encode());
    assert_eq!(kv::QueryAnswer::decode(new.answer(leases).unwrap()), kv::QueryAnswer::Leases(vec![]));
}

#[test]
fn an_object_has_timers_of_its_own() {
    let mut server = Server::leading(with([object("hits", 1, |tally| tally.has_timer = true)]));
    assert!(server.replica.deadline() <= at(400));
    server.now = at(400);
    server.happens(Event::Tick);
    let read = server.query(address("hits").query(b""));
    assert_eq!(server.answer(read), Some(&b"1"[..]));
}

#[test]
fn the_store_waits_at_its_greatest_lead_and_the_object_gets_no_more_work_before() {
    let (parts, pause) = pausable(&["hits"]);
    let mut server = Server::leading(parts);
    server.replica.limit_lead(10_000);
    pause.set(true);
    server.propose(hit("one"));
    let mut writes: Vec<Token> = (0..30).map(|_| server.propose(set("k"))).collect();
    assert!(writes.iter().all(|token| server.reply(*token).is_some()) && !server.replica.is_held_back());
    let more = server.propose(hit("two"));
    assert_eq!(server.reply(more), Some(&Reply::Refused(Refused::Overloaded)));
    writes.extend((0..30).map(|_| server.propose(set("k"))));
    assert!(server.reply(writes[59]).is_none() && server.replica.is_held_back());
    pause.set(false);
    server.happens(Event::Tick);
    assert!(writes.iter().all(|token| server.answer(*token).is_some()) && !server.replica.is_held_back());
}

#[test]
fn requests_for_a_hung_object_leave_capacity_for_the_store() {
    let (parts, pause) = pausable(&["hits"]);
    let mut server = Server::leading(parts);
    pause.set(true);
    for _ in 0..PendingRequests::MAX {
        let command = Command { session: None, data: hit("") };
        server.request(|token, deadline| Event::Propose { token, deadline, command });
    }
    let more = server.propose(hit(""));
    assert_eq!(server.reply(more), Some(&Reply::Refused(Refused::Overloaded)));
    assert_eq!(
        [hit(""), set("k")].map(|data| server.replica.open_requests_for(&data)),
        [PendingRequests::MAX, 0]
    );
    let write = server.propose(set("k"));
    assert!(server.answer(write).is_some());
}

#[test]
fn tokens_decide_at_the_place_in_the_log_and_not_when_the_object_gets_there() {
    let (parts, pause) = pausable(&["hits"]);
    let mut server = Server::leading(parts);
    pause.set(true);
    let before = [server.propose(hit("one")), server.propose(hit("two"))];
    server.propose(Change::Require(true).encode());
    let after = server.propose_in("c", Sequence::Only, hit("three"));
    assert!(access::is_refusal(server.answer(after).unwrap()), "it needs no answer of the object");
    let again = server.propose_in("c", Sequence::Only, Caller::Member.call(&hit("three")));
    pause.set(false);
    server.happens(Event::Tick);
    let results = [before[0], before[1], again].map(|token| server.answer(token).unwrap());
    assert_eq!(results, [&b"one"[..], b"two", b"three"]);
    let read = server.query(address("hits").query(b""));
    assert!(access::is_refusal(server.answer(read).unwrap()));
}

#[test]
fn a_result_that_looks_like_a_refusal_does_not_depend_on_the_pace() {
    for level in [Level::TRANSACTIONS, Level::LATEST] {
        let (parts, pause) = pausable(&["bank"]);
        let mut server = Server::leading_at(level, parts);
        pause.set(true);
        for _ in 0..2 {
            server.propose_in("c", Sequence::Only, address("bank").command(access::REFUSED));
        }
        pause.set(false);
        server.happens(Event::Tick);
        assert_eq!(server.state(), server.in_strict_order(quick(&["bank"])).state());
    }
}

#[test]
fn the_leader_names_an_object_and_raises_its_version_once_all_members_support_that() {
    let mut server =
        Server::start(&MEMBERS, stored(&MEMBERS), with([object("hits", 3, |_| {})]), Level::LATEST);
    server.now = at(300);
    server.happens(Event::Tick);
    for pre_vote in [true, false] {
        server.happens(received(
            "n2",
            Message::VoteReply(VoteReply { term: Term(1), pre_vote, refusal: None }),
        ));
    }
    let reports = |server: &mut Server, peer: &str, level, version: Option<u32>| {
        let objects = version.map(|version| ("hits".to_string(), version)).into_iter().collect();
        server.happens(Event::Connected { peer: node(peer) });
        server.happens(Event::PeerLevel { peer: node(peer), level });
        server.happens(Event::PeerObjects { peer: node(peer), objects });
        for _ in 0..3 {
            let last = server.replica.consensus().log().last_index();
            server.replica.consensus.commit_index = last;
            server.happens(Event::Tick);
        }
        server.replica.objects().next().unwrap().version
    };
    assert_eq!(reports(&mut server, "n2", Level::LATEST, Some(3)), 0, "n3 is away");
    assert_eq!(reports(&mut server, "n3", Level::TRANSACTIONS, Some(3)), 0, "the level is too low");
    server.happens(Event::Disconnected { peer: node("n3"), process_died: true });
    assert_eq!(reports(&mut server, "n3", Level::LATEST, None), 0, "n3 lacks it");
    let early = server.propose(hit("one"));
    assert_eq!(reports(&mut server, "n3", Level::LATEST, Some(2)), 2);
    assert!(is_unknown(server.answer(early).unwrap()));
    assert_eq!(reports(&mut server, "n3", Level::LATEST, Some(4)), 3);
}

#[test]
fn a_server_stops_at_an_entry_that_it_does_not_support() {
    let mut founded = Server::leading(quick(&["bank"]));
    founded.propose(set("k"));
    let mut plain = Server::leading(with([object("hits", 2, |_| {})]));
    plain.propose(set("k"));
    let cases = [
        (&founded, quick(&[]), "belongs to the state machine bank, and this node runs the key-value store"),
        (&plain, quick(&["bank", "hits"]), "the log belongs to the key-value store"),
        (&plain, quick(&["users"]), "the cluster has the object hits, and this node does not"),
        (&plain, quick(&["hits"]), "the cluster runs version 2 of the state machine hits"),
    ];
    for (server, parts, expected) in cases {
        let other = server.in_strict_order(parts);
        assert!(other.replica.failed().unwrap().contains(expected), "{:?}", other.replica.failed());
    }
}

#[test]
fn an_object_that_the_log_does_not_name_changes_no_byte() {
    let mut server = Server::leading(quick(&[]));
    for _ in 0..70 {
        server.propose(set("k"));
    }
    server.snapshot();
    let single = server.follower(|stored| start(&["n1"], stored));
    for mut other in [single, server.in_strict_order(quick(&["hits"]))] {
        other.happens(Event::Tick);
        assert_eq!((other.state(), &other.written), (server.state(), &server.written));
    }
}

#[test]
fn a_cluster_with_a_default_object_has_no_store_below_its_level() {
    let mut server = Server::leading_at(Level::TRANSACTIONS, quick(&["bank"]));
    let refused = server.propose(set("k"));
    assert_matches!(server.reply(refused), Some(Reply::Refused(Refused::LevelTooLow(_))));
    assert!(!server.replica.has_store());
}

#[test]
fn the_store_of_such_a_cluster_is_in_no_snapshot_until_its_first_command() {
    let mut server = Server::leading(quick(&["bank"]));
    server.propose(address("bank").command(b"one"));
    server.snapshot();
    let count = 1_u64.to_le_bytes();
    assert_eq!(machine_pieces(&server.written), [&b"\xff\x01\0\0\0bank"[..], &count]);
    let (mut replica, result) = restored(quick(&["bank"]), &core::mem::take(&mut server.written));
    assert_eq!((result, replica.has_store()), (Ok(()), true));
    assert_eq!(replica.machine.digest(LogIndex(64)), crate::hash::of_words([1]), "only the object counts");

    let written = server.propose(set("k"));
    let reply = replica.machine.store.apply(&[crate::state_machine::Committed {
        index: server.replica.last_applied(),
        command: &set("k"),
    }]);
    assert_eq!(server.answer(written).unwrap(), reply[0], "the restored store knows the level");
    server.snapshot();
    let pieces = machine_pieces(&server.written);
    assert!(kv::raise_revision(&pieces[0], LogIndex(99)).is_some(), "the store comes first");
    let tagged = [b"\xfd\x01", &count[..]].concat();
    assert_eq!(pieces[pieces.len() - 2..], [&b"\xfd\x00\x03\x01\0\0\0bank"[..], &tagged]);
    let (mut replica, result) = restored(quick(&["bank"]), &server.written);
    assert_eq!(result, Ok(()));
    assert_eq!(replica.machine.digest(LogIndex(64)), server.replica.machine.digest(LogIndex(64)));
}

#[test]
fn a_snapshot_needs_all_its_objects_at_their_versions() {
    let objects = || with([object("hits", 2, |_| {}), object("users", 1, |_| {})]);
    let mut server = Server::leading(objects());
    server.propose(hit("one"));
    server.snapshot();
    let (replica, result) = restored(objects().with(object("later", 1, |_| {})), &server.written);
    assert_eq!(result, Ok(()));
    assert_eq!(replica.objects().map(|object| object.version).collect::<Vec<_>>(), [2, 0, 1]);
    assert_eq!(replica.machine.query(&address("hits").query(b"")), "2");
    let refusing = |name| object(name, 2, |tally| tally.refuses_snapshots = true);
    let cases = [
        (quick(&["users"]), "it has the object hits, and this node does not", false),
        (quick(&["hits", "users"]), "it was taken at version 2 of the state machine hits", false),
        (objects().with(object("bank", 1, |_| {})), "it is a snapshot of the key-value store", false),
        (quick(&["users"]).with(refusing("hits")), "as planned", false),
        (with([object("hits", 2, |_| {}), refusing("users")]), "as planned", true),
    ];
    for (parts, expected, is_torn) in cases {
        let (replica, result) = restored(parts, &server.written);
        assert!(result.as_ref().unwrap_err().contains(expected), "{result:?}");
        assert_eq!(replica.machine.is_torn(), is_torn);
    }
}

#[test]
fn one_object_without_snapshots_prevents_them() {
    let mut server = Server::leading(with([object("hits", 1, |tally| tally.takes_no_snapshots = true)]));
    let asked = server.snapshot();
    assert_eq!(server.reply(asked), Some(&Reply::Declined(TaskRefused::NoSnapshots)));
}

#[test]
fn sessions_evict_results_at_the_index_that_the_leader_chose() {
    let (parts, pause) = pausable(&["hits"]);
    let mut server = Server::leading(parts);
    server.replica.limit_answers(1000);
    let long = hit(&"x".repeat(300));
    pause.set(true);
    let first = server.propose_in("first", Sequence::Only, long.clone());
    for number in 0..20 {
        server.propose_in(&format!("c{number}"), Sequence::Only, set("k"));
    }
    let again = server.propose_in("first", Sequence::Only, long);
    let forgotten =
        |reply| matches!(reply, &Reply::Done(Outcome { result: CommandResult::SequenceReused, .. }));
    assert!(forgotten(server.reply(again).unwrap()));
    pause.set(false);
    server.happens(Event::Tick);
    assert_eq!(server.answer(first).unwrap().len(), 300);
    assert_eq!(server.replica.sessions.excess(), None);
    assert_eq!(server.state(), server.in_strict_order(quick(&["hits"])).state());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Below the latest level, only the default object is in use, and sessions evict responses on their own.
    #[test]
    fn hashes_and_snapshots_are_those_of_strict_order(
        level in prop_oneof![Just(Level::TRANSACTIONS), Just(Level::LATEST)],
        steps in proptest::collection::vec((0..9_u8, 0..4_u8, 1..6_u64, 0..200_usize), 0..140),
        mark in 0..140_usize,
    ) {
        let names = ["bank", "hits"];
        let (parts, pause) = pausable(&names);
        let mut server = Server::leading_at(level, parts);
        server.replica.limit_answers(600);
        for (at, (kind, client, number, length)) in steps.into_iter().enumerate() {
            if at == mark {
                server.snapshot();
            }
            let data = match kind % 3 {
                0 => set("k"),
                part => address(names[part as usize - 1]).command(&vec![7; length / 100 * 100]),
            };
            let answered_below = at as u64 / 16;
            let sequence = Sequence::Number { number: answered_below + number, answered_below };
            match kind {
                0..3 => _ = server.propose_in(&format!("only {client} {number}"), Sequence::Only, data),
                3..6 => _ = server.propose_in(&format!("{client}"), sequence, data),
                6 => _ = server.propose_in(&format!("{client}"), Sequence::Open, Bytes::new()),
                _ => pause.set(length > 50),
            }
        }
        pause.set(false);
        server.happens(Event::Tick);
        let start = |stored| Server::start(&["n1"], stored, quick(&names), level).replica;
        let mut strict = server.follower(start);
        strict.replica.limit_lead(0);
        strict.replica.limit_answers(600);
        strict.happens(Event::Tick);
        prop_assert_eq!(server.state(), strict.state());
        prop_assert_eq!(server.written, strict.written);
    }
}
