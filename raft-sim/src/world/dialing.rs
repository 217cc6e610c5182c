//! Opens connections as a node does. A process has one dialer for each peer's name, which tries the addresses
//! of that peer's route. Whichever host is at an address responds, if it runs under that name.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::consensus::{NameInUse, PeerProcess, PeerRoute};
use raft_core::message::Message;
use raft_core::replica::{Event, Observation};
use raft_core::types::{LogIndex, NodeId, Term, Time};

use super::World;
use super::events::SimEvent;
use crate::fault::Fault;

/// An attempt fails after this time if its packets are dropped.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The dialers of a process.
#[derive(Debug, Default)]
pub(crate) struct Dialers {
    by_name: BTreeMap<NodeId, Dialer>,
    /// The state from which the routes were computed. `None` after an event that may change them.
    routed_for: Option<(LogIndex, Option<Term>, bool, bool)>,
    /// Whether a member has refused the process as a copy. It then opens no more connections.
    is_refused_as_copy: bool,
}

#[derive(Debug)]
struct Dialer {
    /// Identifies the dialer in the world. Events for an earlier one are ignored.
    number: u64,
    route: PeerRoute,
    /// How many attempts have failed.
    failures: usize,
    backoff: Duration,
    /// The host of the present or last connection.
    host: Option<usize>,
    /// The process at the other end, while the connection is open.
    connected: Option<PeerProcess>,
    /// Whether the next search for the owner of the name is scheduled.
    is_searching: bool,
    /// When the dialer ends, if the peer is no member.
    ends: Option<Time>,
}

/// What a dialer does next.
#[derive(Debug)]
pub(crate) enum DialStep {
    Connect,
    /// The attempt at this address fails.
    Fail(String),
    FindOwner,
    End,
}

impl Dialers {
    pub(super) fn is_refused_as_copy(&self) -> bool {
        self.is_refused_as_copy
    }

    /// Notes an event of the replica, which may change its routes.
    pub(super) fn note(&mut self, event: &Event) {
        if matches!(event, Event::Received { message: Message::Hello(_), .. } | Event::Disconnected { .. }) {
            self.routed_for = None;
        }
    }
}

impl World {
    /// The host to which a server's messages for a peer go, or went last.
    pub(super) fn host_of(&self, from: usize, peer: &NodeId) -> usize {
        let dialed = self.nodes[from].dialers.by_name.get(peer).and_then(|dialer| dialer.host);
        dialed.or_else(|| self.nodes.iter().position(|node| node.id == *peer)).expect("a server of the world")
    }

