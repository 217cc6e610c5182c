//! A state of the whole cluster, and the transition to the next one.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use raft_core::message::Message;
use raft_core::replica::Role;
use raft_core::types::{LogIndex, Term};

use crate::action::{Action, Kind, Way};
use crate::bounds::Bounds;
use crate::fingerprint::mix;
use crate::names::{Place, Renaming};
use crate::packet::Packet;
use crate::past::Past;
use crate::properties;
use crate::rules::{Broken, Rule};
use crate::server::{Input, Output, Server, Step, fresh_servers};
use crate::steps::Steps;
use crate::view::View;

/// How often each kind of step may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Remaining {
    pub(crate) faults: u8,
    pub(crate) entries: u8,
    pub(crate) heartbeats: u8,
    pub(crate) overtakes: u8,
    pub(crate) duplicates: u8,
    pub(crate) crashes: u8,
    pub(crate) slow_disks: u8,
    pub(crate) step_downs: u8,
    pub(crate) reads: u8,
}

impl Remaining {
    fn of(bounds: &Bounds) -> Remaining {
        let Bounds { faults, entries, heartbeats, overtakes, duplicates, .. } = *bounds;
        let Bounds { crashes, slow_disks, step_downs, reads, .. } = *bounds;
        let remaining = Remaining {
            faults,
            entries,
            heartbeats,
            overtakes,
            duplicates,
            crashes,
            slow_disks,
            step_downs,
            reads,
        };
        if faults > 0 { remaining } else { Remaining { entries, heartbeats, reads, ..Remaining::default() } }
    }
}

impl Remaining {
    /// Counts a fault. After the last one, no fault of any kind may happen.
    fn count_fault(&mut self) {
        self.faults = self.faults.saturating_sub(1);
        if self.faults == 0 {
            let Remaining { entries, heartbeats, reads, .. } = *self;
            *self = Remaining { entries, heartbeats, reads, ..Remaining::default() };
        }
    }
}

/// A state of the cluster.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) servers: Vec<Arc<Server>>,
    pub(crate) packets: Vec<Arc<Packet>>,
    pub(crate) remaining: Remaining,
    past: Arc<Past>,
    /// The fingerprints of `past` after each renaming of the servers.
    past_fingerprints: Arc<[u64]>,
    /// The rule that the last step broke, if any.
    pub(crate) broken: Option<Broken>,
    /// The state's fingerprint, which is the same after any renaming of the servers.
    fingerprint: u64,
}

/// The checker compares states by their fingerprint.
impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Cluster) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let views: Vec<_> = self.views().collect();
        f.debug_struct("Cluster").field("servers", &views).field("packets", &self.packets).finish()
    }
}

impl Cluster {
    /// The initial state: connected servers that know each other, with empty logs.
    pub(crate) fn fresh(steps: &Steps) -> Cluster {
        let bounds = steps.bounds();
        let renamings = steps.renamings();
        let mut cluster = Cluster {
            servers: fresh_servers(bounds.servers),
            packets: Vec::new(),
            remaining: Remaining::of(bounds),
            past: Arc::default(),
            past_fingerprints: Arc::from([]),
            broken: None,
            fingerprint: 0,
        };
        cluster.note_past(renamings);
        cluster.fingerprint = cluster.smallest_fingerprint(renamings);
        cluster
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub(crate) fn server(&self, place: Place) -> &Arc<Server> {
        &self.servers[place.at()]
    }

    /// The observable state of a server.
    #[must_use]
    pub fn view(&self, place: Place) -> &View {
        &self.servers[place.at()].view
    }

    /// The observable state of all servers.
    pub fn views(&self) -> impl Iterator<Item = (Place, &View)> {
        (0..).map(Place).zip(self.servers.iter().map(|server| &server.view))
    }

    /// The number of messages in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.packets.len()
    }

    pub(crate) fn past(&self) -> &Past {
        &self.past
    }

