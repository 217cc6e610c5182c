//! A film: the states, messages and sentences of a run with their times, which the playground's page plays.
//!
//! A film only looks at replicas, so filming never changes a run. Its size is bounded: of a long run, it
//! keeps the part around one moment.

mod server;
mod track;
mod words;

use std::cell::RefCell;
use std::rc::Rc;

use raft_core::describe;
use raft_core::message::Message;
use raft_core::replica::{Action, Event, Token};
use raft_core::types::{NodeId, Time};
use serde::Serialize;

use server::Server;
pub(crate) use server::{Machine, Shot};
use track::{Track, Window};

/// A film that is being made. It outlives a world that panics.
pub(crate) type Camera = Rc<RefCell<Film>>;

/// How far a film goes beyond its target, in microseconds.
const AHEAD: u64 = 5_000_000;

#[derive(Serialize)]
pub(crate) struct Film {
    #[serde(flatten)]
    window: Window,
    servers: Vec<Server>,
    messages: Track<Flight>,
    lines: Track<Line>,
    requests: Track<Request>,
    /// The latest time that the run has reached.
    #[serde(skip)]
    now: Time,
    /// The latest event, and the position of the server that got it.
    #[serde(skip)]
    latest: Option<(usize, Event)>,
}

/// A message. Servers are named by their positions.
#[derive(Debug, Serialize)]
struct Flight {
    from: usize,
    to: usize,
    kind: &'static str,
    label: String,
    /// `None` if it never got under way.
    arrives: Option<u64>,
    lost: bool,
}

#[derive(Debug, Serialize)]
struct Line {
    server: Option<usize>,
    text: String,
    /// Whether this was done to the cluster, not by it.
    outside: bool,
}

/// A client's request.
#[derive(Debug, Serialize)]
struct Request {
    server: usize,
    #[serde(skip)]
    token: Token,
    text: String,
    answer: Option<Answered>,
}

#[derive(Debug, Serialize)]
struct Answered {
    at: u64,
    kind: &'static str,
    text: String,
}

impl Film {
    /// Begins a film of the time around `target`. Without one, it keeps the end of the run.
    pub(crate) fn new(target: Option<Time>) -> Film {
        let target = target.map_or(u64::MAX, Time::as_micros);
        Film {
            window: Window { target, from: 0, until: target.saturating_add(AHEAD) },
            servers: Vec::new(),
            messages: Track::new(1500),
            lines: Track::new(1000),
            requests: Track::new(400),
            now: Time::ZERO,
            latest: None,
        }
    }

    /// The time after which the film needs nothing more.
    pub(crate) fn until(&self) -> Time {
        Time::from_micros(self.window.until)
    }

    /// The latest time that the run has reached.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// Moves on to a time. Returns whether the film still takes anything.
    pub(crate) fn reach(&mut self, now: Time) -> bool {
        self.now = now;
        now <= self.until()
    }

    /// Notes that the run begins only at this time.
    pub(crate) fn begin_at(&mut self, begin: Time) {
        self.window.from = begin.as_micros();
    }

    /// Ends the film at the time that the run has reached, or before.
    pub(crate) fn finish(&mut self) {
        self.window.until = self.window.until.min(self.now.as_micros());
    }

    /// Returns the position of a server, which it gets when it is first named.
    pub(crate) fn position(&mut self, id: &NodeId) -> usize {
        self.servers.iter().position(|server| server.id == *id).unwrap_or_else(|| {
            self.servers.push(Server::new(id.clone()));
            self.servers.len() - 1
        })
    }

    pub(crate) fn server_count(&self) -> usize {
        self.servers.len()
    }

    /// Describes the latest event that any server got.
    pub(crate) fn latest_event(&self) -> Option<String> {
        let (at, event) = self.latest.as_ref()?;
        Some(format!("{} ({})", self.servers[*at].id, describe::event(event)))
    }

    pub(crate) fn forget_latest_event(&mut self) {
        self.latest = None;
    }

    /// Adds a sentence about something that was done to the cluster.
    pub(crate) fn tell(&mut self, server: Option<usize>, text: String) {
        self.lines.add(&mut self.window, self.now.as_micros(), Line { server, text, outside: true });
    }

    /// Notes the state of a machine. Returns the state before, if it differs.
    pub(crate) fn machine(&mut self, at: usize, machine: &Machine) -> Option<Machine> {
        let track = &mut self.servers[at].machines;
        if track.last() == Some(machine) {
            return None;
        }
        let before = track.last().cloned();
        track.add(&mut self.window, self.now.as_micros(), machine.clone());
        if !machine.up {
            let (kind, text) = words::CONNECTION_LOST;
            let open = self.requests.items.iter_mut().filter(|request| request.item.server == at);
            for request in open.filter(|request| request.item.answer.is_none()) {
                request.item.answer =
                    Some(Answered { at: self.now.as_micros(), kind, text: text.to_owned() });
            }
        }
        before
    }

