//! Mixed-version clusters: servers may run different releases, and be upgraded or downgraded whenever they
//! start.

use raft_core::entry::Payload;
use raft_core::replica::Event;
use raft_core::types::{Level, NodeId};

use super::World;
use super::node::Node;
use crate::checks::backward_compatibility;
use crate::plan::ReleaseMix;
use crate::store_model::UpgradeIndexes;

/// A server of the older release is upgraded at one in this many starts.
const UPGRADE_ONE_IN: u64 = 3;

/// A server of the latest release is downgraded to the first one at one in this many starts, if that is
/// possible.
const DOWNGRADE_ONE_IN: u64 = 8;

impl World {
    /// Draws the release that each server runs at first.
    pub(super) fn draw_releases(&mut self) {
        let old =
            if self.plan.releases == ReleaseMix::Mixed { self.objects.old_release } else { Level::FIRST };
        for node in &mut self.nodes {
            let is_latest = match self.plan.releases {
                ReleaseMix::First => false,
                ReleaseMix::Latest => true,
                ReleaseMix::Mixed => self.release_rng.one_in(2),
            };
            node.release = if is_latest { Level::LATEST } else { old };
        }
    }

    /// Sometimes installs another release before a server starts.
    pub(super) fn install_release(&mut self, at: usize) {
        let is_well = self.healed_at.is_some();
        // Each server starts with the release that was drawn for it, unless all faults have healed by then.
        let is_first_start = self.nodes[at].generation == 0 && !is_well;
        if self.plan.releases != ReleaseMix::Mixed || is_first_start {
            return;
        }
        let before = self.nodes[at].release;
        let release = if before < Level::LATEST {
            if is_well || self.release_rng.one_in(UPGRADE_ONE_IN) { Level::LATEST } else { before }
        } else {
            let is_unwanted = !is_well && self.release_rng.one_in(DOWNGRADE_ONE_IN);
            if is_unwanted && self.can_downgrade(at) { Level::FIRST } else { before }
        };
        if release != before {
            self.nodes[at].release = release;
            self.log_story(|| format!("n{} gets a release that understands level {release}", at + 1));
        }
    }

    /// Whether a server can be downgraded to the first release. The cluster must still be at the first
    /// version, and the release must be able to read the server's log.
    fn can_downgrade(&self, at: usize) -> bool {
        let is_beyond = |node: &Node| self.consensus(node.at).is_some_and(|it| it.level() > Level::FIRST);
        self.objects.old_release == Level::FIRST
            && !self.nodes.iter().any(is_beyond)
            && backward_compatibility::can_read_disk(&self.nodes[at].disk.seen())
    }

    /// Whether a server must be upgraded because all faults have stopped.
    pub(super) fn needs_upgrade(&self, at: usize) -> bool {
        self.plan.releases == ReleaseMix::Mixed && self.nodes[at].release < Level::LATEST
    }

    /// Whether a connection is refused, because one server could not read the log of the other's cluster.
    pub(super) fn refuses_release(&self, from: usize, to: usize) -> bool {
        let (a, b) = (&self.nodes[from], &self.nodes[to]);
        a.release < b.cluster_level || b.release < a.cluster_level
    }

    /// Returns the event that tells a process which cluster version a newly connected peer understands. The
    /// first release neither sends nor receives this.
    pub(super) fn peer_level_event(&mut self, at: usize, event: &Event) -> Option<Event> {
        match event {
            Event::Connected { peer } => {
                let to = self.host_of(at, peer);
                let level = self.network.link(at, to).leads_to.1;
                self.nodes[at].reported_levels.insert(to, level);
                let is_reported = level.min(self.nodes[at].release) > Level::FIRST;
                is_reported.then(|| Event::PeerLevel { peer: peer.clone(), level })
            }
            Event::Disconnected { peer, .. } => {
                let to = self.host_of(at, peer);
                self.nodes[at].reported_levels.remove(&to);
                None
            }
            _ => None,
        }
    }

    /// Checks that a leader raises the cluster version only after all members have said that they understand
    /// it.
    pub(super) fn check_raise(&self, at: usize, level: Level) {
        let leader = &self.nodes[at];
        let consensus = leader.replica.as_ref().expect("it leads").consensus();
        let log = consensus.log();
        let entries = log.range(log.first_index()..=log.last_index());
        let raise = entries.filter(|entry| matches!(entry.payload, Payload::Level(_))).last();
        // The same step may add a member after the raise.
        let (_, members) = consensus.configuration_at(raise.expect("it has appended the entry").index);
        let others = self.nodes.iter().filter(|node| node.at != at && members.contains(&node.id));
        let unasked: Vec<&NodeId> = others
            .filter(|node| leader.reported_levels.get(&node.at).is_none_or(|reported| *reported < level))
            .map(|node| &node.id)
            .collect();
        assert!(
            unasked.is_empty(),
            "Level: {} raises the level to {level}, and {unasked:?} have not said that they understand it",
            leader.id
        );
    }

    /// Where in the log the store's rules changed.
    pub(super) fn upgrades(&self) -> UpgradeIndexes {
        UpgradeIndexes {
            transactions: self.checks.raised_to(Level::TRANSACTIONS),
            unique_ids: self.checks.raised_to(Level::UNIQUE_IDS),
            typed_order: self.checks.raised_to(Level::TYPED_ORDER),
        }
    }

    /// Whether all members have reached the highest cluster version that the servers of this world
    /// understand.
    pub(super) fn is_at_one_level(&self) -> bool {
        let highest = if self.plan.releases == ReleaseMix::First { Level::FIRST } else { Level::LATEST };
        let Some(members) = self.configuration_of_leader() else { return false };
        let is_there = |node: &Node| self.consensus(node.at).is_some_and(|it| it.level() == highest);
        let stays_out = |node: &Node| node.corrupt_entry.is_some() && node.is_divergence_detected;
        let is_member = |node: &&Node| members.contains(&node.id) && !stays_out(node);
        self.nodes.iter().filter(is_member).all(is_there)
    }
}