    pub(crate) fn past_mut(&mut self) -> &mut Past {
        Arc::make_mut(&mut self.past)
    }

    fn note_past(&mut self, renamings: &[Renaming]) {
        self.past_fingerprints = renamings.iter().map(|renaming| self.past.fingerprint(renaming)).collect();
    }

    /// Forgets votes that are durable, or whose term is over on the voter's disk. The server itself remembers
    /// those.
    fn forget_what_is_durable(&mut self) {
        let is_durable = |voter: Place, term: Term, candidate: Place| {
            let View { durable_term, durable_vote, .. } = self.view(voter);
            *durable_term > term || (*durable_term == term && *durable_vote == Some(candidate))
        };
        let votes = &self.past.votes;
        if votes.iter().any(|((voter, term), candidate)| is_durable(*voter, *term, *candidate)) {
            let kept =
                votes.iter().filter(|((voter, term), candidate)| !is_durable(*voter, *term, **candidate));
            let kept = kept.map(|(vote, candidate)| (*vote, *candidate)).collect();
            self.past_mut().votes = kept;
        }
    }

    /// Returns the smallest of the state's fingerprints after all renamings. The order of messages counts
    /// only within a link.
    fn smallest_fingerprint(&self, renamings: &[Renaming]) -> u64 {
        let remaining = {
            let mut hasher = std::hash::DefaultHasher::new();
            (self.remaining, self.broken.as_ref().map(|broken| broken.rule)).hash(&mut hasher);
            hasher.finish()
        };
        let fingerprint = |(nth, renaming): (usize, &Renaming)| {
            let servers = self.servers.iter().map(|server| mix(server.fingerprints[nth]));
            let packets = self.packets.iter().enumerate().map(|(at, packet)| {
                let ahead = self.packets[..at].iter().filter(|other| other.same_link(packet)).count();
                mix(packet.fingerprint(renaming) ^ ahead as u64)
            });
            let sum = servers.chain(packets).fold(0u64, u64::wrapping_add);
            mix(sum ^ mix(remaining ^ mix(self.past_fingerprints[nth])))
        };
        renamings.iter().enumerate().map(fingerprint).min().unwrap_or_default()
    }

    /// Returns the state after an action. Returns `None` if the action changes nothing, or if another action
    /// has the same effect.
    pub(crate) fn next(&self, steps: &Steps, action: &Action) -> Option<Cluster> {
        let server = action.server;
        let before = self.server(server);
        let input = input(steps.bounds(), action);
        let step = steps.run(before, &input, !action.slow);
        let quiet = step.server.key == before.key && step.outputs.is_empty() && step.failed.is_none();
        // A message that changes nothing can stay in flight. A disk with nothing to write cannot be slow.
        if quiet || (action.slow && !step.server.waits_for_disk()) {
            return None;
        }
        let mut next = self.clone();
        next.spend(action, before);
        if let Kind::Deliver(packet, way) = &action.kind {
            next.take(packet, *way);
        }
        let verdict = next.absorb(steps, server, &step, before, &input);
        let verdict = verdict.and_then(|()| match action.kind {
            Kind::Crash { .. } => next.tell_peers(steps, server),
            _ => Ok(()),
        });
        next.broken = verdict.err();
        next.forget_what_is_durable();
        if *next.past != *self.past {
            next.note_past(steps.renamings());
        }
        next.fingerprint = next.smallest_fingerprint(steps.renamings());
        Some(next)
    }

