//! Simulates disk rollbacks. While a server is down, an earlier copy replaces its disk. In reality, somebody
//! restores a VM image, or starts a copy of the data directory. The replaced disk becomes the next copy, so
//! the original may return later.
//!
//! If all servers that knew of the lost writes are gone, nobody can detect the loss. So a disk is rolled back
//! only in two cases: nothing is lost on which others rely, or every quorum with this server has a member
//! whose own disk records the progress of the server's disk. `disaster.rs` has all other rollbacks.

use std::time::Duration;

use raft_core::consensus::{Change, Configuration, Consensus, MemberRole, Promotion};
use raft_core::log::{Recovered, Recovery, recover};
use raft_core::replica::Replica;
use raft_core::rollback_detection::{DiskRecord, DiskRecords, Writers};
use raft_core::types::{Incarnation, Level, LogIndex, NodeId, Term};

use super::World;
use super::events::SimEvent;
use super::node::{DiskCopy, Node, UndetectedRollback};
use crate::checks::{configuration_in, quorum};
use crate::disk::{CrashKind, Disk};
use crate::fault::Fault;
use crate::plan::ReleaseMix;

/// A disk is copied at one in this many opportunities.
const COPY_ONE_IN: u64 = 4;

/// One in this many copies replaces an earlier copy. The other earlier copies stay, because old copies lack
/// more.
const REPLACE_COPY_ONE_IN: u64 = 8;

/// After one in this many copies, the server dies soon, so that the copy lacks only little.
const CRASH_SOON_ONE_IN: u64 = 2;

/// If a copy exists, the server is stopped at one in this many opportunities, so that the copy can replace
/// its disk.
const RESTORE_ONE_IN: u64 = 3;

/// One in this many copies that lack nothing is used.
const HARMLESS_COPY_ONE_IN: u64 = 8;

/// What a server loses when its disk is rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RollbackLoss {
    /// Nothing on which others rely.
    Nothing,
    /// The server does not vote. It will have caught up before it does.
    OfNoVoter,
    /// Every majority with this server has a member that remembers how far the server's disk had progressed.
    Remembered,
}

/// What recovery finds on the disk of a server.
struct RecoveredState {
    id: NodeId,
    found: Option<Recovered>,
}

impl World {
    /// Copies a server's disk. Or stops a server that has a copy, so that the copy can replace its disk.
    pub(super) fn copy_a_disk(&mut self) {
        if !self.faults.may_strike(Fault::GoneBack) || !self.faults.dice(Fault::GoneBack).one_in(COPY_ONE_IN)
        {
            return;
        }
        // The only initial member matters most: its early copies know of no other voter.
        let is_first = self.plan.servers == 1 && !self.faults.dice(Fault::GoneBack).one_in(4);
        let at = if is_first { 0 } else { self.faults.dice(Fault::GoneBack).index(self.nodes.len()) };
        if self.nodes[at].copy.is_some() && self.faults.dice(Fault::GoneBack).one_in(RESTORE_ONE_IN) {
            return self.crash(at, CrashKind::Power);
        }
        let with_cache = self.faults.dice(Fault::GoneBack).one_in(2);
        let is_wanted =
            self.nodes[at].copy.is_none() || self.faults.dice(Fault::GoneBack).one_in(REPLACE_COPY_ONE_IN);
        if is_wanted && self.nodes[at].is_in_use && !self.is_missing(&self.nodes[at]) {
            self.nodes[at].copy = Some(self.copy_of(at, with_cache));
            self.log_story(|| format!("somebody copies n{}'s disk", at + 1));
            if self.faults.dice(Fault::GoneBack).one_in(CRASH_SOON_ONE_IN) {
                let after = Duration::from_millis(self.faults.dice(Fault::GoneBack).between(1, 40));
                self.queue
                    .put(self.now + after, SimEvent::Kill { at, generation: self.nodes[at].generation });
            }
        }
    }

