//! The actions and queries that are available to a tour's script.

use std::time::Duration;

use raft_core::consensus::Consensus;
use raft_core::kv::Key;
use raft_core::replica::Role;
use raft_core::types::{LogIndex, NodeId, Time};

use crate::playground::link::{InitialCluster, InteractiveRun};
use crate::world::{ServerAction, UserAction, World};

/// How long a script waits for anything.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Drives an interactive run, and records the actions and stops.
pub(super) struct ScriptRunner {
    world: World,
    pub(super) play: InteractiveRun,
    /// The time of each stop, and the name of its text.
    pub(super) stops: Vec<(Time, &'static str)>,
}

impl ScriptRunner {
    pub(super) fn new(seed: u64, cluster: InitialCluster) -> ScriptRunner {
        let mut world = World::calm(seed, cluster.servers());
        world.start_servers(cluster.initial_logs());
        ScriptRunner { world, play: InteractiveRun { seed, cluster, acts: Vec::new() }, stops: Vec::new() }
    }

    /// Performs an action as the replay of the link will: after all events of this moment.
    pub(super) fn act(&mut self, act: UserAction) {
        self.wait(0.0);
        self.world.act(&act);
        self.play.acts.push((self.world.now(), act));
    }

    pub(super) fn each(&mut self, server_action: ServerAction, servers: &[usize]) {
        servers.iter().for_each(|at| self.act(UserAction::On(*at, server_action)));
    }

    pub(super) fn cut(&mut self, from: usize, to: &[usize]) {
        to.iter().for_each(|to| self.act(UserAction::Cut(from, *to)));
    }

    pub(super) fn set(&mut self, at: usize, key: &str, value: &str) {
        self.act(UserAction::Set(at, Key::new(key).expect("a valid key"), value.to_owned()));
    }

    /// Reads a key, and waits for the response.
    pub(super) fn get(&mut self, at: usize, key: &str) {
        self.act(UserAction::Get(at, Key::new(key).expect("a valid key")));
        self.wait(25.0);
    }

    /// Stops for the text with this name. The next action is not yet visible at the stop.
    pub(super) fn stop(&mut self, name: &'static str) {
        self.wait(0.0);
        self.stops.push((self.world.now(), name));
        self.wait(0.01);
    }

    pub(super) fn forget_stops(&mut self) {
        self.stops.clear();
    }

    pub(super) fn wait(&mut self, millis: f64) {
        self.world.advance_to(self.world.now() + Duration::from_micros((millis * 1000.0) as u64));
    }

    /// Lets time pass until the condition holds. Returns `None` if that takes too long.
    pub(super) fn until(&mut self, holds: impl Fn(&ScriptRunner) -> bool) -> Option<()> {
        let deadline = self.world.now() + WAIT_TIMEOUT;
        while !holds(self) {
            (self.world.advance() && self.world.now() < deadline).then_some(())?;
        }
        Some(())
    }

    /// Waits for the next leader. Returns `None` unless this server leads this term.
    pub(super) fn elect(&mut self, at: usize, term: u64) -> Option<()> {
        let before = self.latest_leader();
        self.until(|tour| tour.latest_leader() > before)?;
        (self.latest_leader() == Some((term, at))).then_some(())
    }

    /// Waits until all running servers know that the log is committed up to this index.
    pub(super) fn settle(&mut self, index: u64) -> Option<()> {
        self.until(|tour| tour.running().all(|at| tour.commit(at) >= index))
    }

    /// The highest term that a running server leads, and that server.
    pub(super) fn latest_leader(&self) -> Option<(u64, usize)> {
        self.running().filter(|at| self.role(*at) == Role::Leader).map(|at| (self.term(at), at)).max()
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.play.cluster.servers()).filter(|at| self.world.consensus(*at).is_some())
    }

    pub(super) fn server(&self, at: usize) -> &Consensus {
        self.world.consensus(at).expect("the server runs")
    }

    pub(super) fn id(&self, at: usize) -> &NodeId {
        self.server(at).id()
    }

    pub(super) fn role(&self, at: usize) -> Role {
        self.server(at).role()
    }

    pub(super) fn term(&self, at: usize) -> u64 {
        self.server(at).term().0
    }

    pub(super) fn commit(&self, at: usize) -> u64 {
        self.server(at).commit_index().0
    }

    /// The terms of the entries in a server's log.
    pub(super) fn log(&self, at: usize) -> Vec<u64> {
        let log = self.server(at).log();
        (1..=log.last_index().0).filter_map(|index| log.term_at(LogIndex(index))).map(|term| term.0).collect()
    }

    /// How far a leader knows a follower's log to be stored and equal to its own.
    pub(super) fn matched(&self, leader: usize, follower: usize) -> u64 {
        let progress = self.server(leader).leadership().and_then(|it| it.progress().get(self.id(follower)));
        progress.map_or(0, |progress| progress.match_index.0)
    }
}