    /// Subtracts an action from the bounds.
    fn spend(&mut self, action: &Action, before: &Server) {
        let remaining = &mut self.remaining;
        let slow = action.slow && !before.waits_for_disk();
        let count = match &action.kind {
            Kind::Timeout if before.view.role == Role::Leader => Some(&mut remaining.step_downs),
            Kind::Deliver(_, Way::Twice) => Some(&mut remaining.duplicates),
            Kind::Deliver(_, Way::Overtaking) => Some(&mut remaining.overtakes),
            Kind::Crash { .. } => Some(&mut remaining.crashes),
            _ => None,
        };
        let mut faults = u8::from(slow) + u8::from(count.is_some());
        remaining.slow_disks -= u8::from(slow);
        if let Some(count) = count {
            *count -= 1;
        }
        match &action.kind {
            Kind::Heartbeat => remaining.heartbeats -= 1,
            Kind::Propose(_) => remaining.entries -= 1,
            Kind::Read(_) => {
                remaining.reads -= 1;
                let acknowledged = self.past.acknowledged;
                self.past_mut().reads.push(acknowledged);
            }
            _ => {}
        }
        while faults > 0 {
            faults -= 1;
            self.remaining.count_fault();
        }
    }

    /// Removes a message from its link. If it will arrive twice, it goes to the end of the link.
    fn take(&mut self, packet: &Arc<Packet>, way: Way) {
        let at = self.packets.iter().position(|other| other.is_like(packet)).expect("it is in flight");
        let mut position = 0;
        self.packets.retain(|other| {
            let earlier = position < at && other.same_link(packet);
            let this = position == at;
            position += 1;
            !this && (!earlier || way == Way::Overtaking)
        });
        if way == Way::Twice {
            self.packets.push(Arc::clone(packet));
        }
    }

    /// Closes and reopens the connections to a crashed server. Clients' forwarded requests are lost with
    /// them.
    fn tell_peers(&mut self, steps: &Steps, crashed: Place) -> Result<(), Broken> {
        let ended =
            |packet: &Packet| packet.is_client_traffic() && (packet.from == crashed || packet.to == crashed);
        self.packets.retain(|packet| !ended(packet));
        for peer in Place::all(u8::try_from(self.servers.len()).expect("a handful")) {
            if peer != crashed {
                let before = Arc::clone(self.server(peer));
                let input = Input::Restarted(crashed);
                let step = steps.run(&before, &input, !before.waits_for_disk());
                self.absorb(steps, peer, &step, &before, &input)?;
            }
        }
        Ok(())
    }

    /// Applies the result of a server's step to the cluster, and checks the rules.
    fn absorb(
        &mut self,
        steps: &Steps,
        server: Place,
        step: &Step,
        before: &Server,
        input: &Input,
    ) -> Result<(), Broken> {
        let broken = |rule, how: &str| Broken { rule, how: how.to_owned() };
        if let Some(failed) = &step.failed {
            return Err(broken(Rule::Assertions, &format!("{server}: {failed}")));
        }
        self.servers[server.at()] = Arc::clone(&step.server);
        let view = &step.server.view;
        let bounds = steps.bounds();
        let servers = &self.servers;
        self.packets.retain(|packet| {
            let ends = packet.from == server || packet.to == server;
            !ends || !packet.is_dead(&servers[packet.from.at()].view, &servers[packet.to.at()].view, bounds)
        });
        let mut answers = Ok(());
        for output in &step.outputs {
            match output {
                Output::Send(packet) => self.send(packet, before, steps.bounds())?,
                Output::Done { .. } | Output::Found { .. } if answers.is_err() => {}
                Output::Done { index } => answers = self.acknowledge(*index),
                Output::Found { seen } => answers = self.answer_read(*seen),
            }
        }
        if let Some(how) = &step.spoke_too_soon {
            return Err(broken(Rule::DurableFirst, how));
        }
        harmless_pre_vote(server, &before.view, view, input)?;
        properties::step(server, &before.view, view, matches!(input, Input::Restart { .. }))?;
        let views: Vec<&View> = self.servers.iter().map(|server| &server.view).collect();
        properties::cluster(&views, &mut self.past, server)?;
        answers
    }

