//! The playground's interactive run: it has no simulated clients, and no faults except those that the user
//! causes.

use std::time::Duration;

use raft_core::consensus::Consensus;
use raft_core::entry::{Command, Entry, Genesis, Payload};
use raft_core::kv::{self, Key, Query, Value};
use raft_core::log::Record as LogRecord;
use raft_core::replica::{Consistency, Event, Token};
use raft_core::types::{ClusterId, HardState, LogIndex, Term, Time};

use super::World;
use super::events::SimEvent;
use crate::disk::CrashKind;
use crate::plan::SimulationPlan;

/// How long a client waits for its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a slow network adds to each message from or to a server.
const SLOW_NETWORK_DELAY: Duration = Duration::from_millis(80);
/// A pause lasts until the user ends it.
const FOREVER: Duration = Duration::from_secs(1_000_000);

/// Something that a user does. Servers are named by their positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UserAction {
    /// Does something to one server.
    On(usize, ServerAction),
    /// Drops all messages from the first server to the second.
    Cut(usize, usize),
    /// Heals such a partition.
    HealLink(usize, usize),
    /// Drops one message in flight from the first server to the second: the one at this position, from 0, in
    /// the order of arrival.
    Drop(usize, usize, usize),
    /// Heals all partitions, and removes all delays.
    Heal,
    /// Sets a key through a server. The value is a word or a number.
    Set(usize, Key, String),
    /// Reads a key through a server.
    Get(usize, Key),
}

/// Something that a user does to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerAction {
    Kill,
    Unplug,
    Start,
    Pause,
    Resume,
    Isolate,
    Reconnect,
    Delay,
    Undelay,
    Fill,
    Free,
    Wipe,
    Timeout,
}

