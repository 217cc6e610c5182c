//! A calm world without clients, in which nothing goes wrong until a user of the playground acts.

use std::time::Duration;

use raft_core::consensus::Consensus;
use raft_core::entry::{Command, Entry, Genesis, Payload};
use raft_core::kv::{self, Key, Query, Value};
use raft_core::log::Record as LogRecord;
use raft_core::replica::{Consistency, Event, Token};
use raft_core::types::{ClusterId, HardState, LogIndex, Term, Time};

use super::World;
use super::coming::Coming;
use crate::disk::Death;
use crate::plan::Plan;

/// How long a client waits for its answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// The time that a slow network adds to each message from or to a server.
const DELAY: Duration = Duration::from_millis(80);
/// A pause lasts until the user ends it.
const FOREVER: Duration = Duration::from_secs(1_000_000);

/// Something that a user does. Servers are named by their positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    /// Does something to one server.
    On(usize, Deed),
    /// Loses all messages from the first server to the second.
    Cut(usize, usize),
    /// Ends such a cut.
    Mend(usize, usize),
    /// Ends all cuts and delays.
    Heal,
    /// Sets a key through a server. The value is a word or a number.
    Set(usize, Key, String),
    /// Reads a key through a server.
    Get(usize, Key),
}

/// Something that a user does to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deed {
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
}

