//! Detects a server whose state differs from what the log produces. Causes are a flipped bit in memory, a
//! state machine that is not deterministic, or a bug in this software.
//!
//! Every response of a follower to its leader carries the follower's last applied index and its state hash
//! there (`hash_chain.rs`). The leader compares that hash with its own at the same index. The majority
//! decides who is wrong:
//!
//! - If a follower differs, and the leader and those that agree with it are a majority, the leader tells the
//!   follower ([`Message::Diverged`]). The follower checks for itself, and fails.
//! - If a leader differs from a majority, the leader fails, and one of the others is elected.
//! - If neither side is a majority within an election timeout, because other servers are unavailable, the
//!   smaller side fails. In a tie, the follower fails. This may stop the wrong side, because it is impossible
//!   to know which side is right. It is still safe: the servers that remain are no majority, so they can
//!   neither commit writes nor confirm reads. If the follower differs again after a restart, the leader was
//!   wrong.
//!
//! The whole replica fails, as after a disk failure, although its log may be sound and could still count
//! towards a majority. If a host has corrupted data in its memory, its next acknowledgement cannot be
//! trusted, because the next entries pass through the same memory. The failure does not touch the disk. After
//! a restart, the server rebuilds its state from the log, whose records carry checksums.
//!
//! If only objects differ, the server halts those instead (`object_divergence.rs`).
//!
//! Only the leader decides, and only its message makes a follower fail. Otherwise a leader with a wrong state
//! would fail all its followers before it heard that they agree with each other. The follower compares its
//! own hash with the leader's before it fails. So a message about an earlier process of the follower does no
//! harm.
//!
//! This check cannot find two servers that went wrong in the same way, or corruption that neither a response
//! nor the state machine's digest shows.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::hash_chain::UNKNOWN_HASH;
use crate::extension::{HealingMessage, PartDifferences};
use crate::message::Message;
use crate::notice::{Divergence, Notice, RoleReason};
use crate::types::{Applied, LogIndex, NodeId, StateHash, Term, Time};

/// What a leader knows of its followers' states.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StateComparison {
    /// The term in which this server leads. In a new term, the comparison starts again.
    term: Term,
    peers: BTreeMap<NodeId, FollowerComparison>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct FollowerComparison {
    /// The highest index at which the states were the same.
    agreed: LogIndex,
    differs: Option<DivergedFollower>,
    /// Which parts differ, once the follower has said so.
    #[serde(skip)]
    parts: Option<PartDifferences>,
    /// When to send the checksums of the parts again.
    #[serde(skip)]
    resend_at: Time,
}

/// A follower whose state differs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct DivergedFollower {
    index: LogIndex,
    ours: StateHash,
    theirs: StateHash,
    since: Time,
    /// Whether the leader has told the follower since the follower's last report.
    reported: bool,
}

impl StateComparison {
    fn differing(&self) -> impl Iterator<Item = (&NodeId, DivergedFollower)> {
        self.peers.iter().filter_map(|(id, compared)| Some((id, compared.differs?)))
    }

    fn differs(&self, peer: &NodeId) -> bool {
        self.peers.get(peer).is_some_and(|peer| peer.differs.is_some())
    }

    /// Whether a follower is known to have the leader's state at an index.
    fn agrees(&self, peer: &NodeId, index: LogIndex) -> bool {
        self.peers.get(peer).is_some_and(|peer| peer.differs.is_none() && peer.agreed >= index)
    }
}

impl Replica {
    /// Compares a follower's state hash with this leader's hash at the same index.
    pub(super) fn compare(&mut self, from: &NodeId, term: Term, theirs: Applied) {
        if !self.consensus.leads() || term != self.consensus.term() {
            return;
        }
        if theirs.index > self.consensus.log.last_index() {
            // Only a rollback explains this, for example of a virtual machine together with its memory.
            return self.consensus.step_down(RoleReason::LacksCommittedEntries);
        }
        let compares_parts = self.heals_objects();
        if compares_parts && (theirs.index == LogIndex::ZERO || self.consensus.has_wrong_hash) {
            return self.forget_comparison_with(from);
        }
        // If one of the two is too far ahead, a later report will do.
        let Some(ours) = self.hash_at(theirs.index).filter(|_| theirs.hash != UNKNOWN_HASH) else { return };
        if self.comparison.term != term {
            self.comparison = StateComparison { term, peers: BTreeMap::new() };
        }
        let peer = self.comparison.peers.entry(from.clone()).or_default();
        if ours == theirs.hash {
            peer.agreed = peer.agreed.max(theirs.index);
            peer.differs = None;
            peer.parts = None;
        } else {
            let since = peer.differs.map_or(self.now, |known| known.since);
            let Applied { index, hash: theirs } = theirs;
            peer.differs = Some(DivergedFollower { index, ours, theirs, since, reported: false });
            if compares_parts && peer.resend_at <= self.now {
                peer.resend_at = self.now + self.consensus.timing.election_timeout_min;
                let checksums = self.machine.checksums_after(peer.agreed);
                self.send_healing(from, HealingMessage::Checksums(checksums));
            }
        }
        self.resolve_divergence();
    }

    /// Handles a follower's report of the parts that differ.
    pub(super) fn handle_differences(&mut self, from: &NodeId, parts: &PartDifferences) {
        if let Some(peer) = self.comparison.peers.get_mut(from).filter(|peer| peer.differs.is_some()) {
            peer.parts = Some(parts.clone());
            self.resolve_divergence();
        }
    }

