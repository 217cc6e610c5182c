//! A state of the whole cluster, and the transition to the next one.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use raft_core::message::Message;
use raft_core::replica::Role;
use raft_core::types::{LogIndex, Term};

use crate::action::{Action, ActionKind, DeliveryOrder};
use crate::bounds::Bounds;
use crate::disk_loss::DiskLoss;
use crate::fingerprint::mix;
use crate::history_variables::HistoryVariables;
use crate::packet::Packet;
use crate::properties;
use crate::rules::{Rule, Violation};
use crate::schedule::Schedule;
use crate::server::{Input, Output, Server, StepResult, first_step};
use crate::server_view::ServerView;
use crate::step_cache::StepCache;
use crate::symmetry::{Permutation, ServerIndex};

/// How often each kind of step may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RemainingSteps {
    pub(crate) faults: u8,
    pub(crate) entries: u8,
    pub(crate) heartbeats: u8,
    pub(crate) overtakes: u8,
    pub(crate) duplicates: u8,
    pub(crate) crashes: u8,
    pub(crate) slow_disks: u8,
    pub(crate) step_downs: u8,
    pub(crate) partitions: u8,
    pub(crate) reads: u8,
}

impl RemainingSteps {
    fn of(bounds: &Bounds) -> RemainingSteps {
        let Bounds { faults, entries, heartbeats, overtakes, duplicates, .. } = *bounds;
        let Bounds { crashes, slow_disks, step_downs, partitions, reads, .. } = *bounds;
        let remaining = RemainingSteps {
            faults,
            entries,
            heartbeats,
            overtakes,
            duplicates,
            crashes,
            slow_disks,
            step_downs,
            partitions,
            reads,
        };
        if faults > 0 {
            remaining
        } else {
            RemainingSteps { entries, heartbeats, reads, ..RemainingSteps::default() }
        }
    }
}

impl RemainingSteps {
    /// Counts a fault. After the last one, no fault of any kind may happen.
    fn count_fault(&mut self) {
        self.faults = self.faults.saturating_sub(1);
        if self.faults == 0 {
            let RemainingSteps { entries, heartbeats, reads, .. } = *self;
            *self = RemainingSteps { entries, heartbeats, reads, ..RemainingSteps::default() };
        }
    }
}

