//! The timeline that the playground's page animates: the timestamped states, messages and captions of a run.
//! The page's JavaScript calls it a film.
//!
//! Capturing only reads the replicas, so it never changes a run. The size is bounded: for a long run, only
//! the part around one moment is kept.

mod descriptions;
mod rpc;
mod server;
mod track;

use std::cell::RefCell;
use std::rc::Rc;

use raft_core::describe;
use raft_core::message::Message;
use raft_core::replica::{Action, Event, Token};
use raft_core::types::{NodeId, Time};
use serde::Serialize;

use rpc::Rpc;
use server::ServerTracks;
pub(crate) use server::{HostState, ReplicaSample};
use track::{TimeWindow, Track};

/// A timeline that is being captured. It is shared, so that it outlives a simulation that panics.
pub(crate) type SharedTimeline = Rc<RefCell<Timeline>>;

/// How far a timeline goes beyond its target, in microseconds.
const LOOKAHEAD_MICROS: u64 = 5_000_000;

#[derive(Serialize)]
pub(crate) struct Timeline {
    #[serde(flatten)]
    window: TimeWindow,
    servers: Vec<ServerTracks>,
    messages: Track<MessageSpan>,
    lines: Track<Caption>,
    requests: Track<ClientRequest>,
    /// The latest time that the run has reached.
    #[serde(skip)]
    now: Time,
    /// The latest event, and the position of the server that got it.
    #[serde(skip)]
    latest: Option<(usize, Event)>,
}

/// A message. Servers are named by their positions.
#[derive(Debug, Serialize)]
struct MessageSpan {
    from: usize,
    to: usize,
    kind: &'static str,
    label: String,
    rpc: Rpc,
    /// `None` if it never entered the network.
    arrives: Option<u64>,
    lost: bool,
    /// When the user dropped it.
    #[serde(skip_serializing_if = "Option::is_none")]
    dropped: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Caption {
    server: Option<usize>,
    text: String,
    /// Whether this was done to the cluster, not by it.
    outside: bool,
}

/// A client's request.
#[derive(Debug, Serialize)]
struct ClientRequest {
    server: usize,
    #[serde(skip)]
    token: Token,
    text: String,
    answer: Option<ClientResponse>,
}

#[derive(Debug, Serialize)]
struct ClientResponse {
    at: u64,
    kind: &'static str,
    text: String,
}

impl Timeline {
    /// Begins a timeline of the time around `target`. Without one, it keeps the end of the run.
    pub(crate) fn new(target: Option<Time>) -> Timeline {
        let target = target.map_or(u64::MAX, Time::as_micros);
        Timeline {
            window: TimeWindow { target, from: 0, until: target.saturating_add(LOOKAHEAD_MICROS) },
            servers: Vec::new(),
            messages: Track::new(1500),
            lines: Track::new(1000),
            requests: Track::new(400),
            now: Time::ZERO,
            latest: None,
        }
    }

    /// The time after which the timeline needs nothing more.
    pub(crate) fn until(&self) -> Time {
        Time::from_micros(self.window.until)
    }

    /// The latest time that the run has reached.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// Advances to a time. Returns whether the timeline still accepts events.
    pub(crate) fn reach(&mut self, now: Time) -> bool {
        self.now = now;
        now <= self.until()
    }

    /// Notes that the run begins only at this time.
    pub(crate) fn begin_at(&mut self, begin: Time) {
        self.window.from = begin.as_micros();
    }

    /// Ends the timeline at the time that the run has reached, or before.
    pub(crate) fn finish(&mut self) {
        self.window.until = self.window.until.min(self.now.as_micros());
    }

