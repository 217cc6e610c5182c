//! The operators of the cluster. They send requests to a server, and trust its answers.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::consensus::Change;
use raft_core::replica::{Administered, Event, Refused, Reply, Task, Token};
use raft_core::types::LogIndex;

use super::World;
use crate::fault::Fault;

/// The first token of operators. Clients' tokens begin at zero.
const FIRST: u64 = 1 << 62;

/// The operators' requests.
#[derive(Debug, Default)]
pub(crate) struct Operators {
    asked: u64,
    /// Whether any of the requests was a membership change.
    has_changed_members: bool,
    open: BTreeMap<Token, Asked>,
    /// The requests whose answers left open whether they will still be carried out.
    in_doubt: Vec<Task>,
}

/// A request without an answer.
#[derive(Debug)]
struct Asked {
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
        token.0 >= FIRST
    }

    /// Whether a request may still be carried out.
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
    pub(super) fn order_transfer(&mut self, at: usize) {
        let servers = self.nodes.len();
        let dice = self.faults.dice(Fault::Transfer);
        let names = dice.one_in(2);
        let to = dice.index(servers);
        let patience = dice.between(100, 2000);
        // As `Node::transfer` does, refuse what would let the server lead alone.
        let is_unconfirmed = self.nodes[at].replica.as_ref().is_some_and(|replica| {
            replica.consensus().is_waiting_for_its_cluster() || !replica.consensus().knows_configuration()
        });
        if names && to == at && self.nodes[at].joins && is_unconfirmed {
            return;
        }
        let to = names.then(|| self.nodes[to].id.clone());
        self.order(at, Task::Transfer { to }, patience);
    }

    /// Lets an operator request a snapshot.
    pub(super) fn order_snapshot(&mut self, at: usize) {
        let patience = self.faults.dice(Fault::TakeSnapshot).between(100, 5000);
        self.order(at, Task::Snapshot, patience);
    }

    /// Sends an operator's request to a server. `patience` is the time limit in milliseconds.
    pub(super) fn order(&mut self, at: usize, task: Task, patience: u64) {
        let node = &self.nodes[at];
        if !node.is_up() {
            return;
        }
        let deadline = node.clock.read(self.now) + Duration::from_millis(patience);
        let token = Token(FIRST + self.operators.asked);
        self.operators.asked += 1;
        self.operators.has_changed_members |= matches!(task, Task::Change(_));
        let committed = LogIndex(self.checks.committed().len() as u64);
        self.now_tell(|| format!("operator asks n{} to {task}", at + 1));
        let of = (at, self.nodes[at].life);
        self.operators.open.insert(token, Asked { of, task: task.clone(), committed });
        self.comes_in(at, Event::Administer { token, deadline, task });
    }

    /// Whether a running process still owes an operator an answer. It may yet carry out the request.
    pub(super) fn owes_operators(&self) -> bool {
        let lives =
            |Asked { of: (at, life), .. }: &Asked| self.nodes[*at].is_up() && self.nodes[*at].life == *life;
        self.operators.open.values().any(lives)
    }

    /// Receives a server's answer to an operator, and checks it.
    pub(super) fn operator_hears(&mut self, at: usize, token: Token, reply: &Reply) {
        let asked = self.operators.open.remove(&token);
        let asked = asked.filter(|asked| asked.of == (at, self.nodes[at].life));
        let Some(Asked { task, committed, .. }) = asked else {
            panic!("Answers: {} answers an operator who asked nothing", self.nodes[at].id)
        };
        self.now_tell(|| format!("operator hears of {}: {reply:?}", token.0 - FIRST));
        if *reply == Reply::Refused(Refused::Unknown) {
            self.operators.in_doubt.push(task);
        }
        if let Reply::Administered(Administered::Changed { index }) = reply {
            self.counts.changes += 1;
            let is_committed = self.checks.committed_at(*index).is_some();
            assert!(is_committed, "Answers: the change at {index} is said to be done and is not committed");
        }
        if let Reply::Administered(Administered::SnapshotTaken { index, .. }) = reply {
            let is_whole = self.checks.is_snapshot_anywhere(*index);
            assert!(is_whole, "Answers: a snapshot of {index} is said to be taken, and nobody had it whole");
            assert!(
                *index > committed,
                "Answers: the snapshot of {index} lacks what was acknowledged before"
            );
        }
        if let Reply::Administered(Administered::Transferred { leader, term }) = reply
            && !self.may_be_wrong(at)
        {
            let leads = self.nodes.iter().position(|node| node.id == *leader);
            let elected = self.checks.leader_of(*term);
            assert!(elected.is_some() && elected == leads, "Answers: {leader} did not win term {term}");
        }
    }
}
