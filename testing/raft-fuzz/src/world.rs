//! Drives a replica with its disk, and checks it after every step.

mod checks;
mod initial_state;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raft_core::disk::{BackgroundOp, BackgroundSeq, DiskBatch};
use raft_core::entry::{ClientId, Command, Sequence, SessionStep};
use raft_core::kv;
use raft_core::message::Message;
use raft_core::replica::{Action, Call, CallReply, Consistency, Event, Replica, Task, Token};
use raft_core::types::{Incarnation, NodeId, Time};

use crate::log::Directory;
use crate::recorded_store::{ExecutedCommands, RecordedStore};
use checks::Checks;
pub use initial_state::InitialState;

/// How long clients and operators wait for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The members' names. The replica is number 0.
#[must_use]
pub fn member(number: u8) -> NodeId {
    NodeId::new(&format!("node_{}", number % 3)).expect("a valid name")
}

/// A server that is not a member.
#[must_use]
pub fn non_member() -> NodeId {
    NodeId::new("stranger").expect("a valid name")
}

/// An operator's task: a snapshot, or a transfer of leadership to any voter, to a certain member or to a
/// server that is not a member.
#[must_use]
pub(crate) fn task(what: Option<u8>) -> Task {
    match what.map(|what| (what % 5, what)) {
        None => Task::Transfer { to: None },
        Some((4, _)) => Task::Snapshot,
        Some((3, _)) => Task::Transfer { to: Some(non_member()) },
        Some((_, what)) => Task::Transfer { to: Some(member(what)) },
    }
}

/// The incarnation by which the replica knows a member.
#[must_use]
pub fn incarnation(number: u8) -> Incarnation {
    Incarnation(u64::from(number % 3) + 1)
}

/// A replica under test.
pub struct World {
    replica: Replica,
    disk: Directory,
    /// Batches that the disk has received but not executed.
    waiting: VecDeque<DiskBatch>,
    /// Background operations that the disk has received but not executed.
    background_io: VecDeque<(BackgroundSeq, BackgroundOp)>,
    now: Time,
    next_token: u64,
    checks: Checks,
    records: ExecutedCommands,
}

impl World {
    /// The replica under test.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Passes a peer's message to the replica.
    pub fn receive(&mut self, from: NodeId, incarnation: Incarnation, message: Message) {
        self.step(Event::Received { from, incarnation, message });
    }

    /// Calls an HTTP RPC. The replica may have to wait for the disk before it answers.
    pub fn call(&mut self, from: NodeId, call: Call) {
        let token = self.token();
        self.step(Event::Called { token, from, call });
    }

    /// Lets time pass, and tells the replica.
    pub fn wait(&mut self, milliseconds: u64) {
        self.now = self.now + Duration::from_millis(milliseconds);
        self.step(Event::Tick);
    }

    /// Lets time pass until the replica's next deadline.
    pub fn wait_for_deadline(&mut self) {
        // A failed replica has no deadline.
        let next = self.replica.deadline().min(self.now + Duration::from_secs(10));
        self.now = self.now.max(next);
        self.step(Event::Tick);
    }

    /// Opens a connection to a peer.
    pub fn connect(&mut self, peer: NodeId) {
        self.step(Event::Connected { peer });
    }

    /// Closes a connection to a peer.
    pub fn disconnect(&mut self, peer: NodeId, process_died: bool) {
        self.step(Event::Disconnected { peer, process_died });
    }

    /// A client sets a key, with an idempotency key if `session` is given.
    pub fn propose(&mut self, name: u8, session: Option<u8>) {
        let key = kv::Key::new(&format!("k{}", name % 4)).expect("a valid key");
        let value = kv::Value::Bytes(Bytes::copy_from_slice(&[name]));
        let data = kv::Command::Set { key, value }.encode();
        let session = session.map(|client| {
            let sequence = if client % 2 == 0 { Sequence::Only } else { Sequence::Open };
            let client = ClientId::new(format!("c{}", client % 4).as_bytes()).expect("a valid id");
            Box::new(SessionStep { client, sequence })
        });
        let token = self.token();
        let deadline = self.now + REQUEST_TIMEOUT;
        self.step(Event::Propose { token, deadline, command: Command { session, data } });
    }

