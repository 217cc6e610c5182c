//! A whole cluster in the test's process: the real replicas, with simulated disks, network and clock.
//! Everything happens only when the test says so.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::consensus::{Configuration, Timing};
use raft_core::disk::DiskFault;
use raft_core::log::{Identity, Record, create};
use raft_core::message::Message;
use raft_core::parts::{Address, CompositeMachine, Object};
use raft_core::replica::{
    Action, CallReply, Event, Notice, Observation, Options, RecoveredState, Replica, Reply, Role,
    SnapshotEvery, Token,
};
use raft_core::types::{ClusterId, Incarnation, Level, NodeId, Time};

use super::disk::{Disk, LOG, UnsyncedWrites};
use super::invariants::Invariants;
use super::machine::{Memory, RecordedStore};
use super::network::{Network, Packet};
use super::rng::SeededRng;

/// One server. Its disk survives its replica.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The members that the server was started with; empty if it waits to be added.
    pub(crate) members: Vec<NodeId>,
    /// The address that the server gives to others; empty if it gives none.
    pub(crate) address: String,
    pub(crate) disk: Disk,
    /// How long the server waits before it bootstraps a cluster alone.
    pub(crate) waits: Duration,
    /// Whether the disk answers at once.
    pub(crate) disk_answers: bool,
    pub(crate) replica: Option<Replica>,
    /// The memory of the running replica's store.
    pub(crate) memory: Memory,
    /// The memory of its object, which is a second store, if it has one.
    pub(crate) object: Option<Memory>,
    /// Whether it has its members' addresses, reports handshakes and adapts its timeouts, as a node does.
    pub(crate) dials: bool,
    /// The cluster from which this server's was recovered, until its disk is wiped.
    pub(crate) recovered_from: Option<ClusterId>,
    /// Whether the invariants, which hold within one history, ignore this server.
    pub(crate) is_separate: bool,
    /// The number of the current process, from 1.
    pub(crate) life: u64,
    /// The highest level that the server's release understands.
    pub(crate) level: Level,
    /// A saved copy of the disk.
    pub(crate) saved: Option<Disk>,
}

impl Node {
    fn new(id: NodeId, incarnation: Incarnation, members: Vec<NodeId>) -> Node {
        Node {
            id,
            incarnation,
            members,
            address: String::new(),
            disk: Disk::default(),
            waits: Duration::ZERO,
            disk_answers: true,
            replica: None,
            memory: Memory::default(),
            object: None,
            dials: false,
            recovered_from: None,
            is_separate: false,
            life: 0,
            level: Level::FIRST,
            saved: None,
        }
    }

    fn new_replica(&mut self, stored: RecoveredState, options: Options) -> Replica {
        self.memory = Memory::default();
        let store = Box::new(RecordedStore::new(&self.memory));
        let mut replica = match &mut self.object {
            Some(memory) => {
                *memory = Memory::default();
                let machine = Box::new(RecordedStore::new(memory));
                let object = Object { address: object_address(), version: 1, machine };
                Replica::with_parts(stored, CompositeMachine::new(store).with(object), options)
            }
            None => Replica::new(stored, store, options),
        };
        replica.wait_for_others(self.waits);
        if self.dials {
            replica.use_routes(BTreeMap::new());
            replica.enable_adaptive_timing();
        }
        if self.dials && self.members.len() == 1 {
            replica.set_standalone();
        }
        replica
    }
}

pub(crate) fn object_address() -> Address {
    Address::default_object("object").expect("a valid name")
}

/// An event that the scenario's output shows.
#[derive(Clone, Debug)]
pub(crate) enum ScenarioEvent {
    Delivered { from: NodeId, to: NodeId, message: Message },
    Lost { from: NodeId, to: NodeId, message: Message },
    Noticed { node: NodeId, notice: Notice },
    Answered { node: NodeId, token: Token, reply: Reply },
    CallAnswered { node: NodeId, token: Token, reply: CallReply },
    MayStop { node: NodeId },
}

pub(crate) struct Cluster {
    pub(crate) now: Time,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) network: Network,
    pub(crate) invariants: Invariants,
    pub(crate) events: Vec<ScenarioEvent>,
    pub(crate) rng: SeededRng,
    next_token: u64,
}

impl Cluster {
    /// Creates servers with empty disks that do not know each other yet.
    pub(crate) fn fresh(members: &[NodeId], seed: u64) -> Cluster {
        let mut cluster = Cluster {
            now: Time::ZERO,
            nodes: BTreeMap::new(),
            network: Network::default(),
            invariants: Invariants::default(),
            events: Vec::new(),
            rng: SeededRng::new(seed),
            next_token: 0,
        };
        for (i, id) in (1..).zip(members) {
            cluster.nodes.insert(id.clone(), Node::new(id.clone(), Incarnation(i), members.to_vec()));
        }
        cluster
    }

