//! Removing an object, and rejecting its commands.

use core::assert_matches;

use super::server::PauseSwitch;
use super::*;

#[test]
fn servers_agree_after_a_removal_however_far_the_object_was() {
    for (lead, writes) in [(MAX_LEAD_BYTES, 0), (MAX_LEAD_BYTES, 1100), (2000, 70)] {
        let (parts, pause) = pausable(&["hits", "users"]);
        let mut server = Server::leading(parts);
        server.replica.limit_lead(lead);
        pause.set(true);
        let pending = server.propose_in("c", Sequence::Only, hit("one"));
        let (read, snapshot) = (server.query(address("hits").query(b"")), server.snapshot());
        let writes: Vec<Token> = (0..writes).map(|_| server.propose(set("k"))).collect();
        assert_eq!(server.replica.is_held_back(), lead == 2000);

        let removal = server.propose(address("hits").removal());
        let retry = server.propose_in("c", Sequence::Only, hit("one"));
        server.propose(address("hits").version(1));
        let later = server.propose(hit("two"));
        assert_eq!(server.answer(removal), Some(&b""[..]));
        assert!([pending, read, retry, later].iter().all(|token| is_unknown(server.answer(*token).unwrap())));
        assert!(writes.iter().all(|token| server.answer(*token).is_some()));
        assert_matches!(server.reply(snapshot), Some(Reply::Administered(_)));
        assert_eq!(server.state(), server.in_strict_order(quick(&["hits", "users"])).state());
    }
}

#[test]
fn a_snapshot_after_a_removal_is_restored_with_and_without_the_code() {
    for names in [&["hits"][..], &["hits", "bank"], &["hits", "users"]] {
        let mut server = Server::leading(quick(names));
        let mut behind = server.in_strict_order(quick(names)).replica;
        assert_eq!(address("hits").removal(), &b"\xff\x11hits"[..]);
        server.propose(address("hits").removal());
        assert!(server.replica.begin_local_snapshot() && !server.replica.begin_local_snapshot());
        server.happens(Event::Tick);
        assert!(machine_pieces(&server.written).contains(&Bytes::from_static(b"\xfd\x10hits")));
        behind.restore_whole(server.written.clone().into()).unwrap();
        let (without, result) = restored(quick(&names[1..]), &server.written);
        result.unwrap();
        for replica in [behind, without] {
            assert_eq!(replica.objects().count(), names.len() - 1);
            assert!(replica.machine.run_independently(), "sessions must evict alike on all servers");
        }
    }
}

#[test]
fn only_a_shared_object_in_use_is_removed_and_only_at_level_6() {
    let mut server = Server::leading(quick(&["bank", "hits"]));
    let tokens = ["bank", "other", "hits", "hits"].map(|name| server.propose(address(name).removal()));
    assert_eq!(tokens.map(|token| is_unknown(server.answer(token).unwrap())), [true, true, false, false]);
    let mut held = Server::leading_at(Level::UNIQUE_IDS, quick(&["hits"]));
    let token = held.propose(address("hits").removal());
    assert_matches!(held.reply(token), Some(Reply::Refused(Refused::LevelTooLow(_))));
}

fn with_records(pause: &PauseSwitch) -> CompositeMachine {
    with([]).with_outcome_records(object("hits", 1, |object| object.pause = pause.clone()))
}

#[test]
fn a_command_that_times_out_is_rejected_and_its_batch_is_prepared_again() {
    for (hung, returns_at_once) in (0..3).flat_map(|hung| [(hung, false), (hung, true)]) {
        let pause = PauseSwitch::default();
        let mut server = Server::leading(with_records(&pause));
        pause.set(true);
        let first = server.replica.handed_out().next();
        let tokens = [(); 3].map(|()| {
            let command = Command { session: None, data: hit("c") };
            server.request(|token, deadline| Event::Propose { token, deadline, command })
        });
        server.happens(Event::Tick);
        assert!(server.replica.time_out_command("hits", LogIndex(first.0 + hung), b"timeout"));
        for is_hung in [!returns_at_once, false] {
            pause.set(is_hung);
            server.happens(Event::Tick);
        }
        let rejected = tokens.map(|token| server.answer(token).unwrap() == b"timeout");
        assert_eq!(rejected, [0, 1, 2].map(|at| at == hung));
        let requests = server.query(address("hits").query(b""));
        assert_eq!(server.answer(requests).unwrap(), b"7", "3 are abandoned, 2 prepared and 2 committed");
        assert_eq!(server.state(), server.in_strict_order(with_records(&pause)).state());
    }
}

#[test]
fn a_rejection_after_the_record_has_no_effect() {
    let pause = PauseSwitch::default();
    let mut server = Server::leading(with_records(&pause));
    let index = server.replica.handed_out().next();
    server.propose(hit("one"));
    server.replica.time_out_command("hits", index, b"timeout");
    server.happens(Event::Tick);
    let start = |stored| Server::start(&["n1"], stored, with_records(&pause), Level::LATEST).replica;
    let mut follower = server.follower(start);
    follower.happens(Event::Tick);
    assert_eq!(follower.state(), server.state());
}

#[test]
fn a_read_waits_only_for_commands_that_have_an_outcome() {
    let pause = PauseSwitch::default();
    let mut server = Server::leading(with_records(&pause));
    server.propose(hit("decided"));
    pause.set(true);
    let undecided = server.propose(hit("undecided"));
    let read = server.query(address("hits").query(b""));
    assert_eq!(server.answer(read), Some(&b"2"[..]), "the first command is prepared and committed");
    assert_eq!(server.reply(undecided), None);

    let start = |stored| Server::start(&["n1"], stored, with_records(&pause), Level::LATEST).replica;
    let mut restarted = server.follower(start);
    restarted.happens(Event::Tick);
    let has_replayed = |it: &Server| it.replica.has_object_replayed("hits", it.replica.handed_out());
    assert!(!has_replayed(&restarted), "the first command has an outcome, and is not applied");
    pause.set(false);
    restarted.happens(Event::Tick);
    assert!(has_replayed(&restarted));
}

#[test]
fn a_leader_gives_up_on_a_slow_batch_only_after_a_timeout_or_an_election() {
    let pause = PauseSwitch::default();
    let mut server = Server::leading(with_records(&pause));
    pause.set(true);
    let index = server.replica.handed_out().next();
    server.propose(hit("slow"));
    let discarded = |it: &Server, term| it.replica.machine.object_queues[0].discarded_batch(Term(term));
    assert_eq!([discarded(&server, 1), discarded(&server, 2)], [None, Some(index)]);
    assert!(server.replica.time_out_command("hits", index, b"timeout"));
    assert_eq!(discarded(&server, 1), Some(index));
}
