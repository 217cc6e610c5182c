//! Three nodes of raft-rs, the library of TiKV. Its own storage in memory keeps their logs. So nothing is
//! encoded, and there are no checksums.

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};

use crate::Cluster;

/// How commands are passed to the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProposalMode {
    /// One call for each, as the library's examples do it.
    Single,
    /// One message with all that have arrived.
    Together,
}

/// Three nodes, with the messages that wait for each.
pub struct RaftRs {
    nodes: Vec<RawNode<MemStorage>>,
    messages: [Vec<Message>; 3],
    proposals: ProposalMode,
    /// The commands that the leader has applied.
    applied: usize,
}

impl RaftRs {
    /// A cluster led by its first node.
    #[must_use]
    pub fn new(proposals: ProposalMode) -> RaftRs {
        let node = |id: u64| {
            let storage = MemStorage::new_with_conf_state(ConfState::from((vec![1, 2, 3], vec![])));
            let config = Config {
                election_tick: 10,
                heartbeat_tick: 3,
                max_size_per_msg: 1 << 20,
                max_inflight_msgs: 256,
                ..Config::new(id)
            };
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            RawNode::new(&config, storage, &logger).expect("a valid configuration")
        };
        let nodes = (1..=3).map(node).collect();
        let mut cluster = RaftRs { nodes, messages: Default::default(), proposals, applied: 0 };
        cluster.nodes[0].campaign().expect("it may stand");
        cluster.turns();
        assert_eq!(cluster.nodes[0].raft.state, StateRole::Leader);
        cluster
    }

    /// Lets each node in turn handle everything that has arrived, until nothing is left.
    fn turns(&mut self) {
        loop {
            let mut is_idle = true;
            for at in 0..3 {
                for message in std::mem::take(&mut self.messages[at]) {
                    self.nodes[at].step(message).expect("a message of the cluster");
                }
                if self.nodes[at].has_ready() {
                    self.ready(at);
                    is_idle = false;
                }
            }
            if is_idle && self.messages.iter().all(Vec::is_empty) {
                return;
            }
        }
    }

    /// Stores, sends and applies what a node has to, in the order that the library's documentation gives.
    fn ready(&mut self, at: usize) {
        let mut ready = self.nodes[at].ready();
        self.send(ready.take_messages());
        self.apply(at, ready.take_committed_entries());
        let store = self.nodes[at].raft.raft_log.store.clone();
        if !ready.entries().is_empty() {
            store.wl().append(ready.entries()).expect("entries that follow");
        }
        if let Some(state) = ready.hs() {
            store.wl().set_hardstate(state.clone());
        }
        self.send(ready.take_persisted_messages());
        let mut rest = self.nodes[at].advance(ready);
        if let Some(commit) = rest.commit_index() {
            store.wl().mut_hard_state().set_commit(commit);
        }
        self.send(rest.take_messages());
        self.apply(at, rest.take_committed_entries());
        self.nodes[at].advance_apply();
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            self.messages[message.to as usize - 1].push(message);
        }
    }

    fn apply(&mut self, at: usize, entries: Vec<Entry>) {
        if at == 0 {
            self.applied += entries.iter().filter(|entry| !entry.data.is_empty()).count();
        }
    }

    fn propose(&mut self, commands: &[Bytes]) {
        if self.proposals == ProposalMode::Single {
            for data in commands {
                self.nodes[0].propose(Vec::new(), data.to_vec()).expect("it leads");
            }
            return;
        }
        let entry = |data: &Bytes| Entry { data: data.clone(), ..Entry::default() };
        let mut message = Message { from: 1, ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(commands.iter().map(entry).collect::<Vec<Entry>>().into());
        self.nodes[0].raft.step(message).expect("it leads");
    }
}

impl Cluster for RaftRs {
    fn commit(&mut self, commands: &[Bytes], batch: usize) {
        for batch in commands.chunks(batch) {
            let expected = self.applied + batch.len();
            self.propose(batch);
            self.turns();
            assert_eq!(self.applied, expected, "each command is applied");
        }
    }
}