    /// Creates servers that know each other and may vote, with empty logs.
    pub(crate) fn acquainted(members: &[NodeId], seed: u64) -> Cluster {
        let mut cluster = Cluster::fresh(members, seed);
        let peers: Vec<(NodeId, Incarnation)> =
            cluster.nodes.values().map(|node| (node.id.clone(), node.incarnation)).collect();
        for node in cluster.nodes.values_mut() {
            let (mut writer, ops) = create(&Identity::new(node.id.clone(), node.incarnation), LOG);
            node.disk.apply_all(&ops);
            let others = peers.iter().filter(|(id, _)| *id != node.id).cloned();
            let mut records: Vec<Record> =
                others.map(|(node_id, incarnation)| Record::Peer { node_id, incarnation }).collect();
            records.push(Record::Admitted);
            node.disk.apply_all(&writer.append(&records).1);
        }
        cluster
    }

    /// Adds a server with an empty disk that waits to be added to the cluster, and connects it to all others.
    pub(crate) fn join(&mut self, id: &NodeId) {
        let others = self.ids();
        let incarnation = Incarnation(others.len() as u64 + 0x10);
        self.nodes.insert(id.clone(), Node::new(id.clone(), incarnation, Vec::new()));
        self.start(id);
        for other in others.iter().filter(|other| *other != id) {
            self.connect(id, other);
        }
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().cloned().collect()
    }

    pub(crate) fn node(&mut self, id: &NodeId) -> &mut Node {
        self.nodes.get_mut(id).unwrap_or_else(|| panic!("there is no server {id}"))
    }

    pub(crate) fn replica(&self, id: &NodeId) -> Option<&Replica> {
        self.nodes.get(id)?.replica.as_ref()
    }

    pub(crate) fn is_up(&self, id: &NodeId) -> bool {
        self.replica(id).is_some()
    }