    /// Notes a client's request, unless it is known.
    pub(crate) fn asks(&mut self, at: usize, token: Token, text: impl FnOnce() -> String) {
        if self.open_request(at, token).is_none() {
            let request = Request { server: at, token, text: text(), answer: None };
            self.requests.add(&mut self.window, self.now.as_micros(), request);
        }
    }

    /// Notes a client's request to a server that is down.
    pub(crate) fn asks_in_vain(&mut self, at: usize, text: &str) {
        let now = self.now.as_micros();
        let (kind, refusal) = words::NO_CONNECTION;
        let answer = Some(Answered { at: now, kind, text: refusal.to_owned() });
        let request = Request { server: at, token: Token(0), text: text.to_owned(), answer };
        self.requests.add(&mut self.window, now, request);
    }

    fn open_request(&mut self, at: usize, token: Token) -> Option<&mut Request> {
        let mut requests = self.requests.items.iter_mut().rev().map(|timed| &mut timed.item);
        requests.find(|request| request.server == at && request.token == token && request.answer.is_none())
    }

    /// Looks at an event that a replica is about to get.
    pub(crate) fn before_step(&mut self, at: usize, shot: Shot<'_>, event: &Event) {
        // A tick ends many turns, and says less than the event before it.
        let is_same_turn = self.now == shot.now && self.latest.as_ref().is_some_and(|(last, _)| *last == at);
        if !(is_same_turn && matches!(event, Event::Tick)) {
            self.latest = Some((at, event.clone()));
        }
        if !self.reach(shot.now) {
            return;
        }
        self.servers[at].before_step(shot, event);
        match event {
            Event::Propose { token, command, .. } => self.asks(at, *token, || describe::command(command)),
            Event::Query { token, .. } => self.asks(at, *token, || "read".to_owned()),
            _ => {}
        }
    }

    /// Looks at a replica in the middle of a turn, which a failed check may end.
    pub(crate) fn after_step(&mut self, at: usize, shot: Shot<'_>) {
        self.servers[at].note_state(&mut self.window, shot);
    }

    /// Looks at the actions that a replica has returned.
    pub(crate) fn after_drain(&mut self, at: usize, shot: Shot<'_>, actions: &[Action]) {
        if !self.reach(shot.now) {
            return;
        }
        let now = shot.now.as_micros();
        let id = shot.replica.consensus().id();
        // Causes stand before their effects, which is not the order of the actions.
        let mut lines: Vec<String> = actions.iter().filter_map(|action| words::noticed(id, action)).collect();
        lines.extend(self.servers[at].after_drain(&mut self.window, shot, actions));
        for action in actions {
            if let Action::Send { to, message } = action {
                lines.extend(words::sent(id, to, message));
            } else if let Action::Answer { token, reply } = action
                && let Some(request) = self.open_request(at, *token)
            {
                let (kind, text) = words::reply(reply);
                lines.push(format!("{id} answers “{}”. {text}", request.text));
                request.answer = Some(Answered { at: now, kind, text });
            }
        }
        for text in lines {
            self.lines.add(&mut self.window, now, Line { server: Some(at), text, outside: false });
        }
    }

    /// Notes that a message is sent now. It counts as lost until [`Film::under_way`] is called.
    pub(crate) fn sends(&mut self, from: usize, to: usize, message: &Message) {
        let (kind, label) = words::message(message);
        let flight = Flight { from, to, kind, label, arrives: None, lost: true };
        self.messages.add(&mut self.window, self.now.as_micros(), flight);
    }

    /// Notes when the message that was just sent is due.
    pub(crate) fn under_way(&mut self, arrives: Time) {
        if let Some(flight) =
            self.messages.items.back_mut().filter(|flight| flight.at == self.now.as_micros())
        {
            flight.item.arrives = Some(arrives.as_micros());
            flight.item.lost = false;
        }
    }

    /// Notes that a message which is due now does not arrive.
    pub(crate) fn loses(&mut self, from: usize, to: usize) {
        let due = Some(self.now.as_micros());
        let mut flights = self.messages.items.iter_mut().rev().map(|timed| &mut timed.item);
        if let Some(flight) = flights.find(|it| (it.from, it.to, it.arrives) == (from, to, due) && !it.lost) {
            flight.lost = true;
        }
    }
}