    /// Copies a disk. The image of a host contains only the durable data. A copy of the files also contains
    /// the operating system's cache.
    fn copy_of(&self, at: usize, with_cache: bool) -> DiskCopy {
        let node = &self.nodes[at];
        DiskCopy {
            disk: node.disk.copy(with_cache),
            release: node.release,
            known: self.checks.copied(at),
            members: self.checks.latest_configuration().cloned(),
        }
    }

    /// Whether all first members but this one may vote, and count for everybody. Once the members have
    /// changed, only a leader can admit the rest of them, so the cluster may need every other one until then.
    /// A server that joined later cannot tell a initial member without a log from one that has lost its disk.
    pub(super) fn all_others_have_met(&self, at: usize) -> bool {
        let have_joined = self.nodes.iter().any(|node| !node.is_original && node.is_in_use);
        let others = self.nodes.iter().filter(|node| node.is_original && node.at != at);
        let mut consensus = others.map(|node| node.replica.as_ref().map(Replica::consensus));
        consensus.all(|consensus| match consensus {
            Some(consensus) if have_joined => {
                consensus.admission().is_admitted() && consensus.log().last_index() > LogIndex::ZERO
            }
            Some(consensus) => self.plan.acquainted || consensus.admission().is_admitted(),
            None => self.plan.acquainted && !have_joined,
        })
    }

    /// Replaces the disk of a stopped server by an earlier copy, if that is possible.
    pub(super) fn maybe_roll_back(&mut self, at: usize) {
        let may_strike = self.faults.may_strike(Fault::GoneBack) && self.all_others_have_met(at);
        if !may_strike || self.nodes[at].copy.is_none() {
            return;
        }
        let Some(loss) = self.loss_by_its_copy(at) else { return };
        let is_dull =
            loss == RollbackLoss::Nothing && !self.faults.dice(Fault::GoneBack).one_in(HARMLESS_COPY_ONE_IN);
        if is_dull || !self.faults.strikes(Fault::GoneBack) {
            return;
        }
        let replaced = self.copy_of(at, true);
        let copy = self.nodes[at].copy.replace(replaced).expect("it is there");
        self.log_story(|| format!("n{}'s disk is rolled back, loss: {loss:?}", at + 1));
        if loss != RollbackLoss::Nothing {
            self.checks.on_rollback(at, &copy.known, loss == RollbackLoss::Remembered);
        }
        let is_noticed = self.plan.releases != ReleaseMix::First || loss == RollbackLoss::Remembered;
        // A late introduction of an earlier disk can make the cluster name that disk instead of the present
        // one. The present one is then new to the cluster, and admitted again as such.
        let known = self.named_disk(&self.nodes[at].id);
        let node = &mut self.nodes[at];
        node.was_rolled_back = true;
        // As the manual says for the initial member of a cluster that has grown.
        node.peer_list.take_if(|_| self.plan.servers == 1 && loss != RollbackLoss::Nothing);
        node.missing = is_noticed.then_some(known.unwrap_or(node.incarnation));
        node.disk = copy.disk.copy(true);
        // The simulator knows what a release cannot read only for the first release.
        if copy.release == Level::FIRST || copy.release > node.release {
            node.release = copy.release;
        }
        node.restored =
            (loss == RollbackLoss::Remembered).then_some(UndetectedRollback { copy, restarts: 0 });
        if self.faults.dice(Fault::GoneBack).one_in(2) {
            // Nobody can tell it of the rollback for a while.
            self.isolate(Fault::GoneBack, at, 2500);
        }
    }

    /// Counts the restarts of a server that does not know yet that its disk was rolled back. A log names only
    /// its last writers, and none at a low cluster version. So after too many restarts nobody could notice
    /// the loss. The server then starts from the same copy again.
    pub(super) fn count_unaware_restart(&mut self, at: usize) {
        let Some(restored) = &self.nodes[at].restored else { return };
        let found = self.recovered_state(&self.nodes[at], &restored.copy.disk).found;
        let names_writers = found.is_some_and(|found| found.level >= Level::RUNS);
        let max = if names_writers { Writers::KEPT } else { 1 };
        let Some(restored) = &mut self.nodes[at].restored else { return };
        restored.restarts += 1;
        if restored.restarts >= max {
            restored.restarts = 0;
            self.checks.on_rollback(at, &restored.copy.known, true);
            self.nodes[at].disk = restored.copy.disk.copy(true);
        }
    }

