//! The commands that a leader appends for the objects. It names an object in the log, and raises its version,
//! once all members support that. It also decides when sessions evict responses (`apply_backlog.rs`).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Replica;
use crate::parts::{self, ObjectQueue};
use crate::types::{EntryId, Level, NodeId};

/// What a leader needs to name objects.
#[derive(Clone, Debug, Default)]
pub(super) struct ObjectRegistration {
    /// The objects of each connected peer, with the highest version that the peer supports.
    pub(super) peers: BTreeMap<NodeId, Vec<(String, u32)>>,
    /// The last command that this server has appended for the objects.
    appended: EntryId,
}

impl Replica {
    /// Appends the commands that the objects need, if this server leads.
    ///
    /// The founding object is named before the level rises, because that waits for the same entry of the log.
    pub(super) fn manage_objects(&mut self) {
        if self.machine.lanes.is_empty() || self.consensus.is_transferring() {
            return;
        }
        let Some(leadership) = self.consensus.leadership() else { return };
        // First dispatch the entries that may have done the same.
        let term = self.consensus.term();
        let appended = self.naming.appended;
        if self.handed_out < leadership.term_start
            || (appended.term == term && self.handed_out < appended.index)
        {
            return;
        }
        let versions = self.machine.lanes.iter().filter_map(|lane| {
            let version = self.version_for(lane).filter(|version| *version > lane.version)?;
            Some(lane.address.version(version))
        });
        let excess = self.machine.run_independently().then(|| self.sessions.excess()).flatten();
        let commands: Vec<Bytes> = versions.chain(excess.map(parts::forget)).collect();
        for command in commands {
            self.naming.appended = EntryId { index: self.append_own(command), term };
        }
    }

    /// The version of an object that the cluster can run, if that is known.
    fn version_for(&self, lane: &ObjectQueue) -> Option<u32> {
        if lane.version == lane.latest {
            return None;
        }
        if lane.address.is_founding() && lane.version == 0 {
            // Servers without it cannot be members.
            return Some(1);
        }
        if !lane.address.is_founding() && (self.consensus.level() < Level::RIGHTS || !self.has_store()) {
            return None;
        }
        let mut others = self.consensus.configuration().members().filter(|(id, _)| **id != self.consensus.id);
        others.try_fold(lane.latest, |least, (id, _)| {
            let (_, version) =
                self.naming.peers.get(id)?.iter().find(|(name, _)| name == lane.address.name())?;
            Some(least.min(*version))
        })
    }
}
