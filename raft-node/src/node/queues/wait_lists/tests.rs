use raft_core::kv::job_keys::job_key;
use raft_core::kv::{
    Claim, Delay, ExtendedTransaction, Keys, NewJob, Operation, QueueRequest, Request, Transaction, Value,
};
use raft_core::state_machine::{Committed, StateMachine as _};
use raft_core::types::Level;

use super::super::wait_list::CLAIM_TIMEOUT;
use super::*;
use crate::node::access::Caller;

const QUEUE: Bytes = Bytes::from_static(b"mail");

/// A store, and the consumers that wait for one of its queues.
struct Fixture {
    store: Store,
    last: u64,
    lists: WaitLists,
    tickets: Vec<Ticket>,
}

impl Fixture {
    fn new(waiters: usize) -> Fixture {
        let lists = WaitLists::default();
        let waiter = || Subscription::new(Keys::all(), false, LogIndex::ZERO, Caller::Member, None);
        let tickets = (0..waiters).map(|_| lists.add(&QUEUE, false, waiter())).collect();
        let mut store = Store::new();
        store.level_raised(Level::LATEST);
        lists.recount(&QUEUE, &store, Time::ZERO);
        Fixture { store, last: 0, lists, tickets }
    }

    fn apply(&mut self, then: Vec<Operation>, queue: QueueRequest) {
        let transaction = Transaction::new(Vec::new(), then, Vec::new());
        let queue = Some(QueueRequest { name: QUEUE, ..queue });
        let request = Request::Extended(Box::new(ExtendedTransaction { transaction, grant: None, queue }));
        self.last += 1;
        self.store.apply(&[Committed { index: LogIndex(self.last), command: &request.encode() }]);
    }

    fn put(&mut self, delay: Option<Delay>) {
        let job = NewJob { value: Some(Value::Bytes(Bytes::new())), priority: 0, delay };
        self.apply(Vec::new(), QueueRequest { put: vec![job], ..QueueRequest::default() });
    }

    fn claim(&mut self, ttl_ms: Option<u64>) {
        let claim = Some(Claim { limit: 1, ttl_ms, max_attempts: None });
        self.apply(Vec::new(), QueueRequest { claim, ..QueueRequest::default() });
    }

    /// Ends an iteration of the event loop, and counts all waiters that were woken so far.
    fn woken_at(&self, now: Time) -> usize {
        self.lists.follow(&self.store, now);
        self.tickets.iter().filter_map(|ticket| self.lists.woken_with(&QUEUE, *ticket)).count()
    }
}

#[test]
fn a_job_that_replaces_a_taken_one_within_an_iteration_wakes_a_waiter() {
    for ttl_ms in [Some(1000), None] {
        let mut fixture = Fixture::new(5);
        fixture.put(None);
        assert_eq!(fixture.woken_at(Time::ZERO), 1);
        fixture.claim(ttl_ms);
        fixture.put(None);
        assert_eq!(fixture.woken_at(Time::ZERO), 2);
    }
}

#[test]
fn neither_an_acknowledgement_nor_a_delay_is_the_expected_claim() {
    let mut fixture = Fixture::new(5);
    fixture.put(None);
    let id = fixture.store.waiting_jobs(&QUEUE, b"").next().unwrap().to_vec();
    fixture.claim(Some(1000));
    fixture.put(None);
    assert_eq!(fixture.woken_at(Time::ZERO), 1);
    let delete =
        |folder| Operation::Delete { keys: Keys::One(job_key(&QUEUE, folder, &id)), previous: false };
    fixture.apply(vec![delete(ITEMS), delete(CLAIMS)], QueueRequest::default());
    fixture.put(Some(Delay { ttl_ms: 1000, due_unix_ms: 1 }));
    assert_eq!(fixture.woken_at(Time::ZERO), 1);
    assert_eq!(fixture.woken_at(Time::ZERO + CLAIM_TIMEOUT), 3);
}

#[test]
fn nothing_remains_of_a_queue_without_waiters() {
    let mut fixture = Fixture::new(1);
    fixture.put(None);
    assert_eq!(fixture.woken_at(Time::ZERO), 1);
    fixture.lists.remove(&QUEUE, fixture.tickets[0], true);
    assert_eq!(fixture.lists.follow(&fixture.store, Time::ZERO + CLAIM_TIMEOUT), None);
    assert!(fixture.lists.table.lock().lists.is_empty());
}