    /// Sometimes kills a server that does not know yet that its disk was rolled back, soon after it starts.
    /// It then dies with new writes in its log.
    pub(super) fn maybe_crash_unaware(&mut self, at: usize) {
        if self.nodes[at].restored.is_some() && self.faults.dice(Fault::GoneBack).one_in(2) {
            let after = Duration::from_millis(self.faults.dice(Fault::GoneBack).between(1, 200));
            self.queue.put(self.now + after, SimEvent::Kill { at, generation: self.nodes[at].generation });
        }
    }

    /// Returns what a server would lose if the copy replaced its disk. Returns `None` if the disk must not be
    /// rolled back now: nobody could notice a loss that matters, another server's data is lost or corrupted,
    /// or the others could not work without this server meanwhile.
    fn loss_by_its_copy(&self, at: usize) -> Option<RollbackLoss> {
        let copy = self.nodes[at].copy.as_ref()?;
        let is_damaged = |node: &Node| node.corrupt_entry.is_some() || node.memory.is_damaged();
        if self.nodes.iter().any(|node| self.is_missing(node) || is_damaged(node)) {
            return None;
        }
        let id = &self.nodes[at].id;
        let at_rest = self.all_recovered_states();
        let mut configurations = self.configurations_with(at, &at_rest);
        let at_copy = self.recovered_state(&self.nodes[at], &copy.disk);
        // If a member notices the loss, or the copy was not admitted yet, the cluster must work without the
        // server until it has admitted it again.
        let is_admitted = at_copy.found.as_ref().is_some_and(|found| found.admitted);
        let needs_admission = self.plan.releases != ReleaseMix::First || !is_admitted;
        let is_needed = !has_quorum_without(&configurations, id) || self.may_become_needed(id);
        if needs_admission && is_needed {
            return None;
        }
        if self.checks.is_up_to_date(at, &copy.known) {
            return Some(RollbackLoss::Nothing);
        }
        // The copy's own configurations count too, unless the server has never had another voter: it then
        // waits for the others.
        let never_had_peers = at_copy.found.as_ref().is_some_and(|found| found.peers.is_empty())
            && at_copy.all_configurations().all(|members| members.voters().eq([id]));
        // The last voter of a cluster that has shrunk cannot tell a rollback from a restart, and asks nobody.
        let of_copy = || at_copy.configurations().chain(&copy.members).filter(|_| !never_had_peers);
        if of_copy().any(|members| quorum::is_quorum(members, |voter| voter == id)) {
            return None;
        }
        if configurations.is_empty() {
            let may_lead = of_copy().any(|members| at_copy.could_be_elected(members, &at_rest));
            return (!may_lead).then_some(RollbackLoss::OfNoVoter);
        }
        if !never_had_peers {
            configurations.extend(at_copy.configurations().filter(|members| members.votes(id)).cloned());
        }
        let image = at_copy.found.as_ref()?;
        let named = self.named_disk(id);
        let remembers = |other: &NodeId| {
            other != id && at_rest.iter().any(|disk| disk.id == *other && disk.remembers(id, image, named))
        };
        let is_noticed = |members: &Configuration| !quorum::is_quorum(members, |other| !remembers(other));
        (!is_needed && configurations.iter().all(is_noticed)).then_some(RollbackLoss::Remembered)
    }

    /// Whether the others are a majority without this server, in every configuration that may be in force.
    pub(super) fn works_without(&self, at: usize) -> bool {
        has_quorum_without(&self.configurations_with(at, &self.all_recovered_states()), &self.nodes[at].id)
    }