    fn send(&mut self, packet: &Arc<Packet>, before: &Server, bounds: &Bounds) -> Result<(), Broken> {
        let vote = match &packet.message {
            Message::RequestVote(r) if !r.pre_vote => Some((r.term, packet.from)),
            Message::VoteReply(r) if !r.pre_vote && r.refusal.is_none() => Some((r.term, packet.to)),
            _ => None,
        };
        if let Some((term, candidate)) = vote {
            let voter = packet.from;
            let durable = before.view.durable_vote.filter(|_| before.view.durable_term == term);
            let first = self.past.votes.get(&(voter, term)).copied().or(durable);
            if let Some(first) = first.filter(|first| *first != candidate) {
                let how = format!("{voter} voted for {first} and for {candidate} in term {term}");
                return Err(Broken { rule: Rule::OneVote, how });
            }
            if first.is_none() {
                self.past_mut().votes.insert((voter, term), candidate);
            }
        }
        if packet.is_dead(self.view(packet.from), self.view(packet.to), bounds) {
            return Ok(());
        }
        let mut link = self.packets.iter().enumerate().filter(|(_, other)| other.same_link(packet));
        let oldest = link.next().map(|(at, _)| at);
        let count = link.clone().count() + 1;
        let newest = link.next_back().map(|(at, _)| at).or(oldest);
        // Sending the same message twice in a row has no further effect.
        if newest.is_some_and(|at| self.packets[at].is_like(packet)) {
            return Ok(());
        }
        if let Some(oldest) = oldest.filter(|_| count >= usize::from(bounds.in_flight)) {
            self.packets.remove(oldest);
        }
        self.packets.push(Arc::clone(packet));
        Ok(())
    }

    /// Records that a client's command is acknowledged.
    fn acknowledge(&mut self, index: LogIndex) -> Result<(), Broken> {
        let known = self.views().find(|(_, view)| view.commit_index >= index);
        let entry = known.and_then(|(_, view)| view.log.get(properties::at(index)).cloned());
        let copies = entry.map_or(0, |entry| self.servers.iter().filter(|s| s.has_durable(&entry)).count());
        if copies < self.servers.len() / 2 + 1 {
            let how = format!("entry {index} was acknowledged with {copies} durable copies");
            return Err(Broken { rule: Rule::MajorityFirst, how });
        }
        let past = self.past_mut();
        past.acknowledged = past.acknowledged.max(index);
        Ok(())
    }

    /// Records the answer to a read. The model allows only one read at a time.
    fn answer_read(&mut self, seen: LogIndex) -> Result<(), Broken> {
        let past = self.past_mut();
        let due = past.reads.pop().unwrap_or_default();
        past.answered = true;
        if seen < due {
            let how = format!("a read saw the store as of {seen}, after {due} was acknowledged");
            return Err(Broken { rule: Rule::FreshRead, how });
        }
        Ok(())
    }
}

fn harmless_pre_vote(server: Place, before: &View, after: &View, input: &Input) -> Result<(), Broken> {
    let Input::Receive(packet) = input else { return Ok(()) };
    let asked = matches!(&packet.message, Message::RequestVote(request) if request.pre_vote);
    if asked && (before.term, before.voted_for) != (after.term, after.voted_for) {
        let how = format!("a pre-vote took {server} from term {} to {}", before.term, after.term);
        return Err(Broken { rule: Rule::HarmlessPreVote, how });
    }
    Ok(())
}

fn input(bounds: &Bounds, action: &Action) -> Input {
    match &action.kind {
        Kind::Timeout => Input::Timeout { pre_votes: bounds.pre_votes },
        Kind::Heartbeat => Input::Heartbeat,
        Kind::Deliver(packet, _) => Input::Receive(Arc::clone(packet)),
        Kind::Propose(number) => Input::Propose(u64::from(*number)),
        Kind::Read(number) => Input::Read(u64::from(*number)),
        Kind::Persist => Input::Persist,
        Kind::Crash { kept } => Input::Restart { kept: *kept },
    }
}