    /// Adapts a server's dialers to its routes.
    pub(super) fn follow_routes(&mut self, at: usize) {
        let Some(consensus) = self.nodes[at].replica.as_ref().map(|it| it.consensus()) else { return };
        let index = consensus.configuration_index();
        let term = consensus.log().term_at(index);
        let state = (index, term, consensus.has_new_directory(), consensus.has_outdated_configuration());
        if self.nodes[at].dialers.routed_for == Some(state) {
            return;
        }
        let routes = consensus.routes();
        let dialers = &mut self.nodes[at].dialers;
        dialers.routed_for = Some(state);
        let unwanted =
            dialers.by_name.iter().filter(|(id, it)| it.ends.is_none() && !routes.contains_key(*id));
        for peer in unwanted.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.linger(at, &peer);
        }
        for (peer, route) in routes {
            self.set_route(at, &peer, route);
        }
    }

    /// Connects to a removed server for a while, to tell it of its removal.
    pub(super) fn notify_removed(&mut self, from: usize, peer: &NodeId, address: &str) {
        let is_wanted = self.nodes[from].dialers.by_name.get(peer).is_some_and(|it| it.ends.is_none());
        if !address.is_empty() && !is_wanted {
            self.set_route(from, peer, PeerRoute::to_former_member(address));
            self.linger(from, peer);
        }
    }

    fn dialer(&mut self, from: usize, peer: &NodeId) -> &mut Dialer {
        self.nodes[from].dialers.by_name.get_mut(peer).expect("the process has this dialer")
    }

    fn set_route(&mut self, from: usize, peer: &NodeId, route: PeerRoute) {
        if let Some(dialer) = self.nodes[from].dialers.by_name.get_mut(peer) {
            dialer.route = route;
            dialer.ends = None;
            return self.schedule_search(from, peer);
        }
        self.dialers_created += 1;
        let dialer = Dialer {
            number: self.dialers_created,
            route,
            failures: 0,
            backoff: PeerRoute::INITIAL_BACKOFF,
            host: None,
            connected: None,
            is_searching: false,
            ends: None,
        };
        self.nodes[from].dialers.by_name.insert(peer.clone(), dialer);
        self.schedule_attempt(from, peer, Duration::ZERO);
    }

    fn linger(&mut self, from: usize, peer: &NodeId) {
        self.dialer(from, peer).ends = Some(self.now + PeerRoute::LINGER);
        self.schedule_step(from, peer, PeerRoute::LINGER, DialStep::End);
    }

    fn schedule_step(&mut self, from: usize, peer: &NodeId, after: Duration, step: DialStep) {
        let dialer = self.dialer(from, peer).number;
        self.queue.put(self.now + after, SimEvent::Dial { from, peer: peer.clone(), dialer, step });
    }

    fn schedule_attempt(&mut self, from: usize, peer: &NodeId, after: Duration) {
        let handshake = if self.links.has_dial_timeouts { self.way() * 4 } else { Duration::ZERO };
        self.schedule_step(from, peer, after + handshake, DialStep::Connect);
    }

    fn schedule_search(&mut self, from: usize, peer: &NodeId) {
        let dialer = self.dialer(from, peer);
        let may_find = |it: &PeerProcess| !dialer.route.alternatives_to(it).is_empty();
        if !dialer.is_searching && dialer.connected.as_ref().is_some_and(may_find) {
            dialer.is_searching = true;
            self.schedule_step(from, peer, PeerRoute::OWNER_PROBE_INTERVAL, DialStep::FindOwner);
        }
    }

    /// Lets a dialer take a step, unless it has ended.
    pub(super) fn dial(&mut self, from: usize, peer: &NodeId, number: u64, step: DialStep) {
        let node = &self.nodes[from];
        if node.dialers.by_name.get(peer).is_none_or(|dialer| dialer.number != number) {
            return;
        }
        if let Some(wait) = self.wait_for_pause(from) {
            return self.schedule_step(from, peer, wait, step);
        }
        match step {
            DialStep::Connect if node.dialers.is_refused_as_copy => {}
            DialStep::Connect => self.attempt(from, peer),
            DialStep::Fail(address) => self.fail_attempt(from, peer, address),
            DialStep::FindOwner => self.find_owner(from, peer),
            DialStep::End if node.dialers.by_name[peer].ends.is_some_and(|ends| ends <= self.now) => {
                self.close(from, peer, false);
                self.nodes[from].dialers.by_name.remove(peer);
            }
            DialStep::End => {}
        }
    }

    /// If a process is paused, how long to wait before looking again. Healing can end a long pause early.
    fn wait_for_pause(&self, at: usize) -> Option<Duration> {
        let paused_until = self.nodes[at].paused_until;
        (paused_until > self.now).then(|| paused_until.since(self.now).min(CONNECT_TIMEOUT))
    }

    fn attempt(&mut self, from: usize, peer: &NodeId) {
        if self.faults.strikes(Fault::SlowDial) {
            let after = Duration::from_millis(self.faults.dice(Fault::SlowDial).between(1, 1000));
            return self.schedule_step(from, peer, after, DialStep::Connect);
        }
        let Dialer { route, failures, .. } = self.dialer(from, peer);
        let address = route.addresses[*failures % route.addresses.len()].clone();
        let Some(to) = self.reachable_host(from, &address) else {
            let after = if self.links.has_dial_timeouts { CONNECT_TIMEOUT } else { Duration::ZERO };
            return self.schedule_step(from, peer, after, DialStep::Fail(address));
        };
        if self.nodes[to].is_up()
            && let Some(wait) = self.wait_for_pause(to)
        {
            return self.schedule_step(from, peer, wait, DialStep::Connect);
        }
        match self.handshake(from, peer, to) {
            Ok(()) => self.open(from, to),
            Err(refusal) => {
                self.nodes[from].dialers.is_refused_as_copy |=
                    matches!(refusal, Some(NameInUse::ByOriginal(_)));
                self.fail_attempt(from, peer, address);
            }
        }
    }

    fn fail_attempt(&mut self, from: usize, peer: &NodeId, address: String) {
        let max =
            if self.links.has_dial_timeouts { PeerRoute::MAX_BACKOFF } else { PeerRoute::INITIAL_BACKOFF };
        let dialer = self.dialer(from, peer);
        let backoff = dialer.backoff;
        dialer.failures += 1;
        dialer.backoff = max.min(backoff * 2);
        self.schedule_attempt(from, peer, backoff);
        let consensus = self.nodes[from].replica.as_ref().expect("it has dialers").consensus();
        if consensus.awaits_handshakes() {
            self.observe(from, Observation::DialFailed { peer: peer.clone(), address });
            self.drain(from);
        }
    }

    /// The host at an address, unless packets to it are dropped.
    fn reachable_host(&self, from: usize, address: &str) -> Option<usize> {
        let host = self.nodes.iter().find(|node| node.is_in_use && node.address == address)?;
        let is_reachable = host.has_power && host.resolves_from <= self.now;
        (is_reachable && self.network.is_whole(from, host.at)).then_some(host.at)
    }

    fn process_on(&self, at: usize) -> PeerProcess {
        let node = &self.nodes[at];
        let number = Some(node.generation << 8 | at as u64);
        PeerProcess { address: node.address.clone(), number, incarnation: Some(node.incarnation) }
    }

    fn runs_as(&self, at: usize, name: &NodeId) -> bool {
        let node = &self.nodes[at];
        node.id == *name && node.is_up() && !node.has_failed()
    }

    /// Checks that the process on a host accepts a connection. An error says if the caller's name is in use.
    fn handshake(&self, from: usize, peer: &NodeId, to: usize) -> Result<(), Option<NameInUse>> {
        if !self.runs_as(to, peer) || self.refuses_release(from, to) {
            return Err(None);
        }
        let name = &self.nodes[from].id;
        let acceptor = &self.nodes[to];
        let caller = PeerProcess { address: self.nodes[from].advertised.clone(), ..self.process_on(from) };
        let route = acceptor.replica.as_ref().expect("it runs").consensus().route_to(name);
        let connected = acceptor.dialers.by_name.get(name).and_then(|dialer| dialer.connected.as_ref());
        let probed = route.to_probe(&caller, connected);
        let hosts = probed.iter().filter_map(|address| self.reachable_host(to, address));
        let responders: Vec<PeerProcess> =
            hosts.filter(|host| self.runs_as(*host, name)).map(|host| self.process_on(host)).collect();
        route.refusal(&caller, &responders).map_or(Ok(()), |refusal| Err(Some(refusal)))
    }

    fn open(&mut self, from: usize, to: usize) {
        let peer = self.nodes[to].id.clone();
        let process = self.process_on(to);
        let address = process.address.clone();
        let dialer = self.dialer(from, &peer);
        dialer.host = Some(to);
        dialer.connected = Some(process);
        dialer.backoff = PeerRoute::INITIAL_BACKOFF;
        self.schedule_search(from, &peer);
        let link = self.network.link(from, to);
        link.is_open = true;
        link.is_dead = false;
        link.last_arrival = Time::ZERO;
        link.leads_to = (self.nodes[to].generation, self.nodes[to].release);
        link.stream += 1;
        for namesake in 0..self.nodes.len() {
            if namesake != to && self.nodes[namesake].id == peer {
                self.break_stream(namesake, from, Duration::ZERO, true);
            }
        }
        let acceptor = self.nodes[to].replica.as_ref().expect("it runs").consensus();
        let report = Box::new(acceptor.disk_report(self.nodes[from].release));
        self.note_rollback_report(from, (&peer, self.nodes[to].incarnation), &report.disks);
        if let Some(&old) = self.disaster.as_ref().and_then(|disaster| disaster.recovered_from.get(&to)) {
            self.observe(
                from,
                Observation::Recovered { peer: peer.clone(), disk: report.incarnation, from: old },
            );
        }
        self.observe(from, Observation::Handshake { peer: peer.clone(), address, report });
        self.enqueue_event(from, Event::Connected { peer });
    }

    /// Moves a connection to a process that has a better claim to the peer's name, if one responds.
    fn find_owner(&mut self, from: usize, peer: &NodeId) {
        self.dialer(from, peer).is_searching = false;
        let Dialer { route, connected: Some(connected), .. } = &self.nodes[from].dialers.by_name[peer] else {
            return;
        };
        let addresses = route.alternatives_to(connected);
        let owner = addresses.iter().filter_map(|address| self.reachable_host(from, address)).find(|to| {
            self.handshake(from, peer, *to).is_ok() && route.prefers(&self.process_on(*to), connected)
        });
        let Some(owner) = owner else { return self.schedule_search(from, peer) };
        self.close(from, peer, false);
        self.open(from, owner);
    }

    fn close(&mut self, from: usize, peer: &NodeId, process_died: bool) {
        let dialer = self.dialer(from, peer);
        let Some(to) = dialer.connected.take().and(dialer.host) else { return };
        let link = self.network.link(from, to);
        link.is_open = false;
        link.is_dead = true;
        self.enqueue_event(from, Event::Disconnected { peer: peer.clone(), process_died });
    }

    /// Tells a process that its connection has ended. The process then opens a new one.
    pub(super) fn ended(&mut self, from: usize, to: usize, stream: u64, process_died: bool) {
        let link = self.network.link(from, to);
        if link.stream != stream || !link.is_open {
            return;
        }
        let mut dialers = self.nodes[from].dialers.by_name.iter();
        let found = dialers.find(|(_, dialer)| dialer.connected.is_some() && dialer.host == Some(to));
        let peer = found.expect("an open connection has a dialer").0.clone();
        self.close(from, &peer, process_died);
        let after =
            if self.links.has_dial_timeouts { PeerRoute::INITIAL_BACKOFF } else { Duration::from_millis(1) };
        self.schedule_attempt(from, &peer, after);
    }
}