    /// Whether a connected follower differs, and it is not decided yet which side is wrong.
    pub(super) fn has_unresolved_divergence(&self) -> bool {
        let mut differing = self.comparison.differing();
        self.compares() && differing.any(|(peer, it)| !it.reported && self.consensus.connected.contains(peer))
    }

    /// Decides which side is wrong, once a majority agrees or an election timeout has passed. The leader's
    /// heartbeats call this often enough to notice that timeout.
    pub(super) fn resolve_divergence(&mut self) {
        if !self.compares() || self.comparison.differing().next().is_none() {
            return;
        }
        let term = self.consensus.term();
        let differing: Vec<(NodeId, DivergedFollower)> =
            self.comparison.differing().map(|(id, difference)| (id.clone(), difference)).collect();
        for (peer, difference) in &differing {
            let parts = self.comparison.peers[peer].parts.clone();
            if parts.is_none() && self.heals_objects() {
                continue;
            }
            let configuration = self.consensus.configuration();
            let differs = |id: &NodeId| self.comparison.differs(id);
            let agrees =
                |id: &NodeId| *id == self.consensus.id || self.comparison.agrees(id, difference.index);
            let is_overdue = difference.since + self.quorum_timeout() <= self.now;
            let count = |side: &dyn Fn(&NodeId) -> bool| configuration.voters().filter(|id| side(id)).count();
            let outnumbered = is_overdue && count(&differs) > count(&agrees);
            let prevails = parts.as_ref().is_some_and(|parts| self.leader_takes_precedence(parts));
            if !prevails && (configuration.has_majority(differs) || outnumbered) {
                let peers = differing.iter().map(|(peer, _)| peer.clone()).collect();
                let DivergedFollower { index, ours, theirs, .. } = *difference;
                return self.diverge(Divergence { index, ours, theirs, peers }, parts);
            }
            if !difference.reported && (prevails || configuration.has_majority(agrees) || is_overdue) {
                let at = Applied { index: difference.index, hash: difference.ours };
                self.consensus.send(peer, Message::Diverged { term, at });
                self.reported(peer);
            }
        }
    }

    fn reported(&mut self, peer: &NodeId) {
        let compared = self.comparison.peers.get_mut(peer);
        if let Some(difference) = compared.and_then(|compared| compared.differs.as_mut()) {
            difference.reported = true;
        }
    }

    /// Whether this server leads and has compared states in the current term.
    fn compares(&self) -> bool {
        self.consensus.leads() && self.comparison.term == self.consensus.term()
    }

    /// How long to wait for a majority: an election timeout, after which the missing servers count as
    /// unavailable.
    fn quorum_timeout(&self) -> core::time::Duration {
        self.consensus.timing.election_timeout_max
    }

    /// Discards the comparison with a peer that has reconnected. It may be another process.
    pub(super) fn forget_comparison_with(&mut self, peer: &NodeId) {
        self.comparison.peers.remove(peer);
    }

    /// The hash after an index, if it is still remembered and not older than the latest snapshot. A replay
    /// may start from an earlier or a later snapshot than this process did, and must make the same
    /// comparisons.
    fn hash_at(&self, index: LogIndex) -> Option<StateHash> {
        let latest = self.consensus.latest_snapshot().unwrap_or_default().index;
        self.chain.at(index).filter(|_| index >= latest.max(self.chain.restart))
    }

    /// Handles the leader's message that this server's state is wrong.
    pub(super) fn handle_divergence_notice(&mut self, from: &NodeId, term: Term, at: Applied) {
        if term != self.consensus.term()
            || self.consensus.leader() != Some(from)
            || self.consensus.has_wrong_hash
        {
            return;
        }
        let Applied { index, hash: theirs } = at;
        if let Some(ours) = self.hash_at(index).filter(|ours| *ours != theirs) {
            let parts = self.snapshots.healing.differences.take();
            // If an earlier process got the checksums, the leader sends them again.
            if parts.is_some() || !self.heals_objects() {
                self.diverge(Divergence { index, ours, theirs, peers: [from.clone()].into() }, parts);
            }
        }
    }

    pub(super) fn diverge(&mut self, divergence: Divergence, parts: Option<PartDifferences>) {
        if let Some(parts) = parts {
            let has_halted = self.halt_diverged(&divergence, &parts);
            if has_halted {
                return self.comparison.peers.clear();
            }
        }
        let reason = alloc::format!("{divergence}");
        self.consensus.notify(Notice::Diverged(divergence.clone()));
        self.diverged = Some(divergence);
        self.fail(reason);
    }

    /// How this server's state differs, if that is why it has failed.
    #[must_use]
    pub fn diverged(&self) -> Option<&Divergence> {
        self.diverged.as_ref()
    }

    /// The state hash at the last log index applied.
    #[must_use]
    pub fn applied_hash(&self) -> StateHash {
        self.chain.applied().hash
    }

    /// On the leader, the highest log index at which a follower's state equalled the leader's; 0 if they have
    /// not been compared.
    #[must_use]
    pub fn agreed_index(&self, peer: &NodeId) -> LogIndex {
        let compared = self.comparison.peers.get(peer).filter(|_| self.compares());
        compared.map_or(LogIndex::ZERO, |compared| compared.agreed)
    }

    /// On the leader, the followers whose state differs, and the log index at which this was last seen.
    #[must_use]
    pub fn differing_peers(&self) -> Vec<(NodeId, LogIndex)> {
        let differing = self.comparison.differing().filter(|_| self.compares());
        differing.map(|(peer, difference)| (peer.clone(), difference.index)).collect()
    }
}
