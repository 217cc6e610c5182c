//! Checks liveness without a full recovery. Only some hosts are connected again: the *core*. The others stay
//! partitioned from it. A full recovery shows less, because any one server may then repair the rest.
//!
//! If the paper's rules allow an election in the core, it must elect a leader, its members must follow that
//! leader, and a new write must commit.

use std::time::Duration;

use raft_core::consensus::{AdmissionState, Consensus, Member, MemberRole, SuspensionReason};
use raft_core::types::{Level, LogIndex, NodeId};

use super::World;
use super::message_delivery::CONNECTION_TIMEOUT;
use super::network::directions_between;
use crate::checks::quorum;
use crate::history::OperationKind;

/// At most this many hosts stay outside the core, besides the leader.
const MAX_OUTSIDERS: u64 = 4;

/// How often to look at the core.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl World {
    /// Heals a random core, and checks that it recovers alone. Then connects the other hosts.
    pub(super) fn check_core(&mut self) {
        let outsiders = self.choose_outsiders();
        self.heal();
        self.partition_off(&outsiders);
        let mut core = self.hosts_in_use();
        core.retain(|at| !outsiders.contains(at));
        self.coverage.cores += 1;
        if core.iter().any(|at| self.has_overwritten_configuration(*at)) {
            self.coverage.overwritten_cores += 1;
        }
        self.await_core(&core);
        self.log_story(|| "the other hosts return".to_owned());
        self.network.heal();
    }

    /// Chooses hosts without which the others are still a quorum. Half of the time, the leader is first.
    fn choose_outsiders(&mut self) -> Vec<usize> {
        let hosts = self.hosts_in_use();
        let mut candidates = Vec::new();
        if self.clients.rng.one_in(2) {
            candidates.extend(self.latest_leader().map(|leader| leader.at));
        }
        for _ in 0..self.clients.rng.between(0, MAX_OUTSIDERS) {
            candidates.extend(self.clients.rng.pick(&hosts));
        }
        let mut outsiders = Vec::new();
        for at in candidates {
            if !outsiders.contains(&at) && self.has_quorum_without(&outsiders, at) {
                outsiders.push(at);
            }
        }
        outsiders
    }

    /// Lets time pass until the core has committed a new write. Panics if it does not, although it could.
    fn await_core(&mut self, core: &[usize]) {
        let deadline = self.now + self.convergence_timeout();
        let mut writes = Vec::new();
        loop {
            self.pass(self.now + POLL_INTERVAL);
            let leader = self.leader_in(core);
            let failure = match leader.map(|leader| (leader, self.first_not_following(core, leader))) {
                None => "a quorum has no leader".to_owned(),
                Some((_, Some(member))) => format!("{member} does not follow its leader"),
                Some(_) if writes.iter().any(|write| self.history.is_answered(*write)) => return,
                Some((leader, None)) => {
                    writes.push(self.ask_once(leader, self.acceptable_write(leader)));
                    "no write commits".to_owned()
                }
            };
            if self.now < deadline {
                continue;
            }
            if leader.is_none() && !self.can_elect(core) {
                self.coverage.excused_cores += 1;
                return self.log_story(|| "the paper's rules allow no election in the core".to_owned());
            }
            let states: Vec<String> = core.iter().map(|at| self.describe_membership(*at)).collect();
            panic!("Core Liveness: {failure}: {}", states.join("; "));
        }
    }

    /// A write that this leader can accept. Beside a default object, the store needs a later cluster version,
    /// which the core cannot reach while a member is absent.
    fn acceptable_write(&self, leader: usize) -> OperationKind {
        let has_default_object = self.objects.all.first().is_some_and(|object| object.address.is_default());
        let level = self.consensus(leader).expect("it leads").level();
        if has_default_object && level < Level::SHARED_OBJECTS {
            OperationKind::ObjectCommand { object: 0, protected: false }
        } else {
            OperationKind::Set { key: 0, protected: false }
        }
    }

    pub(super) fn hosts_in_use(&self) -> Vec<usize> {
        self.nodes.iter().filter(|node| node.is_in_use).map(|node| node.at).collect()
    }

    /// Replaces all partitions by one between these hosts and the others. It lasts until the network heals.
    pub(super) fn partition_off(&mut self, hosts: &[usize]) {
        let names: Vec<NodeId> = hosts.iter().map(|at| self.nodes[*at].id.clone()).collect();
        self.log_story(|| format!("only these hosts are partitioned from the others: {names:?}"));
        self.network.heal();
        let others: Vec<usize> = (0..self.nodes.len()).filter(|at| !hosts.contains(at)).collect();
        let directions = directions_between(hosts, &others);
        for &(from, to) in &directions {
            self.break_stream(from, to, CONNECTION_TIMEOUT, false);
        }
        self.network.cut(directions, 1, 0);
    }

    /// Whether the committed configuration has a quorum of intact disks without these hosts and one more.
    pub(super) fn has_quorum_without(&self, hosts: &[usize], one_more: usize) -> bool {
        let Some(members) = self.checks.latest_configuration() else { return false };
        let mut remaining = self.hosts_in_use();
        remaining.retain(|at| !hosts.contains(at) && *at != one_more && !self.is_missing(&self.nodes[*at]));
        quorum::is_quorum(members, |id| remaining.iter().any(|at| self.nodes[*at].id == *id))
    }

    /// Whether a server uses a configuration that can no longer be committed.
    pub(super) fn has_overwritten_configuration(&self, at: usize) -> bool {
        let Some(server) = self.consensus(at) else { return false };
        let index = server.configuration_index();
        if index <= server.commit_index() {
            return false;
        }
        let Some(term) = server.log().term_at(index) else { return false };
        match self.checks.committed_at(index) {
            Some(entry) => entry.term != term,
            None => self.checks.committed().last().is_some_and(|(last, _)| last.term > term),
        }
    }

    /// The leader with the latest term among these hosts.
    fn leader_in(&self, core: &[usize]) -> Option<usize> {
        let term_as_leader = |at: &usize| {
            let server = self.consensus(*at)?;
            server.leadership().map(|_| server.term())
        };
        core.iter().copied().filter(|at| term_as_leader(at).is_some()).max_by_key(term_as_leader)
    }

    /// The first member in the core that does not follow this leader, or is behind its commit index.
    fn first_not_following(&self, core: &[usize], leader: usize) -> Option<NodeId> {
        let leader = self.consensus(leader).expect("it leads");
        let follows = |server: &Consensus| {
            server.leader() == Some(leader.id())
                && server.term() == leader.term()
                && server.commit_index() == leader.commit_index()
        };
        let hosts = core.iter().map(|at| &self.nodes[*at]);
        let mut members = hosts.filter(|node| leader.configuration().contains(&node.id));
        // A known fault: a member that was added again needs a new incarnation. The cluster version that can
        // store one is reached only once all members are connected.
        let awaits_upgrade = |server: &Consensus| {
            leader.level() < Level::RUNS
                && server.admission().suspended() == Some(SuspensionReason::AddedAgain)
                && matches!(server.admission().standing(), AdmissionState::Suspended { .. })
        };
        let is_satisfied = |server: &Consensus| follows(server) || awaits_upgrade(server);
        let found = members.find(|node| !self.consensus(node.at).is_some_and(is_satisfied))?;
        Some(found.id.clone())
    }

    /// Whether one of these hosts could win an election by the paper's rules, with the votes of intact disks.
    /// A quorum of the committed configuration is not enough if its longest log has a later configuration.
    fn can_elect(&self, core: &[usize]) -> bool {
        let with_intact_disk = core.iter().filter(|at| !self.is_missing(&self.nodes[**at]));
        let running = with_intact_disk.filter_map(|at| self.consensus(*at));
        let admitted: Vec<&Consensus> = running.filter(|server| server.admission().is_admitted()).collect();
        admitted.iter().any(|candidate| can_win(candidate, &admitted))
    }

    fn describe_membership(&self, at: usize) -> String {
        let mut text = self.state_of(at);
        let Some(server) = self.consensus(at) else { return text };
        let members: Vec<String> = server.configuration().members().map(describe_member).collect();
        text += &format!(", last term {}", server.log().last_term());
        text += &format!(", members [{}] at {}", members.join(", "), server.configuration_index());
        if self.has_overwritten_configuration(at) {
            text += " (overwritten)";
        }
        if let Some(removed) = server.removed() {
            text += &format!(", removed {removed:?}");
        }
        for (peer, refusal) in server.admission().refusals() {
            text += &format!(", refusal with {peer}: {refusal}");
        }
        text
    }
}

