//! Runs in which a cluster of two to seven hosts forms, grows from one host, or is recovered (`recovery.rs`).
//! Meanwhile hosts start late, crash and are partitioned. Any of them may be wiped or restored from a backup,
//! and the first one rolled back to when it was alone.
//!
//! No second cluster or branch may acknowledge a write (`checks/restores.rs`). If no disk was replaced, the
//! cluster must become healthy. Otherwise it must after a recovery.
//!
//! One host that has the cluster's data keeps its disk, because nothing else could show that the cluster
//! exists.

use std::time::Duration;

use raft_core::consensus::Consensus;
use raft_core::replica::Task;

use super::World;
use super::sole_voters::MAX_GROWN_MEMBERS;
use crate::Options;
use crate::checks::restores::WritableCluster;
use crate::disk::{CrashKind, Disk};
use crate::fault::Fault;
use crate::plan::SimulationPlan;

/// The longest partition, and the longest time for which a host's name resolves to an old address.
const MAX_OUTAGE_MILLIS: u64 = 6000;

/// After this time, every earlier request has got its response.
const RESPONSE_TIME: Duration = Duration::from_secs(2);

/// Which disks a disturbance may replace.
struct DiskLosses {
    /// The first host, and its image from when it was alone.
    image: Option<(usize, Disk)>,
    /// The host that keeps its disk. No disk is replaced before it has data.
    intact: Option<usize>,
}

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_formation(seed: u64, options: &Options, forced: &[Fault]) -> Option<World> {
        let plan = SimulationPlan { servers: 1, spares: MAX_GROWN_MEMBERS, ..SimulationPlan::draw(seed) };
        World::with_operator((seed, "formation"), plan, options, forced)
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_formation(&mut self) {
        self.log_story(|| "another cluster forms, grows or is recovered".into());
        self.draw_releases();
        // All hosts of this run begin with an empty disk.
        self.nodes[0].is_in_use = false;
        let size = self.draw(2, MAX_GROWN_MEMBERS as u64);
        let hosts: Vec<usize> = (0..size).map(|_| self.new_host(None)).collect();
        self.allow_one_cluster();
        match self.draw(0, 11) {
            0 | 1 => self.form(&hosts),
            2..=4 => self.grow_by_peer_list(&hosts),
            5 | 6 => self.grow_by_joining(&hosts),
            7 => self.grow_by_adding_absent_hosts(&hosts),
            8 | 9 => self.recover_beside_old_members(&hosts),
            _ => self.upgrade_a_split_cluster(&hosts),
        }
    }

    /// From now on, only the next cluster that acknowledges a write may do so.
    pub(super) fn allow_one_cluster(&mut self) {
        self.disaster().checks.writable = None;
        self.pass(self.now + RESPONSE_TIME);
        self.disaster().checks.writable = Some(WritableCluster::default());
    }

    /// Starts new hosts with a peer list. If the others have enough witnesses, one may start with `--join`.
    fn form(&mut self, hosts: &[usize]) {
        self.list_as_members(hosts);
        if hosts.len() > 3 && self.draw(0, 1) == 0 {
            self.nodes[hosts[0]].peer_list = None;
        }
        self.disturb_and_repair(None);
    }

    /// Starts the only member again, and new hosts, all with a peer list of these hosts.
    fn grow_by_peer_list(&mut self, hosts: &[usize]) {
        self.run_as_single_node(hosts[0]);
        let image = self.nodes[hosts[0]].disk.copy(true);
        let are_new_hosts_first = self.draw(0, 1) == 0;
        if are_new_hosts_first {
            self.start_host(hosts[0]);
        }
        self.list_as_members(hosts);
        if are_new_hosts_first {
            // The first host is standalone until it restarts.
            hosts[1..].iter().for_each(|at| self.start_host(*at));
            self.write_for(3000);
            self.stop_host(hosts[0], CrashKind::Process);
        }
        self.disturb_and_repair(Some((hosts[0], image)));
    }

    /// Lets hosts join a standalone one. That one then loses its disk, or restarts to let them vote.
    fn grow_by_joining(&mut self, hosts: &[usize]) {
        let first = hosts[0];
        self.run_as_single_node(first);
        let image = self.nodes[first].disk.copy(true);
        self.disaster().members = Some(hosts.to_vec());
        self.start_host(first);
        for &at in &hosts[1..] {
            self.start_host(at);
            self.add_member(hosts, at);
            self.write_for(1000);
        }
        if self.draw(0, 2) == 0 {
            // Nothing stops it from bootstrapping another cluster, so the old one must not continue.
            self.wipe_host(first);
            self.allow_one_cluster();
            return self.disturb(None);
        }
        self.stop_host(first, CrashKind::Process);
        self.nodes[first].peer_list = (self.draw(0, 1) == 0).then(|| self.peer_list_of(hosts));
        self.disturb_and_repair(Some((first, image)));
    }

    /// Adds hosts before they run, and later restores the first host from an image of that time. It does not
    /// wait for learners that have never responded, so it must be able to dial them.
    fn grow_by_adding_absent_hosts(&mut self, hosts: &[usize]) {
        let first = hosts[0];
        self.run_as_single_node(first);
        self.start_host(first);
        hosts[1..].iter().for_each(|at| self.add_member(&[first], *at));
        self.stop_host(first, CrashKind::Process);
        let image = self.nodes[first].disk.copy(true);
        self.list_as_members(hosts);
        self.start_members();
        self.write_for(2000);
        self.stop_host(first, CrashKind::Power);
        self.roll_back(first, &image);
        self.nodes[first].resolves_from = self.now + self.draw_millis(MAX_OUTAGE_MILLIS);
        let resumes = self.now + self.draw_millis(3000);
        hosts[1..].iter().for_each(|at| self.nodes[*at].paused_until = resumes);
        self.start_host(first);
        (0..4).for_each(|_| self.write_for(2000));
    }

    /// Starts the stopped members, and waits until the cluster is healthy.
    pub(super) fn start_members(&mut self) {
        self.shuffled_members().into_iter().for_each(|at| self.start_host(at));
        self.await_health();
        self.write_for(300);
    }

    /// Disturbs the members, and replaces disks in most runs. Then makes the cluster healthy.
    fn disturb_and_repair(&mut self, image: Option<(usize, Disk)>) {
        let mut losses = DiskLosses { image, intact: None };
        let loses_disks = self.draw(0, 3) > 0;
        self.disturb(loses_disks.then_some(&mut losses));
        match losses.intact {
            Some(intact) => self.recover_and_grow(intact),
            None => self.end_disturbance(),
        }
    }

    /// Starts, stops and partitions members at random, while clients write to all of them.
    fn disturb(&mut self, mut losses: Option<&mut DiskLosses>) {
        for _ in 0..self.draw(4, 12) {
            let members = self.shuffled_members();
            let count = self.draw(1, members.len() as u64 - 1) as usize;
            let (some, others) = members.split_at(count);
            if let Some(losses) = &mut losses {
                losses.intact = losses.intact.or_else(|| self.find_host_with_data(losses.image.as_ref()));
            }
            match (self.draw(0, 7), &mut losses) {
                (0, _) => self.stop_host(some[0], CrashKind::Power),
                (1, _) => some.iter().for_each(|at| self.stop_host(*at, CrashKind::Process)),
                (2, _) => self.partition_at_random(some, others),
                (3..=5, Some(losses)) if losses.intact.is_some() => self.replace_disks_of(some, losses),
                (3 | 4, _) => some.iter().for_each(|at| self.start_host(*at)),
                _ => members.iter().for_each(|at| self.start_host(*at)),
            }
            let millis = [20, 600, 3000][self.draw(0, 2) as usize];
            for _ in 0..2 {
                self.check_join_lists();
                self.write_for(millis);
            }
        }
    }

    /// Disturbs the members without replacing a disk. The cluster must then become healthy.
    pub(super) fn start_members_unreliably(&mut self) {
        self.disturb(None);
        self.end_disturbance();
    }

    fn end_disturbance(&mut self) {
        self.shuffled_members().into_iter().for_each(|at| self.start_host(at));
        self.pass(self.now + Duration::from_millis(MAX_OUTAGE_MILLIS));
        self.check_join_lists();
        self.start_members();
    }

    fn partition_at_random(&mut self, some: &[usize], others: &[usize]) {
        let millis = self.draw(1, MAX_OUTAGE_MILLIS);
        self.partition_for(some, others, millis);
    }

    /// A host that has stored an acknowledged write and its own membership, other than that of the image.
    fn find_host_with_data(&mut self, image: Option<&(usize, Disk)>) -> Option<usize> {
        let first = image.map(|(at, _)| *at);
        let members = self.shuffled_members();
        let has_data = |at: &usize| {
            let Some(replica) = &self.nodes[*at].replica else { return false };
            let (_, applied) = replica.consensus().configuration_at(replica.last_applied());
            applied.contains(&self.nodes[*at].id) && self.last_acknowledged_on(*at).is_some()
        };
        members.into_iter().filter(|at| Some(*at) != first).find(has_data)
    }

    /// Restarts these hosts with an empty disk, an image or a backup, and often behind a partition.
    fn replace_disks_of(&mut self, hosts: &[usize], losses: &DiskLosses) {
        let intact = losses.intact.expect("it was chosen");
        let (replaced, others): (Vec<usize>, Vec<usize>) =
            self.serving_hosts().into_iter().partition(|at| hosts.contains(at) && *at != intact);
        for &at in &replaced {
            self.wipe_host(at);
            match &losses.image {
                Some((first, image)) if *first == at && self.draw(0, 2) > 0 => self.roll_back(at, image),
                _ if self.draw(0, 3) == 0 && self.can_back_up(intact) => self.restore_backup(at, intact),
                _ => self.faults.count(Fault::Wipe),
            }
            self.nodes[at].resolves_from = self.now + self.draw_millis(MAX_OUTAGE_MILLIS / 2);
        }
        if !replaced.is_empty() && self.draw(0, 1) == 0 {
            self.partition_at_random(&replaced, &others);
        }
        replaced.iter().for_each(|at| self.start_host(*at));
    }

    /// Does what a node does with `--join`: a sole voter leads once all other members have responded without
    /// conflicting data.
    fn check_join_lists(&mut self) {
        let members = self.serving_hosts();
        for &at in &members {
            let Some(own) = self.consensus(at) else { continue };
            let agrees = |other: &usize| {
                let theirs = self.consensus(*other).filter(|_| self.network.is_whole(at, *other));
                theirs.is_some_and(|theirs| !conflicts(own, theirs))
            };
            let is_waiting = own.is_waiting_for_its_cluster() && own.knows_configuration();
            if is_waiting && members.iter().all(agrees) {
                self.order(at, Task::Transfer { to: Some(own.id().clone()) }, 1000);
            }
        }
    }
}

/// Whether a server in the `--join` list is in another cluster, or has a later log.
fn conflicts(own: &Consensus, theirs: &Consensus) -> bool {
    let log_end = |server: &Consensus| (server.log().last_term(), server.log().last_index());
    let is_other_cluster =
        own.cluster_id().zip(theirs.cluster_id()).is_some_and(|(own, theirs)| own != theirs);
    is_other_cluster || log_end(theirs) > log_end(own)
}
