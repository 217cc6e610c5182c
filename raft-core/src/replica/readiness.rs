//! How far a server is with what follows a start or a deployment: the cluster version, the configuration, and
//! the migrations of its objects. Each server derives that from its log and from its connected peers.

use serde::Serialize;

use super::Replica;
use crate::parts::ObjectQueue;
use crate::types::{Level, LogIndex};

/// The progress of an object to the highest version that this server supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationState {
    /// The leader is about to begin it. For a new object, it may still wait for other voters to connect.
    Due,
    /// It is in the log, and this replica has not completed it.
    Running,
    /// The current leader's attempt has failed, or the object is halted.
    Failed,
    /// This replica runs that version.
    Done,
    /// A member lacks that version or is not connected, or the cluster version cannot be raised.
    Held,
}

/// The migration of an object on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migration {
    /// Its progress.
    pub state: MigrationState,
    /// Whether the object has had no command yet.
    pub is_first: bool,
    /// How many earlier leaders have stopped or were replaced before they completed it.
    pub interruptions: usize,
}

impl Replica {
    /// Whether the cluster runs at the highest level that this server and its connected members understand.
    #[must_use]
    pub fn is_level_raised(&self) -> bool {
        self.consensus.level() >= self.consensus.common_level()
    }

    /// Whether this server has its final role in a committed configuration, and would remember that and the
    /// log up to `index` after a crash.
    #[must_use]
    pub fn is_configuration_durable(&self, index: LogIndex) -> bool {
        let consensus = &self.consensus;
        consensus.configuration_index() <= consensus.commit_index
            && consensus.admission().is_admitted()
            && !consensus.awaits_its_vote()
            && consensus.log.durable() >= consensus.configuration_index().max(index)
            && self.is_stored(self.state_needed())
    }

    /// The migration of each of [`Replica::objects`].
    pub fn migrations(&self) -> impl Iterator<Item = Migration> {
        self.machine.object_queues.iter().filter(|queue| !queue.is_removed).map(|queue| Migration {
            state: self.migration_state(queue),
            is_first: queue.is_new,
            interruptions: self.interruptions(queue).unwrap_or(0),
        })
    }

    fn migration_state(&self, queue: &ObjectQueue) -> MigrationState {
        let records = queue.records.as_ref();
        let is_switching = queue.applied(self.handed_out) < queue.switched_at;
        let error = records.and_then(|records| records.upgrade_error.as_ref());
        if queue.version == queue.latest && !is_switching {
            MigrationState::Done
        } else if queue.has_failed() || error.is_some_and(|(index, ..)| self.is_of_current_leader(*index)) {
            MigrationState::Failed
        } else if is_switching
            || records.is_some_and(|it| it.upgraded > queue.version || it.pending_upgrade().is_some())
        {
            MigrationState::Running
        } else if self.is_migration_due(queue) {
            MigrationState::Due
        } else {
            MigrationState::Held
        }
    }

    fn is_migration_due(&self, queue: &ObjectQueue) -> bool {
        let (target, is_known) = self.common_version(queue);
        let needed = match queue.records {
            _ if self.awaits_stepwise_migrations(queue, target) => Level::STEPWISE_MIGRATIONS,
            Some(_) if queue.version > 0 => Level::OBJECT_MIGRATIONS,
            _ if queue.address.is_default() => Level::FIRST,
            _ => Level::SHARED_OBJECTS,
        };
        // A leader raises the level only while all its objects work.
        let can_raise = !self.machine.object_queues.iter().any(ObjectQueue::has_failed);
        let reachable = if can_raise { self.consensus.common_level() } else { Level::FIRST };
        // The voters of a new cluster may start a moment apart.
        let has_other_voters = self.consensus.configuration().voters().any(|id| *id != self.consensus.id);
        target > queue.version
            && (is_known || (queue.is_new && has_other_voters))
            && needed <= reachable.max(self.consensus.level())
    }

    /// Counts the terms that have begun in the log since an upgrade without an outcome. Each of their leaders
    /// has begun it again.
    fn interruptions(&self, queue: &ObjectQueue) -> Option<usize> {
        let records = queue.records.as_ref()?;
        let log = &self.consensus.log;
        let upgrade = records.pending_upgrade().filter(|index| records.lacks_record(*index))?;
        let next_term = |index: &LogIndex| {
            let first = log.last_index_at_most(self.handed_out, log.term_at(*index)?).next();
            (first <= self.handed_out).then_some(first)
        };
        Some(core::iter::successors(next_term(&upgrade), next_term).count())
    }
}
