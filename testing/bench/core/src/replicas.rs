//! Three of this project's replicas.

use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::{Configuration, Timing};
use raft_core::entry::Command;
use raft_core::kv::Store;
use raft_core::log::{Identity, LogOptions, create};
use raft_core::replica::{
    Action, Event, Options, RecoveredState, Replica, Reply, Role, SnapshotEvery, Token,
};
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{Incarnation, Level, NodeId, Time};

use crate::Cluster;

/// How much time passes between two turns.
const TURN_INTERVAL: Duration = Duration::from_micros(10);

/// Three replicas. Each gets its events at once, and returns the actions in its next turn.
pub struct ReplicaCluster {
    ids: [NodeId; 3],
    replicas: Vec<Replica>,
    /// Whether a replica has got events since its last turn.
    has_news: [bool; 3],
    /// When each replica needs a tick, as of its last turn.
    deadlines: [Time; 3],
    /// Empty between turns, which use its memory again.
    actions: Vec<Action>,
    now: Time,
    leader: usize,
    answered: usize,
    next_token: u64,
}

/// A state machine that does nothing.
struct NoopMachine;

impl StateMachine for NoopMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        batch.iter().map(|_| Bytes::new()).collect()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }
}

impl ReplicaCluster {
    /// A cluster whose state machine does nothing.
    #[must_use]
    pub fn idle() -> ReplicaCluster {
        ReplicaCluster::new(|| Box::new(NoopMachine))
    }

    /// A cluster of key-value stores.
    #[must_use]
    pub fn with_store() -> ReplicaCluster {
        ReplicaCluster::new(|| Box::new(Store::new()))
    }

    fn new(machine: impl Fn() -> Box<dyn StateMachine>) -> ReplicaCluster {
        let ids = ["n1", "n2", "n3"].map(|name| NodeId::new(name).expect("a short name"));
        let replica = |at: usize| {
            let identity = Identity::new(ids[at].clone(), incarnation(at));
            let (writer, _) = create(&identity, LogOptions::default());
            let options = Options {
                configuration: Configuration::new(ids.clone()),
                timing: Timing::default(),
                seed: at as u64,
                snapshot_every: SnapshotEvery { bytes: u64::MAX, entries: u64::MAX },
                level: Level::LATEST,
                now: Time::ZERO,
            };
            Replica::new(RecoveredState::fresh(identity, writer), machine(), options)
        };
        let replicas = (0..3).map(replica).collect();
        let mut cluster = ReplicaCluster {
            ids,
            replicas,
            has_news: [false; 3],
            deadlines: [Time::ZERO; 3],
            actions: Vec::new(),
            now: Time::ZERO,
            leader: 0,
            answered: 0,
            next_token: 0,
        };
        cluster.connect();
        cluster.elect();
        cluster
    }

    fn connect(&mut self) {
        for at in 0..3 {
            for other in (0..3).filter(|other| *other != at) {
                let peer = self.ids[other].clone();
                self.step(at, Event::Connected { peer: peer.clone() });
                self.step(at, Event::PeerLevel { peer, level: Level::LATEST });
            }
        }
    }

    fn step(&mut self, at: usize, event: Event) {
        self.replicas[at].step(self.now, event);
        self.has_news[at] = true;
    }

    /// Lets time pass until the cluster has a leader and runs at the latest cluster version.
    fn elect(&mut self) {
        let is_ready = |replica: &Replica| {
            let consensus = replica.consensus();
            consensus.role() == Role::Leader && consensus.level() == Level::LATEST
        };
        while !self.replicas.iter().any(is_ready) {
            self.now = self.now + Duration::from_millis(1);
            self.turns();
        }
        self.leader = self.replicas.iter().position(is_ready).expect("there is one");
    }

    /// Gives the replicas their turns, until none has anything to do.
    fn turns(&mut self) {
        loop {
            let mut is_idle = true;
            for at in 0..3 {
                is_idle &= !self.turn(at);
            }
            if is_idle {
                return;
            }
        }
    }

    /// Returns whether the replica had something to do.
    fn turn(&mut self, at: usize) -> bool {
        if self.deadlines[at] <= self.now {
            self.step(at, Event::Tick);
        }
        if !std::mem::take(&mut self.has_news[at]) {
            return false;
        }
        self.now = self.now + TURN_INTERVAL;
        let mut actions = std::mem::take(&mut self.actions);
        self.replicas[at].drain_into(&mut actions);
        self.deadlines[at] = self.replicas[at].deadline();
        for action in actions.drain(..) {
            self.act(at, action);
        }
        self.actions = actions;
        true
    }

    fn act(&mut self, at: usize, action: Action) {
        match action {
            Action::Send { to, message } => {
                let to = self.ids.iter().position(|id| *id == to).expect("one of the three");
                let from = self.ids[at].clone();
                self.step(to, Event::Received { from, incarnation: incarnation(at), message });
            }
            Action::Disk(batch) if batch.sync => self.step(at, Event::Persisted(batch.seq)),
            Action::Answer { reply, .. } => {
                assert!(matches!(reply, Reply::Done(_)), "a command was refused: {reply:?}");
                self.answered += 1;
            }
            _ => {}
        }
    }
}

fn incarnation(at: usize) -> Incarnation {
    Incarnation(at as u64 + 1)
}

impl Cluster for ReplicaCluster {
    fn commit(&mut self, commands: &[Bytes], batch: usize) {
        for batch in commands.chunks(batch) {
            let deadline = self.now + Duration::from_secs(10);
            for data in batch {
                let token = Token(self.next_token);
                self.next_token += 1;
                let command = Command { session: None, data: data.clone() };
                self.step(self.leader, Event::Propose { token, deadline, command });
            }
            let expected = self.answered + batch.len();
            self.turns();
            assert_eq!(self.answered, expected, "each command is answered");
        }
    }
}
