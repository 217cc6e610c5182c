//! A turn does a bounded amount of work on commands and reads.

use alloc::format;
use core::assert_matches;

use bytes::Bytes;

use super::*;
use crate::kv::{Keys, Listing, ListingContent, ListingResult, Operation, Query, QueryAnswer, Transaction};
use crate::state_machine::TURN_WORK;

const KEYS: u64 = 10_000;

fn work(replica: &Replica) -> u64 {
    replica.machine.store.work_status().done
}

fn transact(token: u64, then: Vec<Operation>) -> Event {
    let data = kv::Command::Transact(Transaction::new(vec![], then, vec![])).encode();
    Event::Propose { token: Token(token), deadline: at(9000), command: Command { session: None, data } }
}

fn list(token: u64, consistency: Consistency, show: ListingContent) -> Event {
    let listing = Listing { keys: Keys::all(), descending: false, limit: 5000, show };
    let query = Query::Range { listing, revision: None }.encode();
    Event::Query { token: Token(token), deadline: at(9000), consistency, query }
}

/// Runs turns as long as the next one is due at once, and returns their actions.
fn run_turns(replica: &mut Replica) -> Actions {
    let mut actions = Vec::new();
    while replica.deadline() <= at(301) {
        let before = work(replica);
        replica.step(at(301), Event::Tick);
        actions.extend(replica.drain());
        assert!(work(replica) - before < 2 * TURN_WORK);
    }
    actions
}

fn filled() -> Replica {
    let mut replica = leading_alone();
    replica.machine.level_raised(replica.handed_out, Level::LATEST);
    let set = |n| {
        let value = Some(kv::Value::Bytes(Bytes::new()));
        Operation::Set(kv::Set {
            key: format!("{n}").into(),
            value,
            lease: kv::Attach::Nothing,
            previous: false,
        })
    };
    replica.consensus.level_applied(Level::LATEST);
    let first = happens(&mut replica, at(301), transact(0, (0..KEYS).map(set).collect()));
    assert!(reported(&first, 0).is_none() && reported(&run_turns(&mut replica), 0).is_some());
    replica
}

#[test]
fn a_long_delete_takes_several_iterations_and_no_read_sees_a_part_of_it() {
    let mut replica = filled();
    happens(
        &mut replica,
        at(301),
        transact(1, vec![Operation::Delete { keys: Keys::all(), previous: false }]),
    );
    assert!((1..KEYS).contains(&replica.machine::<Store>().unwrap().keys()));
    assert!(replica.can_apply() && !replica.has_checkpoint());
    replica.step(at(301), list(2, Consistency::Stale, ListingContent::Count));
    replica.step(at(301), list(3, Consistency::Linearizable, ListingContent::Count));
    let actions = run_turns(&mut replica);
    assert_matches!(reported(&actions, 1), Some(Reply::Done(_)));
    for token in [2, 3] {
        let Some(Reply::Found(result)) = reported(&actions, token) else { panic!("no answer to {token}") };
        let QueryAnswer::Listed(ListingResult::Page { page, .. }) = QueryAnswer::decode(&result) else {
            panic!()
        };
        assert_eq!(page.count, 0);
    }
    assert!(replica.has_checkpoint());
}

#[test]
fn many_large_reads_take_several_iterations() {
    let mut replica = filled();
    for consistency in [Consistency::Stale, Consistency::Linearizable] {
        let before = work(&replica);
        (1..=12).for_each(|token| replica.step(at(301), list(token, consistency, ListingContent::Keys)));
        let mut actions = replica.drain();
        assert!(work(&replica) - before < 2 * TURN_WORK && replica.has_deferred_reads());
        actions.extend(run_turns(&mut replica));
        assert!((1..=12).all(|token| matches!(reported(&actions, token), Some(Reply::Found(_)))));
    }
}
