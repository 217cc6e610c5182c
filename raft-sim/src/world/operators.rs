//! The operators of the cluster. They send requests to a server, and trust its responses.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::consensus::Change;
use raft_core::replica::{Event, Refused, Reply, Task, TaskResult, Token};
use raft_core::types::LogIndex;

use super::World;
use crate::fault::Fault;

/// The first token of operators. Clients' tokens begin at zero.
const FIRST_TOKEN: u64 = 1 << 62;

/// The operators' requests.
#[derive(Debug, Default)]
pub(crate) struct Operators {
    asked: u64,
    /// Whether any of the requests was a membership change.
    has_changed_members: bool,
    open: BTreeMap<Token, PendingRequest>,
    /// The requests whose responses left open whether they will still be executed.
    in_doubt: Vec<Task>,
}

/// A request without a response.
#[derive(Debug)]
struct PendingRequest {
    /// The server and the process that received the request.
    of: (usize, u64),
    task: Task,
    /// The last committed index at the time of the request. No later entry can have been acknowledged before
    /// it.
    committed: LogIndex,
}

impl Operators {
    /// Whether a token belongs to an operator.
    pub(super) fn own(token: Token) -> bool {
        token.0 >= FIRST_TOKEN
    }

    /// Whether a request may still be executed.
    pub(super) fn is_in_doubt(&self) -> bool {
        !self.in_doubt.is_empty() || !self.open.is_empty()
    }

    /// Whether an operator has ever requested a membership change.
    pub(super) fn has_changed_members(&self) -> bool {
        self.has_changed_members
    }

    /// The membership changes that may still begin or be in progress.
    pub(super) fn changes(&self) -> impl Iterator<Item = &Change> {
        let tasks = self.open.values().map(|asked| &asked.task).chain(&self.in_doubt);
        tasks.filter_map(|task| match task {
            Task::Change(change) => Some(change),
            _ => None,
        })
    }
}

impl World {
    /// Lets an operator request a leadership transfer, sometimes to a certain server.
    pub(super) fn request_transfer(&mut self, at: usize) {
        let servers = self.nodes.len();
        let rng = self.faults.dice(Fault::Transfer);
        let names = rng.one_in(2);
        let to = rng.index(servers);
        let timeout = rng.between(100, 2000);
        // As `Node::transfer` does, refuse what would let the server lead alone.
        let is_unconfirmed =
            self.consensus(at).is_some_and(|it| it.is_waiting_for_its_cluster() || !it.knows_configuration());
        if names && to == at && self.nodes[at].peer_list.is_none() && is_unconfirmed {
            return;
        }
        let to = names.then(|| self.nodes[to].id.clone());
        self.order(at, Task::Transfer { to }, timeout);
    }

    /// Lets an operator request a snapshot.
    pub(super) fn request_snapshot(&mut self, at: usize) {
        let timeout = self.faults.dice(Fault::TakeSnapshot).between(100, 5000);
        self.order(at, Task::Snapshot, timeout);
    }

    /// Sends an operator's request to a server. `timeout` is the time limit in milliseconds.
    pub(super) fn order(&mut self, at: usize, task: Task, timeout: u64) {
        let node = &self.nodes[at];
        if !node.is_up() {
            return;
        }
        let deadline = node.clock.read(self.now) + Duration::from_millis(timeout);
        let token = Token(FIRST_TOKEN + self.operators.asked);
        self.operators.asked += 1;
        self.operators.has_changed_members |= matches!(task, Task::Change(_));
        let committed = LogIndex(self.checks.committed().len() as u64);
        self.log_story(|| format!("operator asks n{} to {task}", at + 1));
        let of = (at, self.nodes[at].generation);
        self.operators.open.insert(token, PendingRequest { of, task: task.clone(), committed });
        self.enqueue_event(at, Event::Administer { token, deadline, task });
    }

    /// Whether a running process has an operator's request pending. It may still execute it.
    pub(super) fn has_pending_operator_request(&self) -> bool {
        let lives = |PendingRequest { of: (at, generation), .. }: &PendingRequest| {
            self.nodes[*at].is_up() && self.nodes[*at].generation == *generation
        };
        self.operators.open.values().any(lives)
    }

    /// Receives a server's response to an operator, and checks it.
    pub(super) fn on_operator_reply(&mut self, at: usize, token: Token, reply: &Reply) {
        let PendingRequest { task, committed, .. } =
            self.operators.open.remove(&token).expect("it is pending");
        self.log_story(|| format!("operator hears of {}: {reply:?}", token.0 - FIRST_TOKEN));
        if *reply == Reply::Refused(Refused::Unknown) {
            self.operators.in_doubt.push(task);
        }
        if let Reply::Administered(TaskResult::Changed { index }) = reply {
            self.counts.changes += 1;
            let is_committed = self.checks.committed_at(*index).is_some();
            assert!(is_committed, "Answers: the change at {index} is said to be done and is not committed");
        }
        if let Reply::Administered(TaskResult::SnapshotTaken { index, .. }) = reply {
            let is_whole = self.checks.is_snapshot_anywhere(*index);
            assert!(is_whole, "Answers: a snapshot of {index} is said to be taken, and nobody had it whole");
            assert!(
                *index > committed,
                "Answers: the snapshot of {index} lacks what was acknowledged before"
            );
        }
        if let Reply::Administered(TaskResult::Transferred { leader, term }) = reply
            && !self.may_be_wrong(at)
        {
            let leads = self.nodes.iter().position(|node| node.id == *leader);
            let elected = self.checks.leader_of(*term);
            assert!(elected.is_some() && elected == leads, "Answers: {leader} did not win term {term}");
        }
    }
}