    /// The configurations that may be in force and in which this server votes.
    fn configurations_with(&self, at: usize, at_rest: &[RecoveredState]) -> Vec<Configuration> {
        let mut configurations: Vec<Configuration> =
            at_rest.iter().flat_map(|disk| disk.configurations().cloned()).collect();
        configurations.extend(self.checks.latest_configuration().cloned());
        // A configuration is in force before it is on any disk.
        configurations.extend(self.in_force().cloned());
        configurations.extend(configurations.is_empty().then(|| self.first_configuration(at)));
        // A removed member without a log goes by the members that it was started with. It was rolled back, or
        // has never received an entry.
        let has_started = |node: &&Node| node.was_rolled_back || (node.is_original && node.is_in_use);
        let without_log = self.nodes.iter().filter(has_started).filter(|node| at_rest[node.at].has_no_log());
        configurations.extend(without_log.map(|node| self.first_configuration(node.at)));
        configurations.retain(|configuration| configuration.votes(&self.nodes[at].id));
        configurations
    }

    /// The configurations in the logs of the running servers that are in force.
    fn in_force(&self) -> impl Iterator<Item = &Configuration> {
        let running = self.nodes.iter().filter_map(|node| Some(node.replica.as_ref()?.consensus()));
        let in_log = running.filter(|consensus| consensus.configuration_index() > LogIndex::ZERO);
        in_log.map(Consensus::configuration)
    }

    /// Whether the cluster may come to need a server before anybody can notice that its disk was rolled back.
    pub(super) fn may_become_needed(&self, id: &NodeId) -> bool {
        let may_leave = |voter: &NodeId| {
            self.operators.changes().any(|change| matches!(change, Change::Remove { id, .. } if id == voter))
        };
        // A server that is down may find a later configuration in its operating system's cache.
        let down = self.nodes.iter().filter(|node| !node.is_up());
        let at_rest: Vec<RecoveredState> =
            down.map(|node| self.recovered_state(node, &node.disk.copy(true))).collect();
        let stored = at_rest.iter().filter_map(|disk| disk.configurations().last());
        let mut all = self.in_force().chain(stored).chain(self.checks.latest_configuration());
        all.any(|members| may_need(members, id, may_leave))
    }

    /// The disk that the latest committed configuration names for a server.
    fn named_disk(&self, id: &NodeId) -> Option<Incarnation> {
        self.checks.latest_configuration()?.member(id)?.incarnation
    }

    fn all_recovered_states(&self) -> Vec<RecoveredState> {
        self.nodes.iter().map(|node| self.recovered_state(node, &node.disk)).collect()
    }

    fn recovered_state(&self, node: &Node, disk: &Disk) -> RecoveredState {
        let found = match recover(disk.safe(), &node.id, self.plan.log) {
            Ok(Recovery::Found(found)) => Some(*found),
            _ => None,
        };
        RecoveredState { id: node.id.clone(), found }
    }

    /// Whether a server's disk was lost or rolled back, and the cluster has not admitted the server again.
    pub(super) fn is_missing(&self, node: &Node) -> bool {
        let Some(before) = node.missing else { return false };
        let is_missed = |members: &Configuration| {
            let Some(member) = members.member(&node.id) else { return false };
            let is_new = member.incarnation == Some(node.incarnation) && member.incarnation != Some(before);
            match member.role {
                MemberRole::Learner => member.promotion != Promotion::No,
                MemberRole::Voter | MemberRole::Leaving => !is_new,
            }
        };
        self.checks.latest_configuration().is_none_or(is_missed)
    }

    /// Records that the cluster has admitted a server again, first as a learner and then with all its rights.
    pub(super) fn note_readmission(&mut self, at: usize) {
        let node = &self.nodes[at];
        let Some(before) = node.missing else { return };
        let member = self.checks.latest_configuration().and_then(|members| members.member(&node.id));
        let named = member.and_then(|member| member.incarnation);
        let is_back = !self.is_missing(node);
        if is_back || (named == Some(node.incarnation) && named != Some(before)) {
            self.checks.on_readmission(at);
            self.nodes[at].restored = None;
        }
        if is_back {
            self.nodes[at].missing = None;
        }
    }