    /// A client reads a key.
    pub fn query(&mut self, name: u8, stale: bool) {
        let key = kv::Key::new(&format!("k{}", name % 4)).expect("a valid key");
        let query = kv::Query::Get { key }.encode();
        let consistency = if stale { Consistency::Stale } else { Consistency::Linearizable };
        let token = self.token();
        let deadline = self.now + REQUEST_TIMEOUT;
        self.step(Event::Query { token, deadline, consistency, query });
    }

    /// An operator gives the replica a task.
    pub fn administer(&mut self, what: Option<u8>) {
        let token = self.token();
        let deadline = self.now + REQUEST_TIMEOUT;
        self.step(Event::Administer { token, deadline, task: task(what) });
    }

    /// Asks the node to stop.
    pub fn stop(&mut self) {
        let deadline = self.now + REQUEST_TIMEOUT;
        self.step(Event::Stop { deadline });
    }

    /// Lets the disk execute the next batch.
    pub fn persist(&mut self) {
        if let Some(batch) = self.waiting.pop_front() {
            batch.ops.iter().for_each(|op| op.carry_out(&mut self.disk));
            self.checks.disk_changed();
            self.step(Event::Persisted(batch.seq));
        }
    }

    /// Lets the disk execute all batches, including those that follow from its responses.
    pub fn settle(&mut self) {
        // Each response may cause another batch. The limit finds a replica that never stops writing.
        for _ in 0..1000 {
            if self.waiting.is_empty() {
                return;
            }
            self.persist();
        }
        panic!("the disk is never done");
    }

    /// Lets the disk fail.
    pub fn fail_disk(&mut self) {
        self.waiting.clear();
        self.step(Event::DiskFailed { reason: "as the fuzzer wants".to_owned() });
    }

    fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token)
    }

    fn step(&mut self, event: Event) {
        self.replica.step(self.now, event);
        // Applying entries may leave more to apply.
        for action in self.replica.drain() {
            match action {
                Action::Disk(batch) => self.waiting.push_back(batch),
                Action::Background { seq, op } => self.background_io.push_back((seq, op)),
                Action::Send { to, message } => self.checks.sent(&self.disk, &to, &message),
                Action::CallReply { reply, .. } => self.answered(&reply),
                Action::Answer { .. } | Action::Notice(_) | Action::Renewed { .. } | Action::Stopped => {}
            }
        }
        self.checks.after(&self.replica, &self.records.take());
        if let Some((seq, op)) = self.background_io.pop_front() {
            let outcome = op.carry_out(&mut self.disk);
            self.step(Event::BackgroundDone { seq, outcome });
        }
    }

    fn answered(&mut self, reply: &CallReply) {
        if let CallReply::Refused { reason } = reply {
            assert!(!reason.is_empty());
        }
        self.checks.answered(&self.disk, &self.replica, reply);
    }

    /// Finishes all writes, restarts the replica from its disk, and checks that no committed entry is
    /// missing.
    pub fn restart(mut self) {
        if self.replica.failed().is_some() {
            return;
        }
        self.settle();
        let before = (
            self.replica.consensus().hard_state().clone(),
            self.replica.consensus().admission().is_admitted(),
        );
        let records = ExecutedCommands::default();
        let mut again = initial_state::replica(&self.disk, RecordedStore::new(&records), self.now);
        assert_eq!(again.consensus().hard_state(), &before.0, "term and vote outlive a restart");
        assert_eq!(again.consensus().admission().is_admitted(), before.1, "admission outlives a restart");
        self.checks.kept_by(&again);
        again.step(self.now, Event::Tick);
        drop(again.drain());
    }
}