    pub(crate) fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token)
    }

    /// Starts a server from its disk.
    pub(crate) fn start(&mut self, id: &NodeId) {
        let now = self.now;
        let node = self.node(id);
        let configuration = match &node.members[..] {
            [] => Configuration::waiting(id.clone(), format!("{id}:1")),
            members if node.dials => {
                Configuration::with_addresses(members.iter().map(|id| (id.clone(), format!("{id}:1"))))
            }
            members => {
                let address =
                    |member: &NodeId| if member == id { node.address.clone() } else { String::new() };
                Configuration::with_addresses(members.iter().map(|member| (member.clone(), address(member))))
            }
        };
        assert!(node.replica.is_none(), "{id} is running");
        let level = node.level;
        let stored = match node.disk.durable(id) {
            Some(recovered) => {
                node.disk.apply_all(&recovered.repairs);
                node.incarnation = recovered.incarnation;
                RecoveredState::from(recovered)
            }
            None => {
                let identity = Identity::new(id.clone(), node.incarnation);
                let (writer, ops) = create(&identity, LOG);
                node.disk.apply_all(&ops);
                RecoveredState::fresh(identity, writer)
            }
        };
        node.life += 1;
        let seed = id.as_str().bytes().fold(node.life, |seed, byte| seed * 257 + u64::from(byte));
        let options = Options {
            level,
            configuration,
            timing: Timing::default(),
            seed,
            snapshot_every: SnapshotEvery::default(),
            now,
        };
        node.replica = Some(node.new_replica(stored, options));
        self.invariants.started(&self.nodes[id]);
        self.drain(id);
    }

    /// Ends the server's process without telling the others. Its messages are still in flight.
    pub(crate) fn crash(&mut self, id: &NodeId, pending: UnsyncedWrites) {
        self.invariants.before_crash(&self.nodes[id]);
        let mut rng = self.rng.clone();
        let node = self.node(id);
        node.replica = None;
        node.disk.crash(pending, &mut rng);
        self.rng = rng;
        self.lose_what_goes_to(id);
    }

    fn lose_what_goes_to(&mut self, id: &NodeId) {
        self.network.links_mut().filter(|((_, to), _)| to == id).for_each(|(_, link)| link.queue.clear());
    }

    /// Replaces the server's disk by an empty one.
    pub(crate) fn wipe(&mut self, id: &NodeId) {
        self.node(id).recovered_from = None;
        self.invariants.before_wipe(&self.nodes[id]);
        let node = self.node(id);
        assert!(node.replica.is_none(), "{id} is running");
        node.disk.wipe();
        node.incarnation = Incarnation(node.incarnation.0 + 0x100);
    }

    /// Restores the saved copy of the server's disk.
    pub(crate) fn turn_back(&mut self, id: &NodeId) {
        self.invariants.before_wipe(&self.nodes[id]);
        let node = self.node(id);
        assert!(node.replica.is_none(), "{id} is running");
        let version = node.disk.version + 1;
        node.disk = node.saved.clone().expect("a disk that was saved");
        node.disk.version = version;
    }

    pub(crate) fn step(&mut self, id: &NodeId, event: Event) {
        self.step_without_draining(id, event);
        self.drain(id);
    }

    pub(crate) fn step_without_draining(&mut self, id: &NodeId, event: Event) {
        let now = self.now;
        if let Some(replica) = &mut self.node(id).replica {
            replica.step(now, event);
        }
    }

    pub(crate) fn observe(&mut self, id: &NodeId, observation: Observation) {
        let now = self.now;
        if let Node { replica: Some(replica), dials: true, .. } = self.node(id) {
            replica.observe(now, observation);
        }
    }

    pub(crate) fn fill_disk(&mut self, id: &NodeId) {
        let now = self.now;
        if let Some(replica) = &mut self.node(id).replica {
            let reason = "no room for a segment".to_owned();
            replica.observe(now, Observation::DiskFault { fault: DiskFault::NoSpace, reason });
        }
        self.drain(id);
    }

    /// Executes the server's actions.
    pub(crate) fn drain(&mut self, id: &NodeId) {
        loop {
            let Some(replica) = &mut self.node(id).replica else { return };
            let actions = replica.drain();
            self.invariants.after_step(&self.nodes, id);
            for action in actions {
                self.carry_out(id, action);
            }
            let node = self.node(id);
            let background_io = if node.disk_answers { node.disk.finish_background_io() } else { None };
            if let Some((seq, outcome)) = background_io {
                self.step_without_draining(id, Event::BackgroundDone { seq, outcome });
                continue;
            }
            let node = self.node(id);
            if !node.disk_answers || !node.disk.is_busy() {
                return;
            }
            self.reply_for_disk(id);
        }
    }

    /// Flushes the server's disk and reports that to the server.
    pub(crate) fn flush_disk(&mut self, id: &NodeId) {
        self.reply_for_disk(id);
        if let Some((seq, outcome)) = self.node(id).disk.finish_background_io() {
            self.step_without_draining(id, Event::BackgroundDone { seq, outcome });
        }
        self.drain(id);
    }

    /// Makes the server's state machine hang at the next command, or resume.
    pub(crate) fn machine_hangs(&mut self, id: &NodeId, hangs: bool) {
        self.node(id).memory.hang(hangs);
        self.step(id, if hangs { Event::MachineHangs } else { Event::MachineResponds });
    }

    fn reply_for_disk(&mut self, id: &NodeId) {
        if let Some(seq) = self.node(id).disk.flush() {
            self.step_without_draining(id, Event::Persisted(seq));
        }
    }

    fn carry_out(&mut self, id: &NodeId, action: Action) {
        let node = id.clone();
        match action {
            Action::Send { to, message } => {
                let text = match &message {
                    Message::Durable { message, .. } => &message.clone().into(),
                    message => message,
                };
                self.invariants.sent(&self.nodes[id], &to, text);
                let incarnation = self.nodes[id].incarnation;
                self.network.send(id, &to, Packet { incarnation, message });
            }
            Action::Disk(batch) => self.node(id).disk.submit(batch),
            Action::Background { seq, op } => self.node(id).disk.submit_background(seq, op),
            Action::Answer { token, reply } => {
                if !self.nodes[id].is_separate {
                    self.invariants.answered(&self.nodes, &reply);
                }
                self.events.push(ScenarioEvent::Answered { node, token, reply });
            }
            Action::CallReply { token, reply } => {
                self.invariants.finish_call(&self.nodes[id], &reply);
                self.events.push(ScenarioEvent::CallAnswered { node, token, reply });
            }
            Action::Renewed { incarnation } => {
                self.node(id).incarnation = incarnation;
                for peer in self.ids() {
                    if self.network.link(id, &peer).open {
                        self.connected(id, &peer);
                    }
                }
            }
            Action::Notice(notice) => self.events.push(ScenarioEvent::Noticed { node, notice }),
            Action::Stopped => self.events.push(ScenarioEvent::MayStop { node }),
        }
    }

    pub(crate) fn connect(&mut self, a: &NodeId, b: &NodeId) {
        for (from, to) in [(a, b), (b, a)] {
            self.network.link(from, to).open = true;
            self.connected(from, to);
        }
    }

    /// Opens the connection from one server to another.
    fn connected(&mut self, from: &NodeId, to: &NodeId) {
        if let Some(acceptor) = self.replica(to) {
            let report = Box::new(acceptor.consensus().disk_report(self.nodes[from].level));
            if let Some(old) = self.nodes[to].recovered_from {
                self.observe(
                    from,
                    Observation::Recovered { peer: to.clone(), disk: report.incarnation, from: old },
                );
            }
            self.observe(
                from,
                Observation::Handshake { peer: to.clone(), address: format!("{to}:1"), report },
            );
        }
        self.step_without_draining(from, Event::Connected { peer: to.clone() });
        self.observe(from, Observation::RoundTrip { peer: to.clone(), time: Duration::ZERO });
        let level = self.nodes[to].level;
        if level > Level::FIRST {
            self.step_without_draining(from, Event::PeerLevel { peer: to.clone(), level });
        }
        self.drain(from);
    }

    pub(crate) fn connect_all(&mut self) {
        let ids = self.ids();
        for (i, a) in ids.iter().enumerate() {
            for b in &ids[i + 1..] {
                self.connect(a, b);
            }
        }
    }

    /// Closes the connections between two servers, and drops the messages that are in flight there.
    pub(crate) fn disconnect(&mut self, a: &NodeId, b: &NodeId, process_died: bool) {
        for (from, to) in [(a, b), (b, a)] {
            let link = self.network.link(from, to);
            link.open = false;
            link.queue.clear();
        }
        for (at, peer) in [(a, b), (b, a)] {
            self.step(at, Event::Disconnected { peer: peer.clone(), process_died });
        }
    }

    /// Starts a server again. Its peers notice that the old connection is dead and open a new one.
    pub(crate) fn restart(&mut self, id: &NodeId) {
        self.start(id);
        self.lose_what_goes_to(id);
        for peer in self.ids().into_iter().filter(|peer| peer != id) {
            if self.network.link(&peer, id).open {
                self.step(&peer, Event::Disconnected { peer: id.clone(), process_died: false });
                self.connected(&peer, id);
            }
            if self.network.link(id, &peer).open {
                self.connected(id, &peer);
            }
        }
    }

    /// Delivers the message at this position in a queue.
    pub(crate) fn deliver(&mut self, from: &NodeId, to: &NodeId, at: usize) {
        self.deliver_without_draining(from, to, at);
        self.drain(to);
    }

    fn deliver_without_draining(&mut self, from: &NodeId, to: &NodeId, at: usize) {
        let Some(packet) = self.network.link(from, to).queue.remove(at) else { return };
        let from = from.clone();
        let to = to.clone();
        let message = packet.message;
        if !self.is_up(&to) {
            self.events.push(ScenarioEvent::Lost { from, to, message });
            return;
        }
        let description =
            ScenarioEvent::Delivered { from: from.clone(), to: to.clone(), message: message.clone() };
        self.events.push(description);
        self.step_without_draining(&to, Event::Received { from, incarnation: packet.incarnation, message });
    }

    /// Delivers one message from each queue in turn until none are in flight.
    pub(crate) fn settle(&mut self) {
        for _ in 0..2000 {
            let ready = self.network.ready();
            if ready.is_empty() {
                return;
            }
            for (from, to) in ready {
                self.deliver(&from, &to, 0);
            }
        }
        panic!("the cluster does not come to rest");
    }

    /// The running server with the earliest deadline, and that deadline.
    pub(crate) fn next_tick(&self) -> Option<(Time, NodeId)> {
        let never = Time::from_micros(u64::MAX);
        let due = |node: &Node| Some((node.replica.as_ref()?.deadline().max(self.now), node.id.clone()));
        self.nodes.values().filter_map(due).min().filter(|(due, _)| *due < never)
    }

    /// Lets time pass and handles all deadlines. If `delivering`, messages arrive at once.
    pub(crate) fn pass(&mut self, time: Duration, delivering: bool) {
        let end = self.now + time;
        for _ in 0..100_000 {
            if delivering {
                self.settle();
            }
            match self.next_tick() {
                Some((due, id)) if due <= end => {
                    self.now = due;
                    self.step(&id, Event::Tick);
                }
                _ => {
                    self.now = end;
                    return;
                }
            }
        }
        panic!("a server wants to be woken without end: {:?}", self.next_tick());
    }

    /// Moves the clock for one server alone until it starts an election.
    pub(crate) fn time_out(&mut self, id: &NodeId) {
        for _ in 0..100 {
            let Some(replica) = self.replica(id) else { panic!("{id} is down") };
            self.now = self.now.max(replica.deadline());
            let before = self.events.len();
            self.step(id, Event::Tick);
            let stands = |event: &ScenarioEvent| match event {
                ScenarioEvent::Noticed { notice: Notice::RoleChanged { role, .. }, .. } => {
                    *role == Role::PreCandidate
                }
                _ => false,
            };
            if self.events[before..].iter().any(stands) {
                return;
            }
        }
        panic!("{id} does not stand for election");
    }
}