    /// Records whether a report tells a server that its disk was rolled back.
    pub(super) fn note_rollback_report(
        &mut self,
        at: usize,
        sender: (&NodeId, Incarnation),
        disks: &DiskRecords,
    ) {
        if self.is_left_behind(sender, at) {
            return;
        }
        let node = &mut self.nodes[at];
        let Some(replica) = node.replica.as_ref().filter(|_| self.disaster.is_none()) else { return };
        let record = disks.of(&node.id).filter(|record| record.incarnation == node.incarnation);
        node.is_notified |=
            record.is_some_and(|record| record.rolled_back || replica.consensus().run().lacks(&record.run));
        node.restored.take_if(|_| node.is_notified);
    }

    /// Whether a server need not believe a sender: to it, the sender's disk is no member's, and has missed
    /// the term of the last committed entry. Such a report may be about another history.
    fn is_left_behind(&self, (sender, disk): (&NodeId, Incarnation), at: usize) -> bool {
        let Some(own) = self.consensus(at) else { return false };
        let member = own.configuration().member(sender);
        let named = member.map(|member| member.incarnation.or(own.admission().known(sender)));
        if named.is_some_and(|named| named.is_none_or(|named| named == disk)) {
            return false;
        }
        let term = own.log().term_at(own.commit_index()).unwrap_or_default();
        let hosts = self.nodes.iter().filter(|node| node.id == *sender && node.incarnation == disk);
        hosts.filter_map(|node| node.replica.as_ref()).any(|it| it.consensus().log().last_term() < term)
    }

    /// Checks that a server does not participate after it has learned that its disk was rolled back. It needs
    /// a new incarnation, and the cluster must admit it again.
    pub(super) fn check_warned_server(&self, at: usize) {
        let node = &self.nodes[at];
        let Some(replica) = node.replica.as_ref().filter(|_| node.is_notified) else { return };
        if replica.failed().is_some() {
            return;
        }
        let takes_part = replica.consensus().admission().is_admitted();
        assert!(
            !takes_part,
            "Disk Rollback: {} was told that its disk was rolled back, and participates as before",
            node.id
        );
    }

    /// Whether every member whose disk was rolled back has learned of it, if others remember what it lost.
    pub(super) fn knows_all_losses(&self) -> bool {
        let Some(configuration) = self.configuration_of_leader() else { return false };
        self.nodes.iter().all(|node| node.restored.is_none() || !configuration.contains(&node.id))
    }

    /// Whether all members have recorded how far the others' disks have progressed, and know of none that was
    /// rolled back.
    pub(super) fn know_their_disks(&self) -> bool {
        self.unknown_disks().is_some_and(|unknown| unknown.is_empty())
    }

    /// Returns pairs of members: the first has no record on disk of how far the second one's disk has
    /// progressed. Returns `None` without a leader.
    pub(super) fn unknown_disks(&self) -> Option<Vec<(NodeId, NodeId)>> {
        let consensus = self.leading()?;
        if consensus.level() < Level::RUNS {
            return Some(Vec::new());
        }
        let stays_out = |node: &Node| node.corrupt_entry.is_some() && node.is_divergence_detected;
        let is_member = |node: &&Node| consensus.configuration().contains(&node.id) && !stays_out(node);
        let members: Vec<&Node> = self.nodes.iter().filter(is_member).collect();
        let mut unknown = Vec::new();
        for node in &members {
            let found = self.recovered_state(node, &node.disk.copy(true)).found;
            // Two members may know each other by earlier disks. Once one of them leads, the log names its
            // disk.
            let refuses = |other: &Node| {
                let replica = node.replica.as_ref();
                replica.is_some_and(|it| it.consensus().admission().refusals().contains_key(&other.id))
            };
            for other in members.iter().filter(|other| other.id != node.id && !refuses(other)) {
                let process = other.replica.as_ref().map(|replica| replica.consensus().run().id);
                let known = found.as_ref().and_then(|found| found.disks.of(&other.id));
                if !known.is_some_and(|known| !known.rolled_back && Some(known.run.id) == process) {
                    unknown.push((node.id.clone(), other.id.clone()));
                }
            }
        }
        Some(unknown)
    }
}

