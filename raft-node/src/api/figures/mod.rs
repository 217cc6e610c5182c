//! What a node counts and times for its metrics. Counting costs an atomic addition, and no lock.

mod recent;
mod slow;
mod timings;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use raft_core::outcome::{CommandResult, Outcome};
use raft_core::replica::{Notice, Refused, Reply, Role};

use recent::Recent;
pub(crate) use slow::SlowLog;
pub(crate) use timings::Timings;

/// A number that any thread may change and read.
#[derive(Debug, Default)]
pub(crate) struct Figure(AtomicU64);

impl Figure {
    pub(crate) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Makes the number at least `value`.
    pub(crate) fn raise(&self, value: u64) {
        if value > self.get() {
            self.0.fetch_max(value, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The figures of one node since its start.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    /// From when the event loop gets a client's write until the write is committed and applied.
    pub(crate) commits: Timings,
    /// Writes that were refused and had no effect.
    pub(crate) refused: Figure,
    /// Writes whose outcome this node could not tell its client.
    pub(crate) unknown: Figure,
    /// Syncs of the log.
    pub(crate) syncs: Timings,
    /// The last few of both.
    pub(crate) last_commits: Recent,
    pub(crate) last_syncs: Recent,
    /// Elections in which this node stood.
    pub(crate) elections: Figure,
    /// Elections that it won.
    pub(crate) elections_won: Figure,
    /// New leaders that this node has learned of, itself included.
    pub(crate) leader_changes: Figure,
    /// Requests that wait for the replica's answer.
    pub(crate) open_requests: Figure,
    /// The number of the last batch that was submitted to the disk, and of the last one that is done.
    pub(crate) submitted: Figure,
    pub(crate) persisted: Figure,
    /// 1 while the disk is full.
    pub(crate) disk_full: Figure,
    /// 1 while the disk does not answer.
    pub(crate) disk_hangs: Figure,
    /// Requests refused because too many waited.
    pub(crate) crowded: Figure,
    /// Writes refused because the store had too many keys, or was too large.
    pub(crate) too_many_keys: Figure,
    pub(crate) store_too_large: Figure,
    /// The size of the store.
    pub(crate) store_bytes: Figure,
    /// Sessions that the cluster remembers.
    pub(crate) sessions: Figure,
    /// Writes of sessions that the cluster did not know any more.
    pub(crate) session_expired: Figure,
    pub(crate) slow: SlowLog,
}

impl Figures {
    /// Logs operations that take longer than `slow`; none if it is zero.
    pub(crate) fn new(slow: Duration) -> Figures {
        Figures { slow: SlowLog::new(slow), ..Figures::default() }
    }

    /// Records the answer to a client's write, which is given at `now`.
    pub(crate) fn answered(&self, reply: &Reply, took: Duration, now: Instant) {
        match reply {
            Reply::Refused(Refused::Unknown) => self.unknown.add_one(),
            Reply::Refused(_) => self.refused.add_one(),
            Reply::Done(Outcome { result: CommandResult::SessionExpired, .. }) => {
                self.session_expired.add_one();
                self.committed(took, now);
            }
            _ => self.committed(took, now),
        }
    }

    fn committed(&self, took: Duration, now: Instant) {
        self.commits.add(took);
        self.last_commits.add(now, took);
        if let Some(unlogged) = self.slow.notices(took) {
            tracing::warn!(target: SlowLog::TARGET, ?took, unlogged, "a write took long to be committed");
        }
    }

    /// Records what the replica reports.
    pub(crate) fn note(&self, notice: &Notice) {
        match notice {
            Notice::RoleChanged { role: Role::Candidate, .. } => self.elections.add_one(),
            Notice::RoleChanged { role: Role::Leader, .. } => {
                self.elections_won.add_one();
                self.leader_changes.add_one();
            }
            Notice::Following { .. } => self.leader_changes.add_one(),
            Notice::DiskFull { .. } => self.disk_full.set(1),
            Notice::DiskHasRoom => self.disk_full.set(0),
            Notice::DiskHangs { .. } => self.disk_hangs.set(1),
            Notice::DiskAnswers { .. } => self.disk_hangs.set(0),
            _ => {}
        }
    }

    /// Records a sync of the log.
    pub(crate) fn synced(&self, took: Duration) {
        self.syncs.add(took);
        self.last_syncs.add(Instant::now(), took);
        if let Some(unlogged) = self.slow.notices(took) {
            tracing::warn!(target: SlowLog::TARGET, ?took, unlogged, "the disk took long to sync the log");
        }
    }
}
