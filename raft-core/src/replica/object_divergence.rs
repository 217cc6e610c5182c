//! Limits a divergence (`divergence.rs`) to the objects that have caused it, from level 6.
//!
//! Before the leader decides which side is wrong, it sends the recent checksums of each part to the follower,
//! which responds with the parts that differ. Unless the store is among them, the wrong side only halts
//! these objects, and heals them (`snapshots/healing.rs`). Its state hash is not compared meanwhile. Instead,
//! the checksums come again with the snapshot, and show a part that has diverged since. They cannot if that
//! part has more later checksums than are retained.
//!
//! If no checksum differs, the cause may precede a snapshot from which a server has started. The wrong side
//! then heals all its objects. If that happens again, the cause is elsewhere, and the server fails.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Replica;
use crate::entry::Payload;
use crate::extension::{HealingMessage, PartChecksums, PartDifferences};
use crate::notice::Divergence;
use crate::parts::ObjectRequest;
use crate::types::{LogIndex, NodeId, Time};

/// How much of a command a message quotes.
const QUOTED_BYTES: usize = 200;

impl Replica {
    /// How this server's state differs, while it has halted objects for that reason.
    #[must_use]
    pub fn object_divergence(&self) -> Option<&Divergence> {
        self.snapshots.healing.divergence.as_ref()
    }

    /// Tells the leader which parts differ from its own.
    pub(super) fn compare_checksums(&mut self, leader: &NodeId, theirs: &PartChecksums) {
        let differences = self.machine.differences_from(theirs);
        self.snapshots.healing.differences = Some(differences.clone());
        self.send_healing(leader, HealingMessage::Differences(differences));
        if self.machine.has_halted() {
            self.snapshots.healing.leader_checksums = Some((self.consensus.term(), theirs.clone()));
        }
    }

    /// Halts the running parts that differ up to an index from a leader that heals this server. That leader
    /// has no unresolved difference with another follower.
    pub(super) fn halt_differing_parts(&mut self, leader: &NodeId, theirs: &PartChecksums, up_to: LogIndex) {
        let mut parts = self.machine.differences_from(theirs);
        parts.retain(|part| part.index <= up_to && !self.machine.is_halted(&part.name));
        if let Some(divergence) = self.machine.describe_first(&parts, theirs, leader) {
            self.diverge(divergence, Some(parts));
        }
    }

    /// From which index on the other servers have overruled results that this one may have sent to callers as
    /// the leader, and when they did.
    #[must_use]
    pub fn overruled_results(&self) -> Option<(LogIndex, Time)> {
        self.snapshots.healing.overruled
    }

    /// Whether this leader's state stands even against a majority. While a fix or a new method is rolled out,
    /// only some servers handle the command, and the callers have received the leader's results. Any other
    /// difference may come from a corrupt state, which must not replace good ones.
    pub(super) fn leader_takes_precedence(&self, parts: &PartDifferences) -> bool {
        !parts.is_empty()
            && parts.iter().all(|part| part.is_unhandled && self.is_of_current_leader(part.index))
    }

    pub(super) fn is_of_current_leader(&self, index: LogIndex) -> bool {
        self.consensus.log.term_at(index).is_none_or(|term| term == self.consensus.term())
    }

    /// Halts the objects that differ. Returns false if that cannot repair the state.
    pub(super) fn halt_diverged(&mut self, divergence: &Divergence, parts: &PartDifferences) -> bool {
        let includes_store = parts.iter().any(|part| part.name.is_empty());
        let is_unexplained = parts.is_empty() && self.snapshots.healing.has_halted_all;
        if parts.is_empty() {
            self.snapshots.healing.has_halted_all = true;
        }
        if includes_store || is_unexplained {
            return false;
        }
        for at in 0..self.machine.object_queues.len() {
            let queue = &self.machine.object_queues[at];
            let since = parts.iter().find(|part| part.name == queue.address.name()).map(|part| part.index);
            if queue.is_in_use() && (since.is_some() || parts.is_empty()) {
                let reason = self.describe_divergence(divergence, since);
                if !self.machine.object_queues[at].invalidate(&reason) {
                    return false;
                }
                self.halt_object(at);
            }
        }
        self.abandon_taking();
        let index = parts.iter().map(|part| part.index).min().unwrap_or(divergence.index);
        self.snapshots.healing.divergence = Some(Divergence { index, ..divergence.clone() });
        if self.consensus.leads() || !self.is_of_current_leader(index) {
            self.snapshots.healing.overruled = Some((index, self.now));
        }
        self.consensus.has_wrong_hash = true;
        self.machine.has_halted()
    }

    fn describe_divergence(&self, divergence: &Divergence, since: Option<LogIndex>) -> String {
        let peers = divergence.peers.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
        let index = since.unwrap_or(divergence.index);
        let mut text = format!("at log index {index} its state differs from that of {peers}");
        if let Some(entry) = since.and_then(|index| self.consensus.log.get(index))
            && let Payload::Command(command) = &entry.payload
            && let Some(ObjectRequest::To(_, command)) = self.machine.addressed(&command.data)
        {
            let quoted = String::from_utf8_lossy(&command[..command.len().min(QUOTED_BYTES)]);
            text +=
                &format!(", after the command {}", quoted.split(char::is_control).next().unwrap_or_default());
        }
        text + ". The code differs between the nodes, or is not deterministic. Run the same, correct code \
            on all nodes"
    }
}