    /// Returns the position of a server, which it gets when it is first named.
    pub(crate) fn position(&mut self, id: &NodeId) -> usize {
        self.servers.iter().position(|server| server.id == *id).unwrap_or_else(|| {
            self.servers.push(ServerTracks::new(id.clone()));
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

    /// Adds a caption about something that was done to the cluster.
    pub(crate) fn add_caption(&mut self, server: Option<usize>, text: String) {
        self.lines.add(&mut self.window, self.now.as_micros(), Caption { server, text, outside: true });
    }

    /// Notes the state of a host. Returns the state before, if it differs.
    pub(crate) fn machine(&mut self, at: usize, machine: &HostState) -> Option<HostState> {
        let track = &mut self.servers[at].machines;
        if track.last() == Some(machine) {
            return None;
        }
        let before = track.last().cloned();
        track.add(&mut self.window, self.now.as_micros(), machine.clone());
        if !machine.up {
            let (kind, text) = descriptions::CONNECTION_LOST;
            let open = self.requests.items.iter_mut().filter(|request| request.item.server == at);
            for request in open.filter(|request| request.item.answer.is_none()) {
                request.item.answer =
                    Some(ClientResponse { at: self.now.as_micros(), kind, text: text.to_owned() });
            }
        }
        before
    }

    /// Notes a client's request, unless it is known.
    pub(crate) fn record_request(&mut self, at: usize, token: Token, text: impl FnOnce() -> String) {
        if self.open_request(at, token).is_none() {
            let request = ClientRequest { server: at, token, text: text(), answer: None };
            self.requests.add(&mut self.window, self.now.as_micros(), request);
        }
    }

    /// Notes a client's request to a server that is down.
    pub(crate) fn record_failed_request(&mut self, at: usize, text: &str) {
        let now = self.now.as_micros();
        let (kind, refusal) = descriptions::NO_CONNECTION;
        let answer = Some(ClientResponse { at: now, kind, text: refusal.to_owned() });
        let request = ClientRequest { server: at, token: Token(0), text: text.to_owned(), answer };
        self.requests.add(&mut self.window, now, request);
    }

    fn open_request(&mut self, at: usize, token: Token) -> Option<&mut ClientRequest> {
        let mut requests = self.requests.items.iter_mut().rev().map(|timed| &mut timed.item);
        requests.find(|request| request.server == at && request.token == token && request.answer.is_none())
    }

    /// Looks at an event that a replica is about to get.
    pub(crate) fn before_step(&mut self, at: usize, sample: ReplicaSample<'_>, event: &Event) {
        // A tick ends many turns, and is less informative than the event before it.
        let is_same_turn =
            self.now == sample.now && self.latest.as_ref().is_some_and(|(last, _)| *last == at);
        if !(is_same_turn && matches!(event, Event::Tick)) {
            self.latest = Some((at, event.clone()));
        }
        if !self.reach(sample.now) {
            return;
        }
        self.servers[at].before_step(sample, event);
        match event {
            Event::Propose { token, command, .. } => {
                self.record_request(at, *token, || describe::command(command))
            }
            Event::Query { token, .. } => self.record_request(at, *token, || "read".to_owned()),
            _ => {}
        }
    }

    /// Looks at a replica in the middle of a turn, which a failed check may end.
    pub(crate) fn after_step(&mut self, at: usize, sample: ReplicaSample<'_>) {
        self.servers[at].note_state(&mut self.window, sample);
    }

    /// Looks at the actions that a replica has returned.
    pub(crate) fn after_drain(&mut self, at: usize, sample: ReplicaSample<'_>, actions: &[Action]) {
        if !self.reach(sample.now) {
            return;
        }
        let now = sample.now.as_micros();
        let id = sample.replica.consensus().id();
        // Causes are listed before their effects, which is not the order of the actions.
        let mut lines: Vec<String> =
            actions.iter().filter_map(|action| descriptions::describe_notice(id, action)).collect();
        lines.extend(self.servers[at].after_drain(&mut self.window, sample, actions));
        for action in actions {
            if let Action::Send { to, message } = action {
                lines.extend(descriptions::describe_sent(id, to, message));
            } else if let Action::Answer { token, reply } = action
                && let Some(request) = self.open_request(at, *token)
            {
                let (kind, text) = descriptions::reply(reply);
                lines.push(format!("{id} responds to “{}”. {text}", request.text));
                request.answer = Some(ClientResponse { at: now, kind, text });
            }
        }
        for text in lines {
            self.lines.add(&mut self.window, now, Caption { server: Some(at), text, outside: false });
        }
    }

    /// Notes that a message is sent now. It counts as lost until [`Timeline::under_way`] is called.
    pub(crate) fn sends(&mut self, from: usize, to: usize, message: &Message) {
        let (kind, label) = descriptions::message(message);
        let rpc = Rpc::of(&self.servers[from].id, message);
        let flight = MessageSpan { from, to, kind, label, rpc, arrives: None, lost: true, dropped: None };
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

    /// Notes that the user drops a message in flight. `position` counts from 0, in the order of arrival.
    pub(crate) fn record_user_drop(&mut self, from: usize, to: usize, position: usize) {
        let now = Some(self.now.as_micros());
        let flights = self.messages.items.iter_mut().map(|timed| &mut timed.item);
        let mut queued: Vec<_> = flights
            .filter(|it| (it.from, it.to, it.dropped) == (from, to, None) && it.arrives > now)
            .collect();
        queued.sort_by_key(|flight| flight.arrives);
        if let Some(flight) = queued.get_mut(position) {
            flight.lost = true;
            flight.dropped = now;
        }
    }

    /// Notes that a message which is due now does not arrive.
    pub(crate) fn record_drop(&mut self, from: usize, to: usize) {
        let due = Some(self.now.as_micros());
        let mut flights = self.messages.items.iter_mut().rev().map(|timed| &mut timed.item);
        if let Some(flight) = flights.find(|it| (it.from, it.to, it.arrives) == (from, to, due) && !it.lost) {
            flight.lost = true;
        }
    }
}
