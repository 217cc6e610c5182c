//! The commands that a leader appends for the objects. It names an object in the log, and raises its version,
//! once all members support that. It also decides when sessions evict responses (`apply_backlog.rs`).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Replica;
use crate::parts::{self, ObjectQueue};
use crate::types::{EntryId, Level, LogIndex, NodeId};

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
    /// The default object is named before the level rises, because that waits for the same entry of the log.
    pub(super) fn manage_objects(&mut self) {
        if (self.machine.object_queues.is_empty() && !self.machine.has_had_shared)
            || self.consensus.is_transferring()
        {
            return;
        }
        self.append_outcome_records();
        let Some(leadership) = self.consensus.leadership() else { return };
        // First dispatch the entries that may have done the same.
        let term = self.consensus.term();
        let appended = self.registration.appended;
        if self.handed_out < leadership.term_start
            || (appended.term == term && self.handed_out < appended.index)
        {
            return;
        }
        let mut commands = Vec::new();
        for at in 0..self.machine.object_queues.len() {
            self.raise_version(at, &mut commands);
        }
        let excess = self.machine.run_independently().then(|| self.sessions.excess()).flatten();
        commands.extend(excess.map(parts::forget));
        for command in commands {
            self.registration.appended = EntryId { index: self.append_own(command), term };
        }
        // Earlier entries, and the initial state, depend on the user's code. No replica should need them.
        self.compact_log_before(self.machine.statements_since);
    }

    /// Adds the commands that name an object or raise its version, if it needs any.
    fn raise_version(&mut self, at: usize, commands: &mut Vec<Bytes>) {
        let target = self.version_for(&self.machine.object_queues[at]);
        let ObjectQueue { address, version, records, .. } = &mut self.machine.object_queues[at];
        let target = target.filter(|target| target > version);
        let Some(records) = records else {
            return commands.extend(target.map(|target| address.version(target)));
        };
        if records.upgraded > *version {
            return commands.push(address.version(records.upgraded));
        }
        let Some(target) = target else { return };
        if *version == 0 {
            commands.push(address.version(1));
        }
        let can_upgrade = target > 1 && self.consensus.level() >= Level::OBJECT_MIGRATIONS;
        if !can_upgrade {
            return;
        }
        if records.begin_upgrade(self.consensus.term(), self.now) {
            commands.push(address.upgrade(target));
        }
    }

    /// Appends the outcomes that the objects have prepared, if this server leads.
    fn append_outcome_records(&mut self) {
        if !self.has_outcome_records() {
            return;
        }
        for command in self.machine.take_outcome_records(self.consensus.term()) {
            self.append_own(command);
        }
    }

    /// Whether this server has outcomes to append now.
    pub(super) fn has_outcome_records(&self) -> bool {
        let mut records =
            self.machine.object_queues.iter().filter_map(|object_queue| object_queue.records.as_ref());
        records.any(|records| records.is_ready(self.consensus.term())) && self.timers_begin().is_some()
    }

    /// The name, the target version and the reason for each object whose migration has failed. An object is
    /// listed only while this server has the code of that version.
    pub fn failed_upgrades(&self) -> impl Iterator<Item = (&str, u32, &str)> {
        self.machine.object_queues.iter().filter_map(|object_queue| {
            let (_, version, reason) = object_queue.records.as_ref()?.upgrade_error.as_ref()?;
            (*version <= object_queue.latest).then_some((
                object_queue.address.name(),
                *version,
                reason.as_str(),
            ))
        })
    }

    /// The log index of the last migration of an object that this process has dispatched, or 0.
    #[must_use]
    pub fn last_migration(&self, object: &str) -> LogIndex {
        let queue = self.machine.object_queues.iter().find(|queue| queue.address.name() == object);
        queue.map_or(LogIndex::ZERO, |queue| queue.switched_at)
    }

    /// The version of an object that the cluster can run, if that is known.
    fn version_for(&self, object_queue: &ObjectQueue) -> Option<u32> {
        if object_queue.version == object_queue.latest || object_queue.is_removed {
            return None;
        }
        if object_queue.address.is_default() && object_queue.version == 0 {
            // Servers without it cannot be members.
            return Some(1);
        }
        if !object_queue.address.is_default()
            && (self.consensus.level() < Level::SHARED_OBJECTS || !self.has_store())
        {
            return None;
        }
        let (version, is_known) = self.common_version(object_queue);
        (is_known && !self.awaits_stepwise_migrations(object_queue, version)).then_some(version)
    }

    /// The highest version of an object that this server and all connected members support, which is 0 if one
    /// lacks it, and whether all members are connected.
    pub(super) fn common_version(&self, object_queue: &ObjectQueue) -> (u32, bool) {
        let others = self.consensus.configuration().members().filter(|(id, _)| **id != self.consensus.id);
        others.fold((object_queue.latest, true), |(least, is_known), (id, _)| {
            let Some(objects) = self.registration.peers.get(id) else { return (least, false) };
            let own = objects.iter().find(|(name, _)| name == object_queue.address.name());
            (least.min(own.map_or(0, |(_, version)| *version)), is_known)
        })
    }

    /// Whether a raise to `target` skips a version, and the cluster is about to reach the level at which the
    /// skipped migrations run. The order of the two entries must not depend on timing.
    pub(super) fn awaits_stepwise_migrations(&self, object_queue: &ObjectQueue, target: u32) -> bool {
        target.saturating_sub(object_queue.version.max(1)) > 1
            && self.consensus.level() < Level::STEPWISE_MIGRATIONS
            && self.consensus.common_level() >= Level::STEPWISE_MIGRATIONS
    }
}