/// Whether a candidate would get a quorum's votes from these servers (paper §5.4.1, §6).
fn can_win(candidate: &Consensus, servers: &[&Consensus]) -> bool {
    let log_end = |server: &Consensus| (server.log().last_term(), server.log().last_index());
    // A known fault: a server that joined later cannot tell a first member without a log from a wiped one.
    let is_distrusted = |server: &Consensus| {
        !server.configuration().contains(candidate.id()) && log_end(server).1 == LogIndex::ZERO
    };
    let would_vote = |server: &Consensus| log_end(server) <= log_end(candidate) && !is_distrusted(server);
    let grants_vote = |id: &NodeId| servers.iter().any(|server| server.id() == id && would_vote(server));
    let members = candidate.configuration();
    let (_, committed) = candidate.configuration_at(candidate.commit_index());
    candidate.configuration_index() > LogIndex::ZERO
        && !candidate.is_waiting_for_its_cluster()
        && (members.votes(candidate.id()) || committed.votes(candidate.id()))
        && quorum::is_quorum(members, grants_vote)
}

fn describe_member((id, member): (&NodeId, &Member)) -> String {
    match member.role {
        MemberRole::Voter => id.to_string(),
        MemberRole::Learner if member.incarnation.is_none() => format!("unnamed learner {id}"),
        MemberRole::Learner => format!("learner {id}"),
        MemberRole::Leaving => format!("leaving {id}"),
    }
}