/// A state of the cluster.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) servers: Vec<Arc<Server>>,
    pub(crate) packets: Vec<Arc<Packet>>,
    pub(crate) remaining: RemainingSteps,
    pub(crate) schedule: Schedule,
    /// Earlier states of all servers, to which a disk can be rolled back. The same in all states of a search.
    pub(crate) images: Arc<[Vec<Arc<Server>>]>,
    pub(crate) loss: Option<DiskLoss>,
    past: Arc<HistoryVariables>,
    /// The fingerprints of `past` after each permutation of the servers.
    past_fingerprints: Arc<[u64]>,
    /// The rule that the last step broke, if any.
    pub(crate) broken: Option<Violation>,
    /// The state's fingerprint, which is the same after any permutation of the servers.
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
    /// Servers with empty logs that have just opened their connections.
    pub(crate) fn connecting(steps: &StepCache) -> Cluster {
        let bounds = steps.bounds();
        let started: Vec<StepResult> = ServerIndex::all(bounds.servers)
            .map(|place| first_step(place, *bounds, steps.renamings()))
            .collect();
        let packets = started.iter().flat_map(|step| &step.outputs).filter_map(|output| match output {
            Output::Send(packet) => Some(Arc::clone(packet)),
            Output::Done { .. } | Output::Found { .. } => None,
        });
        let mut cluster = Cluster {
            servers: started.iter().map(|step| Arc::clone(&step.server)).collect(),
            packets: packets.collect(),
            remaining: RemainingSteps::of(bounds),
            schedule: Schedule::new(bounds),
            images: Arc::from([]),
            loss: None,
            past: Arc::default(),
            past_fingerprints: Arc::from([]),
            broken: None,
            fingerprint: 0,
        };
        cluster.record_history(steps.renamings());
        cluster.reset_bounds(steps);
        cluster
    }

    /// Makes this the initial state: earlier steps do not count towards the bounds.
    pub(crate) fn reset_bounds(&mut self, steps: &StepCache) {
        self.remaining = RemainingSteps::of(steps.bounds());
        self.schedule = Schedule::new(steps.bounds());
        self.fingerprint = self.smallest_fingerprint(steps.renamings());
    }

    pub(crate) fn places(&self) -> impl Iterator<Item = ServerIndex> + use<> {
        ServerIndex::all(u8::try_from(self.servers.len()).expect("a handful"))
    }

    /// The message that arrives next in a scenario's default order.
    pub(crate) fn due_packet(&self) -> Option<&Arc<Packet>> {
        let due = self.packets.iter().filter(|packet| !self.schedule.delays(packet));
        due.min_by_key(|packet| (packet.from, packet.to))
    }

    /// The delivery of that message.
    pub(crate) fn default_action(&self) -> Option<Action> {
        let packet = self.due_packet()?;
        let kind = ActionKind::Deliver(Arc::clone(packet), DeliveryOrder::InOrder);
        Some(Action { server: packet.to, kind, slow: self.server(packet.to).waits_for_disk() })
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub(crate) fn server(&self, place: ServerIndex) -> &Arc<Server> {
        &self.servers[place.at()]
    }

    /// The observable state of a server.
    #[must_use]
    pub fn view(&self, place: ServerIndex) -> &ServerView {
        &self.servers[place.at()].view
    }

    /// The observable state of all servers.
    pub fn views(&self) -> impl Iterator<Item = (ServerIndex, &ServerView)> {
        (0..).map(ServerIndex).zip(self.servers.iter().map(|server| &server.view))
    }

    /// The number of messages in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.packets.len()
    }

    pub(crate) fn past(&self) -> &HistoryVariables {
        &self.past
    }

    pub(crate) fn past_mut(&mut self) -> &mut HistoryVariables {
        Arc::make_mut(&mut self.past)
    }

    fn record_history(&mut self, renamings: &[Permutation]) {
        self.past_fingerprints = renamings.iter().map(|renaming| self.past.fingerprint(renaming)).collect();
    }

    /// Forgets votes that are durable, or whose term is over on the voter's disk. The server itself remembers
    /// those.
    fn forget_what_is_durable(&mut self) {
        let is_durable = |voter: ServerIndex, term: Term, candidate: ServerIndex| {
            let ServerView { durable_term, durable_vote, .. } = self.view(voter);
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

    /// Returns the smallest of the state's fingerprints after all permutations. The order of messages counts
    /// only within a link.
    fn smallest_fingerprint(&self, renamings: &[Permutation]) -> u64 {
        let remaining = {
            let mut hasher = std::hash::DefaultHasher::new();
            (self.remaining, self.schedule, self.loss, self.broken.as_ref().map(|broken| broken.rule))
                .hash(&mut hasher);
            hasher.finish()
        };
        let fingerprint = |(nth, renaming): (usize, &Permutation)| {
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

    /// Returns the state after an action. Returns `None` if the action changes nothing, if another action has
    /// the same effect, or if it breaks a rule that [`DiskLoss::excuses`].
    pub(crate) fn next(&self, steps: &StepCache, action: &Action) -> Option<Cluster> {
        let is_scenario = steps.bounds().scenario.is_some();
        let before = self.server(action.server);
        let taken =
            self.input(steps.bounds(), action).map(|input| (steps.run(before, &input, !action.slow), input));
        if let Some((step, _)) = &taken {
            let quiet = step.server.key == before.key && step.outputs.is_empty() && step.failed.is_none();
            // A message that changes nothing can stay in flight, unless it would block the default order. A
            // disk with nothing to write cannot be slow.
            if (quiet && !is_scenario) || (action.slow && !step.server.waits_for_disk()) {
                return None;
            }
        }
        let mut next = self.clone();
        next.spend(action, before);
        if is_scenario {
            let deviates = self.default_action().is_some_and(|default| default != *action);
            next.schedule.deviations = self.schedule.deviations.saturating_sub(u8::from(deviates));
            next.schedule.note(action.server, &action.kind, before.view.role == Role::Leader);
        }
        let mut verdict = next.change_network(steps, &action.kind);
        if let Some((step, input)) = &taken {
            verdict = next.apply_step_result(steps, action.server, step, before, input);
            if input.restarts() {
                verdict = verdict.and_then(|()| next.reconnect_peers(steps, action.server));
            }
        }
        next.broken = next.broken.or(verdict.err());
        if next.loss.zip(next.broken.as_ref()).is_some_and(|(loss, broken)| loss.excuses(broken.rule)) {
            return None;
        }
        // In a scenario, a disk may lose its votes.
        if !is_scenario {
            next.forget_what_is_durable();
        }
        if *next.past != *self.past {
            next.record_history(steps.renamings());
        }
        next.fingerprint = next.smallest_fingerprint(steps.renamings());
        Some(next)
    }

    /// The input of the server that takes a step; `None` for a step of the whole network.
    fn input(&self, bounds: &Bounds, action: &Action) -> Option<Input> {
        Some(match &action.kind {
            ActionKind::Timeout => {
                Input::Timeout { pre_votes: bounds.pre_votes || bounds.scenario.is_some() }
            }
            ActionKind::Heartbeat => Input::Heartbeat { silent: None },
            ActionKind::Deliver(packet, _) => Input::Receive(Arc::clone(packet)),
            ActionKind::Propose(number) => Input::Propose(u64::from(*number)),
            ActionKind::Read(number) => Input::Read(u64::from(*number)),
            ActionKind::Persist => Input::Persist,
            ActionKind::Crash { kept } => Input::Restart { kept: *kept },
            ActionKind::Wipe => Input::Wipe,
            ActionKind::Rollback { image } => {
                Input::Rollback(Arc::clone(&self.images[*image][action.server.at()]))
            }
            ActionKind::Administer(task) => Input::Administer(task.clone()),
            ActionKind::Tick
            | ActionKind::Lose(_)
            | ActionKind::Delay(_)
            | ActionKind::Partition
            | ActionKind::Heal => return None,
        })
    }

    /// Executes the part of a step that concerns no single server.
    fn change_network(&mut self, steps: &StepCache, kind: &ActionKind) -> Result<(), Violation> {
        match kind {
            ActionKind::Deliver(packet, way) => self.take(packet, *way),
            ActionKind::Lose(packet) => self.take(packet, DeliveryOrder::InOrder),
            ActionKind::Partition => self.packets.retain(|packet| !self.schedule.drops(packet)),
            ActionKind::Tick => {
                // A leader readmits a server only after its old incarnation has fallen silent.
                let silent = self.loss.map(|loss| loss.server).filter(|lost| !self.view(*lost).is_admitted);
                self.places().try_for_each(|place| self.run(steps, place, &Input::Heartbeat { silent }))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets a server take a step, with its disk as fast or slow as it is.
    fn run(&mut self, steps: &StepCache, server: ServerIndex, input: &Input) -> Result<(), Violation> {
        let before = Arc::clone(self.server(server));
        let step = steps.run(&before, input, !before.waits_for_disk());
        self.apply_step_result(steps, server, &step, &before, input)
    }

    /// Subtracts an action from the bounds.
    fn spend(&mut self, action: &Action, before: &Server) {
        let remaining = &mut self.remaining;
        let slow = action.slow && !before.waits_for_disk();
        let count = match &action.kind {
            ActionKind::Timeout if before.view.role == Role::Leader => Some(&mut remaining.step_downs),
            ActionKind::Deliver(_, DeliveryOrder::Twice) => Some(&mut remaining.duplicates),
            ActionKind::Deliver(_, DeliveryOrder::Overtaking) => Some(&mut remaining.overtakes),
            ActionKind::Crash { .. } => Some(&mut remaining.crashes),
            ActionKind::Partition => Some(&mut remaining.partitions),
            _ => None,
        };
        let mut faults = u8::from(slow) + u8::from(count.is_some());
        remaining.slow_disks -= u8::from(slow);
        if let Some(count) = count {
            *count = count.saturating_sub(1);
        }
        match &action.kind {
            ActionKind::Heartbeat => remaining.heartbeats -= 1,
            ActionKind::Propose(_) => remaining.entries = remaining.entries.saturating_sub(1),
            ActionKind::Read(_) => {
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
    fn take(&mut self, packet: &Arc<Packet>, way: DeliveryOrder) {
        let at = self.packets.iter().position(|other| other.is_like(packet)).expect("it is in flight");
        let mut position = 0;
        self.packets.retain(|other| {
            let earlier = position < at && other.same_link(packet);
            let this = position == at;
            position += 1;
            !this && (!earlier || way == DeliveryOrder::Overtaking)
        });
        if way == DeliveryOrder::Twice {
            self.packets.push(Arc::clone(packet));
        }
    }

    /// Closes and reopens the connections to a crashed server. Clients' forwarded requests are lost with
    /// them.
    fn reconnect_peers(&mut self, steps: &StepCache, crashed: ServerIndex) -> Result<(), Violation> {
        let ended =
            |packet: &Packet| packet.is_client_traffic() && (packet.from == crashed || packet.to == crashed);
        self.packets.retain(|packet| !ended(packet));
        let mut peers = self.places().filter(|peer| *peer != crashed);
        peers.try_for_each(|peer| self.run(steps, peer, &Input::Restarted(crashed)))
    }

    /// Applies the result of a server's step to the cluster, and checks the rules.
    fn apply_step_result(
        &mut self,
        steps: &StepCache,
        server: ServerIndex,
        step: &StepResult,
        before: &Server,
        input: &Input,
    ) -> Result<(), Violation> {
        let broken = |rule, how: &str| Violation { rule, how: how.to_owned() };
        if let Some(failed) = &step.failed {
            return Err(broken(Rule::Assertions, &format!("{server}: {failed}")));
        }
        self.servers[server.at()] = Arc::clone(&step.server);
        let view = &step.server.view;
        if matches!(input, Input::Wipe | Input::Rollback(_)) {
            self.loss = Some(DiskLoss::new(server, before, &step.server));
        }
        if let Some(loss) = self.loss.as_mut().filter(|loss| loss.server == server) {
            loss.check(input, step)?;
        }
        properties::compaction(server, &before.view, view, &mut self.past)?;
        if view.base != before.view.base
            && let Input::Receive(packet) = input
            && matches!(packet.message, Message::InstallSnapshot(_))
        {
            self.past_mut().installed = true;
        }
        let bounds = steps.bounds();
        let servers = &self.servers;
        self.packets.retain(|packet| {
            let ends = packet.from == server || packet.to == server;
            !ends
                || !packet.is_obsolete(&servers[packet.from.at()].view, &servers[packet.to.at()].view, bounds)
        });
        let mut answers = Ok(());
        for output in &step.outputs {
            match output {
                Output::Send(packet) => self.send(packet, before, steps.bounds())?,
                Output::Done { .. } | Output::Found { .. } if answers.is_err() => {}
                Output::Done { index } => answers = self.acknowledge(*index, &before.view, view),
                Output::Found { seen } => answers = self.serve_read(*seen),
            }
        }
        if let Some(how) = &step.spoke_too_soon {
            return Err(broken(Rule::DurableFirst, how));
        }
        harmless_pre_vote(server, &before.view, view, input)?;
        properties::step(server, &before.view, view, input.restarts())?;
        let views: Vec<&ServerView> = self.servers.iter().map(|server| &server.view).collect();
        properties::cluster(&views, &mut self.past, server)?;
        answers
    }

    fn send(&mut self, packet: &Arc<Packet>, before: &Server, bounds: &Bounds) -> Result<(), Violation> {
        if let Some((term, candidate)) = packet.vote() {
            let voter = packet.from;
            let durable = before.view.durable_vote.filter(|_| before.view.durable_term == term);
            let first = self.past.votes.get(&(voter, term)).copied().or(durable);
            if let Some(first) = first.filter(|first| *first != candidate) {
                let how = format!("{voter} voted for {first} and for {candidate} in term {term}");
                return Err(Violation { rule: Rule::OneVote, how });
            }
            if first.is_none() {
                self.past_mut().votes.insert((voter, term), candidate);
            }
        }
        if self.schedule.drops(packet)
            || packet.is_obsolete(self.view(packet.from), self.view(packet.to), bounds)
        {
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
        if let Some(oldest) = oldest.filter(|_| count >= bounds.link_capacity()) {
            self.packets.remove(oldest);
        }
        self.packets.push(Arc::clone(packet));
        Ok(())
    }

    /// Records that a server has acknowledged a client's command. It may have changed its configuration in
    /// the same step.
    fn acknowledge(
        &mut self,
        index: LogIndex,
        before: &ServerView,
        after: &ServerView,
    ) -> Result<(), Violation> {
        let committed = self.past.committed.get(properties::at(index)).map(|(entry, _)| entry);
        let entry = committed
            .or_else(|| after.log.iter().find(|entry| entry.index == index && index <= after.commit_index));
        // An acknowledgement may be older than the loss of its sender's disk.
        let was_lost = |place: ServerIndex| self.loss.is_some_and(|loss| loss.server == place);
        let holds = |place: &ServerIndex| {
            was_lost(*place) || entry.is_some_and(|entry| self.server(*place).has_durable(entry))
        };
        let is_majority = |voters: Vec<ServerIndex>| {
            voters.is_empty() || 2 * voters.iter().copied().filter(holds).count() > voters.len()
        };
        let has_quorum = |ServerView { configuration, .. }: &ServerView| {
            is_majority(configuration.voters().map(ServerIndex::of).collect())
                && is_majority(configuration.outgoing().map(ServerIndex::of).collect())
        };
        if !has_quorum(before) && !has_quorum(after) {
            let copies = self.places().filter(holds).count();
            let how = format!("entry {index} was acknowledged with {copies} durable copies");
            return Err(Violation { rule: Rule::MajorityFirst, how });
        }
        let past = self.past_mut();
        past.acknowledged = past.acknowledged.max(index);
        Ok(())
    }

    /// Records the response to a read. The model allows only one read at a time.
    fn serve_read(&mut self, seen: LogIndex) -> Result<(), Violation> {
        let past = self.past_mut();
        let due = past.reads.pop().unwrap_or_default();
        past.answered = true;
        if seen < due {
            let how = format!("a read saw the store as of {seen}, after {due} was acknowledged");
            return Err(Violation { rule: Rule::FreshRead, how });
        }
        Ok(())
    }
}

fn harmless_pre_vote(
    server: ServerIndex,
    before: &ServerView,
    after: &ServerView,
    input: &Input,
) -> Result<(), Violation> {
    let Input::Receive(packet) = input else { return Ok(()) };
    let asked = matches!(&*packet.plain(), Message::RequestVote(request) if request.pre_vote);
    if asked && (before.term, before.voted_for) != (after.term, after.voted_for) {
        let how = format!("a pre-vote took {server} from term {} to {}", before.term, after.term);
        return Err(Violation { rule: Rule::HarmlessPreVote, how });
    }
    Ok(())
}