fn has_quorum_without(configurations: &[Configuration], id: &NodeId) -> bool {
    configurations.iter().all(|members| quorum::is_quorum(members, |other| other != id))
}

/// Whether a change of these members may leave the other voters without a majority. Until a loss is
/// noticed, a leader counts on the server, so it may promote it or remove another voter. If fewer than two
/// other voters remain, they are no majority without the server. The new configuration is in force at once
/// (paper §6), so nobody can commit anything any more, not even a change that admits the server again.
fn may_need(members: &Configuration, id: &NodeId, may_leave: impl Fn(&NodeId) -> bool) -> bool {
    let Some(member) = members.member(id) else { return false };
    let is_replaced = |voter: &NodeId| member.promotion == Promotion::InPlaceOf(voter.clone());
    let stays = |voter: &&NodeId| *voter != id && !may_leave(voter) && !is_replaced(voter);
    let is_to_vote = members.votes(id) || member.promotion != Promotion::No;
    is_to_vote && members.voters().filter(stays).count() < 2
}

impl RecoveredState {
    fn has_no_log(&self) -> bool {
        self.log_end().1 == LogIndex::ZERO
    }

    /// The last entry's term and index, by which voters compare logs.
    fn log_end(&self) -> (Term, LogIndex) {
        let last = self.found.as_ref().map(|found| found.last()).unwrap_or_default();
        (last.term, last.index)
    }

    /// Whether this server would get a quorum of these members, because the logs of the other voters are
    /// not ahead of its own. They may all have been removed, and have lost or missed the removal.
    fn could_be_elected(&self, members: &Configuration, all: &[RecoveredState]) -> bool {
        let is_ahead = |voter: &NodeId| all.iter().any(|it| it.id == *voter && it.log_end() > self.log_end());
        members.votes(&self.id) && quorum::is_quorum(members, |voter| *voter == self.id || !is_ahead(voter))
    }

    /// The configurations that may be in force: the last one that is known to be committed, and later ones.
    fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        let committed = self.found.iter().flat_map(|found| {
            found.entries.iter().filter(|entry| entry.index <= found.commit_hint).filter_map(configuration_in)
        });
        self.all_configurations().skip(committed.count().saturating_sub(1))
    }

    fn all_configurations(&self) -> impl Iterator<Item = &Configuration> {
        let entries = self.found.iter().flat_map(|found| &found.entries);
        entries.filter_map(configuration_in)
    }

    /// Whether this server can tell the earlier copy of another server's disk from the disk that it
    /// replaces, even after a restart. `committed` is the disk that the latest committed configuration names:
    /// a configuration that is not committed may be removed from the log, and then names nothing.
    fn remembers(&self, other: &NodeId, image: &Recovered, committed: Option<Incarnation>) -> bool {
        let Some(found) = &self.found else { return false };
        let named = self.configurations().last().and_then(|members| members.member(other)?.incarnation);
        let knows = |known: &DiskRecord| {
            let lacks = known.rolled_back || known.run.durable > image.writer.last_frame();
            known.incarnation == image.incarnation && lacks
        };
        let is_another = named == committed && named.is_some_and(|named| named != image.incarnation);
        is_another || found.disks.of(other).is_some_and(knows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_may_be_needed_once_another_voter_leaves() {
        let named = |name: &str| NodeId::new(name).expect("valid");
        for (voters, leaving, may) in [
            ("a b c", "", false),
            ("a b c", "b", true),
            ("a b c d", "b", false),
            ("a b", "", true),
            ("b c", "", false),
        ] {
            let members = Configuration::new(voters.split(' ').map(named));
            let needs = may_need(&members, &named("a"), |voter| voter.as_str() == leaving);
            assert_eq!(needs, may, "{voters}, without {leaving:?}");
        }
    }
}
