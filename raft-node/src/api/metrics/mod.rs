//! A node's counters, gauges and histograms. Counting costs an atomic addition, and no lock.

mod histogram;
mod recent_durations;
mod slow_log;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use raft_core::outcome::{CommandResult, Outcome};
use raft_core::replica::{Notice, Refused, Reply, Role};

pub(crate) use histogram::DurationHistogram;
use recent_durations::RecentDurations;
pub(crate) use slow_log::SlowLog;

/// A counter or gauge that any thread may update and read.
#[derive(Debug, Default)]
pub(crate) struct AtomicMetric(AtomicU64);

impl AtomicMetric {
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

/// The metrics of one node since its start.
#[derive(Debug, Default)]
pub(crate) struct NodeMetrics {
    /// From when the event loop gets a client's write until the write is committed and applied.
    pub(crate) commits: DurationHistogram,
    /// Writes that were refused and had no effect.
    pub(crate) refused: AtomicMetric,
    /// Writes whose outcome this node could not tell its client.
    pub(crate) unknown: AtomicMetric,
    /// Syncs of the log.
    pub(crate) syncs: DurationHistogram,
    /// The last few of both.
    pub(crate) last_commits: RecentDurations,
    pub(crate) last_syncs: RecentDurations,
    /// Elections in which this node stood.
    pub(crate) elections: AtomicMetric,
    /// Elections that it won.
    pub(crate) elections_won: AtomicMetric,
    /// New leaders that this node has learned of, itself included.
    pub(crate) leader_changes: AtomicMetric,
    /// Requests that wait for the replica's reply.
    pub(crate) open_requests: AtomicMetric,
    /// The number of the last batch that was submitted to the disk, and of the last one that is done.
    pub(crate) submitted: AtomicMetric,
    pub(crate) persisted: AtomicMetric,
    /// 1 while the disk is full.
    pub(crate) disk_full: AtomicMetric,
    /// 1 while the disk hangs.
    pub(crate) disk_hangs: AtomicMetric,
    /// Requests refused because too many waited.
    pub(crate) overloaded: AtomicMetric,
    /// Writes refused because the store had too many keys, or was too large.
    pub(crate) too_many_keys: AtomicMetric,
    pub(crate) store_too_large: AtomicMetric,
    /// The size of the store.
    pub(crate) store_bytes: AtomicMetric,
    pub(crate) store_keys: AtomicMetric,
    /// How far the store's revisions are above the log indexes.
    pub(crate) revision_offset: AtomicMetric,
    /// How far the term that etcd's API reports is above the real one.
    pub(crate) etcd_term_offset: AtomicMetric,
    /// When the oldest change in the history was applied, in the replica's microseconds. 0 if there is none.
    pub(crate) history_since: AtomicMetric,
    /// The current minimum election timeout.
    pub(crate) election_timeout_ms: AtomicMetric,
    /// Sessions that the cluster remembers.
    pub(crate) sessions: AtomicMetric,
    /// Writes of sessions that the cluster did not know any more.
    pub(crate) session_expired: AtomicMetric,
    pub(crate) slow: SlowLog,
}

impl NodeMetrics {
    /// Logs operations that take longer than `slow`; none if it is zero.
    pub(crate) fn new(slow: Duration) -> NodeMetrics {
        NodeMetrics { slow: SlowLog::new(slow), ..NodeMetrics::default() }
    }

    /// Records the reply to a client's write, which is given at `now`.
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
        if let Some(unlogged) = self.slow.should_log(took) {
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
            Notice::DiskHasSpace => self.disk_full.set(0),
            Notice::DiskHangs { .. } => self.disk_hangs.set(1),
            Notice::DiskAnswers { .. } => self.disk_hangs.set(0),
            _ => {}
        }
    }

    /// Records a sync of the log.
    pub(crate) fn synced(&self, took: Duration) {
        self.syncs.add(took);
        self.last_syncs.add(Instant::now(), took);
        if let Some(unlogged) = self.slow.should_log(took) {
            tracing::warn!(target: SlowLog::TARGET, ?took, unlogged, "the disk took long to sync the log");
        }
    }
}