/// The term of a server, and the terms of the entries in its log.
pub(crate) type InitialLog = (u64, &'static [u64]);

impl World {
    /// Prepares an interactive run.
    pub(crate) fn calm(seed: u64, servers: usize) -> World {
        World { is_interactive: true, ..World::for_election(seed, SimulationPlan::calm(seed, servers)) }
    }

    /// Starts the servers, each with its initial log if there is one.
    pub(crate) fn start_servers(&mut self, pasts: &[InitialLog]) {
        self.draw_releases();
        let genesis = Genesis { cluster_id: ClusterId(1), configuration: self.first_configuration(0) };
        self.bootstrap_disks(|at| pasts.get(at).map_or(Vec::new(), |past| records(past, &genesis)));
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.capture_hosts();
    }

    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// The state of a server, if it runs.
    pub(crate) fn consensus(&self, at: usize) -> Option<&Consensus> {
        self.nodes[at].replica.as_ref().map(|replica| replica.consensus())
    }

    /// Processes all events up to `end`.
    pub(crate) fn advance_to(&mut self, end: Time) {
        self.pass(end.max(self.now));
        self.capture_hosts();
    }

    /// Processes all events of the next moment at which anything happens. Returns false if there is none.
    pub(crate) fn advance(&mut self) -> bool {
        self.queue.next_at().map(|next| self.advance_to(next)).is_some()
    }

    /// Performs a user's action, if it is possible. The timeline describes the outcome.
    pub(crate) fn act(&mut self, act: &UserAction) {
        let name = |at: &usize| format!("n{}", at + 1);
        let (server, text) = match act {
            UserAction::On(at, server_action) => {
                (Some(*at), format!("{} {}.", name(at), self.apply_server_action(*at, *server_action)))
            }
            UserAction::Cut(from, to) => {
                self.network.link(*from, *to).cuts = 1;
                (
                    Some(*from),
                    format!("Messages from {} to {} are dropped from now on.", name(from), name(to)),
                )
            }
            UserAction::HealLink(from, to) => {
                self.network.link(*from, *to).cuts = 0;
                (Some(*from), format!("Messages from {} reach {} again.", name(from), name(to)))
            }
            UserAction::Drop(from, to, position) => (Some(*from), self.drop_message(*from, *to, *position)),
            UserAction::Heal => {
                self.network.heal();
                (0..self.nodes.len()).for_each(|at| self.network.delay(at, Duration::ZERO));
                (None, "The whole network works again.".to_owned())
            }
            UserAction::Set(at, key, value) => {
                let text = format!("set {}={value}", key.as_str());
                let command = Command { session: None, data: set(key.clone(), value).encode() };
                let event = |token, deadline| Event::Propose { token, deadline, command };
                (Some(*at), self.send_user_request(*at, &text, event))
            }
            UserAction::Get(at, key) => {
                let query = Query::Get { key: key.clone() }.encode();
                let consistency = Consistency::Linearizable;
                let event = |token, deadline| Event::Query { token, deadline, consistency, query };
                (Some(*at), self.send_user_request(*at, &format!("get {}", key.as_str()), event))
            }
        };
        self.capture(|timeline| timeline.add_caption(server, text));
        self.capture_hosts();
    }

    /// Returns a description of what happens to the server.
    fn apply_server_action(&mut self, at: usize, server_action: ServerAction) -> &'static str {
        let is_up = self.nodes[at].is_up();
        match server_action {
            ServerAction::Kill | ServerAction::Unplug | ServerAction::Pause | ServerAction::Resume
                if !is_up =>
            {
                "is down already"
            }
            ServerAction::Start if is_up => "runs already",
            ServerAction::Kill => {
                self.take_down(at, CrashKind::Process);
                "is killed. Its connections close, so the others notice at once"
            }
            ServerAction::Unplug => {
                self.take_down(at, CrashKind::Power);
                "loses power. The others notice only after a timeout"
            }
            ServerAction::Start => {
                self.bring_up(at);
                "restarts from the state on its disk"
            }
            ServerAction::Pause => {
                self.nodes[at].paused_until = self.now + FOREVER;
                "is paused"
            }
            ServerAction::Resume => {
                self.nodes[at].paused_until = self.now;
                self.enqueue_event(at, Event::Tick);
                "resumes"
            }
            ServerAction::Isolate => {
                self.cut_off(at, 1);
                "is partitioned from all other servers"
            }
            ServerAction::Reconnect => {
                self.cut_off(at, 0);
                "can reach the other servers again"
            }
            ServerAction::Delay => {
                self.network.delay(at, SLOW_NETWORK_DELAY);
                "gets a slow network: its messages take 80 ms longer, both ways"
            }
            ServerAction::Undelay => {
                self.network.delay(at, Duration::ZERO);
                "has a fast network again"
            }
            ServerAction::Fill => {
                self.fill_disk(at);
                "runs out of disk space"
            }
            ServerAction::Free => {
                self.free_disk_space(at, self.nodes[at].generation);
                self.nodes[at].is_full = false;
                "has disk space again"
            }
            // Raft guarantees nothing if a majority loses its disks, and the checks would rightly fail.
            ServerAction::Wipe if self.nodes.iter().any(|node| node.missing.is_some()) => {
                "keeps its disk: the cluster has not recovered from the last loss of one"
            }
            ServerAction::Wipe => {
                self.take_down(at, CrashKind::Power);
                self.nodes[at].is_full = false;
                self.wipe(at);
                "goes down, and loses its disk with its log and its votes"
            }
            ServerAction::Timeout => self.expire_election_timer(at),
        }
    }

    /// Advances a server's clock to its election deadline, so that the replica itself needs no special event.
    fn expire_election_timer(&mut self, at: usize) -> &'static str {
        let is_paused = self.nodes[at].paused_until > self.now;
        let running = self.consensus(at).filter(|consensus| consensus.leadership().is_none() && !is_paused);
        let Some(deadline) = running.map(Consensus::election_deadline) else {
            return "has no running election timer";
        };
        let clock = &mut self.nodes[at].clock;
        let remaining = deadline.since(clock.read(self.now));
        clock.jump(self.now, remaining);
        self.times.jumps(self.now, remaining);
        self.enqueue_event(at, Event::Tick);
        "times out: its election timer expires early"
    }

    /// Returns a description of what happens to the message.
    fn drop_message(&mut self, sender: usize, receiver: usize, position: usize) -> String {
        let link = format!("from n{} to n{}", sender + 1, receiver + 1);
        let is_on_link = |event: &SimEvent| match event {
            SimEvent::Arrival { from, to, .. } => (*from, *to) == (sender, receiver),
            _ => false,
        };
        if self.queue.remove_nth(position, is_on_link).is_none() {
            return format!("No such message {link} is in flight.");
        }
        self.capture(|timeline| timeline.record_user_drop(sender, receiver, position));
        format!("A message {link} is dropped.")
    }

    /// Crashes a server, which then stays down.
    fn take_down(&mut self, at: usize, death: CrashKind) {
        self.crash(at, death);
        self.queue.retain(|sim_event| !matches!(sim_event, SimEvent::Start { .. }));
    }

    fn bring_up(&mut self, at: usize) {
        // A host that has rebooted resets the connections that it does not know.
        for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
            self.break_stream(peer, at, Duration::from_millis(1), false);
        }
        let was_full = self.nodes[at].is_full;
        self.start(at);
        if was_full {
            self.fill_disk(at);
        }
    }

    fn fill_disk(&mut self, at: usize) {
        let was_full = std::mem::replace(&mut self.nodes[at].is_full, true);
        if !was_full && self.nodes[at].is_up() {
            self.report_full_disk(at);
        }
    }

    fn cut_off(&mut self, at: usize, cuts: u32) {
        for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
            self.network.link(at, peer).cuts = cuts;
            self.network.link(peer, at).cuts = cuts;
        }
    }

    /// Sends a request to a server. Returns a description of what the client does.
    fn send_user_request(
        &mut self,
        at: usize,
        text: &str,
        event: impl FnOnce(Token, Time) -> Event,
    ) -> String {
        let id = self.nodes[at].id.clone();
        if !self.nodes[at].is_up() {
            self.capture(|timeline| timeline.record_failed_request(at, text));
            return format!("A client cannot send “{text}” to {id}, which is down.");
        }
        self.counts.operations += 1;
        let token = Token(self.counts.operations);
        self.capture(|timeline| timeline.record_request(at, token, || text.to_owned()));
        self.enqueue_event(at, event(token, self.nodes[at].clock.read(self.now) + REQUEST_TIMEOUT));
        format!("A client sends “{text}” to {id}.")
    }
}

fn set(key: Key, value: &str) -> kv::Command {
    let is_number = value.parse::<u64>().is_ok_and(|number| number.to_string() == value);
    let json = if is_number { value.to_owned() } else { format!("\"{value}\"") };
    kv::Command::Set { key, value: Value::Json(json.into()) }
}

/// Returns the records on the disk of a server with this initial log. Each entry sets a key to its term.
fn records((term, log): &InitialLog, genesis: &Genesis) -> Vec<LogRecord> {
    let entry = |((index, letter), term): ((u64, char), &u64)| {
        let key = Key::new(&letter.to_string()).expect("a valid key");
        let payload = match index {
            1 => Payload::Genesis(Box::new(genesis.clone())),
            _ => Payload::Command(Command { session: None, data: set(key, &term.to_string()).encode() }),
        };
        LogRecord::Entry(Entry { index: LogIndex(index), term: Term(*term), payload })
    };
    let state = LogRecord::HardState(HardState { term: Term(*term), voted_for: None });
    std::iter::once(state).chain((1..).zip('a'..).zip(*log).map(entry)).collect()
}