/// The term of a server, and the terms of the entries in its log.
pub(crate) type Past = (u64, &'static [u64]);

impl World {
    /// Prepares a calm world.
    pub(crate) fn calm(seed: u64, servers: usize) -> World {
        World { is_played: true, ..World::for_election(seed, Plan::calm(seed, servers)) }
    }

    /// Starts the servers, each with its past if there is one.
    pub(crate) fn switch_on(&mut self, pasts: &[Past]) {
        self.draw_releases();
        let genesis = Genesis { cluster_id: ClusterId(1), configuration: self.first_configuration(0) };
        self.acquaint(|at| pasts.get(at).map_or(Vec::new(), |past| records(past, &genesis)));
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.film_machines();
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
        self.film_machines();
    }

    /// Processes all events of the next moment at which anything happens. Returns false if there is none.
    pub(crate) fn advance(&mut self) -> bool {
        self.queue.next_at().map(|next| self.advance_to(next)).is_some()
    }

    /// Carries out an act, if it is possible. The film tells what came of it.
    pub(crate) fn act(&mut self, act: &Act) {
        let name = |at: &usize| format!("n{}", at + 1);
        let (server, text) = match act {
            Act::On(at, deed) => (Some(*at), format!("{} {}.", name(at), self.do_to(*at, *deed))),
            Act::Cut(from, to) => {
                self.network.link(*from, *to).cuts = 1;
                (Some(*from), format!("Messages from {} to {} get lost from now on.", name(from), name(to)))
            }
            Act::Mend(from, to) => {
                self.network.link(*from, *to).cuts = 0;
                (Some(*from), format!("Messages from {} reach {} again.", name(from), name(to)))
            }
            Act::Heal => {
                self.network.heal();
                (0..self.nodes.len()).for_each(|at| self.network.delay(at, Duration::ZERO));
                (None, "The whole network works again.".to_owned())
            }
            Act::Set(at, key, value) => {
                let text = format!("set {}={value}", key.as_str());
                let command = Command { session: None, data: set(key.clone(), value).encode() };
                let event = |token, deadline| Event::Propose { token, deadline, command };
                (Some(*at), self.ask_by_hand(*at, &text, event))
            }
            Act::Get(at, key) => {
                let query = Query::Get { key: key.clone() }.encode();
                let consistency = Consistency::Linearizable;
                let event = |token, deadline| Event::Query { token, deadline, consistency, query };
                (Some(*at), self.ask_by_hand(*at, &format!("get {}", key.as_str()), event))
            }
        };
        self.film(|film| film.tell(server, text));
        self.film_machines();
    }

    /// Returns what happens to the server, in words.
    fn do_to(&mut self, at: usize, deed: Deed) -> &'static str {
        let is_up = self.nodes[at].is_up();
        match deed {
            Deed::Kill | Deed::Unplug | Deed::Pause | Deed::Resume if !is_up => "is down already",
            Deed::Start if is_up => "runs already",
            Deed::Kill => {
                self.take_down(at, Death::Process);
                "is killed. Its connections close, so the others notice at once"
            }
            Deed::Unplug => {
                self.take_down(at, Death::Power);
                "loses power. The others only notice its silence"
            }
            Deed::Start => {
                self.bring_up(at);
                "starts again, with what its disk has"
            }
            Deed::Pause => {
                self.nodes[at].paused_until = self.now + FOREVER;
                "stands still"
            }
            Deed::Resume => {
                self.nodes[at].paused_until = self.now;
                self.comes_in(at, Event::Tick);
                "runs on"
            }
            Deed::Isolate => {
                self.cut_off(at, 1);
                "is cut off from all other servers"
            }
            Deed::Reconnect => {
                self.cut_off(at, 0);
                "can reach the other servers again"
            }
            Deed::Delay => {
                self.network.delay(at, DELAY);
                "gets a slow network: its messages take 80 ms longer, both ways"
            }
            Deed::Undelay => {
                self.network.delay(at, Duration::ZERO);
                "has a fast network again"
            }
            Deed::Fill => {
                self.fill_disk(at);
                "runs out of disk space"
            }
            Deed::Free => {
                self.disk_has_room(at, self.nodes[at].life);
                self.nodes[at].is_full = false;
                "has disk space again"
            }
            // Raft promises nothing if a majority forgets, and the checks would rightly fail.
            Deed::Wipe if self.nodes.iter().any(|node| node.missing.is_some()) => {
                "keeps its disk: the cluster has not recovered from the last loss of one"
            }
            Deed::Wipe => {
                self.take_down(at, Death::Power);
                self.nodes[at].is_full = false;
                self.wipe(at);
                "goes down, and loses its disk with its log and its votes"
            }
        }
    }

    /// Crashes a server, which then stays down.
    fn take_down(&mut self, at: usize, death: Death) {
        self.crash(at, death);
        self.queue.retain(|coming| !matches!(coming, Coming::Start { .. }));
    }

    fn bring_up(&mut self, at: usize) {
        // A machine that has started anew resets the connections that it does not know.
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
        if !std::mem::replace(&mut self.nodes[at].is_full, true) && self.nodes[at].is_up() {
            self.comes_in(at, Event::DiskFull { reason: "no room for a segment".to_owned() });
        }
    }

    fn cut_off(&mut self, at: usize, cuts: u32) {
        for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
            self.network.link(at, peer).cuts = cuts;
            self.network.link(peer, at).cuts = cuts;
        }
    }

    /// Sends a request to a server. Returns what the client does, in words.
    fn ask_by_hand(&mut self, at: usize, text: &str, event: impl FnOnce(Token, Time) -> Event) -> String {
        let id = self.nodes[at].id.clone();
        if !self.nodes[at].is_up() {
            self.film(|film| film.asks_in_vain(at, text));
            return format!("A client cannot send “{text}” to {id}, which is down.");
        }
        self.counts.operations += 1;
        let token = Token(self.counts.operations);
        self.film(|film| film.asks(at, token, || text.to_owned()));
        self.comes_in(at, event(token, self.nodes[at].clock.read(self.now) + PATIENCE));
        format!("A client sends “{text}” to {id}.")
    }
}

fn set(key: Key, value: &str) -> kv::Command {
    let is_number = value.parse::<u64>().is_ok_and(|number| number.to_string() == value);
    let json = if is_number { value.to_owned() } else { format!("\"{value}\"") };
    kv::Command::Set { key, value: Value::Json(json.into()) }
}

/// Returns the records on the disk of a server with this past. Each entry sets a key to its term.
fn records((term, log): &Past, genesis: &Genesis) -> Vec<LogRecord> {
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
