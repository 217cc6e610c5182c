//! Decides the cluster version (the *level*), and when to raise it.
//!
//! Servers of different releases work together at the highest level that every member understands. The leader
//! raises the level by appending an entry to the log, once every member has reported that it understands a
//! higher level. The new level applies from that entry on. So a replay, and a member that joins later, know
//! which level applied at each index. Until the entry is in the log, servers store and compare everything as
//! the lower level requires, so a member can still return to its old release.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Consensus, RoleState};
use crate::entry::{Entry, Payload};
use crate::log::Record;
use crate::message::{ForwardOutcome, Message};
use crate::notice::Notice;
use crate::types::{Level, LogIndex, NodeId};

/// The levels that this server knows of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KnownLevels {
    /// The highest level that this server supports.
    supported: Level,
    /// The level at which the cluster runs, after the last applied entry.
    current: Level,
    /// The highest level recorded in this server's log. An older release that does not support the recorded
    /// level refuses to start from the log.
    recorded: Level,
    /// The highest level that each connected peer understands.
    peers: BTreeMap<NodeId, Level>,
}

impl KnownLevels {
    pub(super) fn new(supported: Level, recorded: Level) -> KnownLevels {
        KnownLevels { supported, current: Level::FIRST, recorded, peers: BTreeMap::new() }
    }

    pub(super) fn disconnected(&mut self, peer: &NodeId) {
        self.peers.remove(peer);
    }

    /// Whether this server may send this peer messages and entries that need this level.
    pub(crate) fn may_send(&self, peer: &NodeId, level: Level) -> bool {
        self.supported >= level && self.peers.get(peer).is_some_and(|understood| *understood >= level)
    }

    /// Whether a peer can read everything in the log.
    pub(super) fn can_read_log(&self, peer: &NodeId) -> bool {
        self.current == Level::FIRST || self.may_send(peer, self.current)
    }

    /// Returns the entries before the first one that the peer cannot read. Every member understood the level
    /// when it was raised. Since then, a member may have restarted or joined with a lower level.
    pub(super) fn readable(&self, peer: &NodeId, mut entries: Vec<Entry>) -> Vec<Entry> {
        if let Some(first) = entries.iter().position(|entry| !self.can_read_entry(peer, entry)) {
            entries.truncate(first);
        }
        entries
    }

    fn can_read_entry(&self, peer: &NodeId, entry: &Entry) -> bool {
        match entry.payload {
            Payload::Level(level) => self.may_send(peer, level),
            _ => true,
        }
    }

    /// Whether a peer can read this message. While the message waited for the disk, the peer may have
    /// restarted, and may now hold a lower version.
    #[inline]
    pub(crate) fn can_read(&self, peer: &NodeId, message: &Message) -> bool {
        match message {
            Message::Disks { disks, .. } if let Some(extension) = &disks.extension => {
                self.may_send(peer, extension.level())
            }
            Message::Disks { disks, .. } if disks.lineage.is_some() => {
                self.may_send(peer, Level::FORK_DETECTION)
            }
            Message::Disks { .. } => self.may_send(peer, Level::RUNS),
            Message::ForwardReply { outcome: ForwardOutcome::LevelTooLow(_), .. } => {
                self.may_send(peer, Level::VERSION_REFUSALS)
            }
            Message::AppendEntries(append) => {
                append.entries.iter().all(|entry| self.can_read_entry(peer, entry))
            }
            _ => true,
        }
    }

    /// Whether this server may write records to its log that need this level.
    pub(crate) fn may_store(&self, level: Level) -> bool {
        self.known() >= level
    }

    /// The highest level that the cluster is known to have reached. A restart does not lower it.
    pub(crate) fn known(&self) -> Level {
        self.current.max(self.recorded)
    }
}

impl Consensus {
    /// The level at which the cluster runs, as far as this server has applied its log.
    #[must_use]
    pub fn level(&self) -> Level {
        self.levels.current
    }

    /// The highest level that this server supports.
    #[must_use]
    pub fn supported_level(&self) -> Level {
        self.levels.supported
    }

    /// The highest level that a peer understands, while a stream to it is open.
    #[must_use]
    pub fn level_of(&self, peer: &NodeId) -> Option<Level> {
        self.connected.contains(peer).then(|| self.levels.peers.get(peer).copied().unwrap_or_default())
    }

    /// The highest level that this server and all connected members understand.
    pub(crate) fn common_level(&self) -> Level {
        let others = self.configuration().members().filter(|(id, _)| **id != self.id);
        others.filter_map(|(id, _)| self.level_of(id)).fold(self.levels.supported, Level::min)
    }

    /// Notes the highest level that a connected peer understands.
    pub(crate) fn peer_understands(&mut self, peer: &NodeId, level: Level) {
        self.levels.peers.insert(peer.clone(), level);
        self.share_disks_with(peer);
        self.report_sync_time_to(peer);
    }

    /// Notes the level at which the cluster runs after the last applied entry.
    pub(crate) fn level_applied(&mut self, level: Level) {
        if self.levels.current == level {
            return;
        }
        self.levels.current = level;
        // An operator's limit cannot undo a raise that is in the log.
        self.levels.supported = self.levels.supported.max(level.min(Level::LATEST));
        self.level_known(level);
        self.mark_disk_records_changed();
    }

    /// Records that the cluster runs at this level. This server may not have applied the entry with the level
    /// yet.
    pub(super) fn level_known(&mut self, level: Level) {
        if level > self.levels.recorded && level <= self.levels.supported {
            self.levels.recorded = level;
            self.record(Record::Level(level));
            self.notify(Notice::LevelRaised { level });
        }
    }

    /// Raises the level if this server leads and every member understands a higher level.
    #[inline]
    pub(super) fn raise_level(&mut self) {
        if self.levels.current >= self.levels.supported {
            return;
        }
        let RoleState::Leader(leadership) = &self.role else { return };
        // First apply all entries of earlier terms and this leader's last raise, because they may have raised
        // the level already.
        let up_to = leadership.raise.unwrap_or(LogIndex::ZERO).max(leadership.term_start);
        if self.applied.index < up_to || self.is_transferring() {
            return;
        }
        let others = self.configuration().members().filter(|(id, _)| **id != self.id);
        let understood = others
            .map(|(id, _)| self.level_of(id))
            .try_fold(self.levels.supported, |least, level| Some(least.min(level?)));
        if let Some(level) = understood.filter(|level| *level > self.levels.current) {
            let index = self.append_own(Payload::Level(level));
            if let RoleState::Leader(leadership) = &mut self.role {
                leadership.raise = Some(index);
            }
        }
    }
}
