//! Measures rates and durations, and aggregates them every ten seconds.

use serde::{Deserialize, Serialize};

use crate::consensus::Consensus;
use crate::types::{LogIndex, NodeId, Term};

/// The time between two samples.
const SAMPLE_INTERVAL_US: u64 = 10_000_000;

/// A server's metrics for an interval of about ten seconds. Times are in microseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricsSample {
    /// Grows with each change of the event history.
    pub seq: u64,
    /// The end of the interval.
    pub at_us: u64,
    /// Its length.
    pub span_us: u64,
    /// The term at the end.
    pub term: Term,
    /// The leader at the end.
    pub leader: Option<NodeId>,
    /// How many entries this server learned to be committed.
    pub writes: u64,
    /// How many reads its own clients sent.
    pub reads: u64,
    /// The mean time from appending an entry to committing it. Only a leader measures it.
    pub commit_us: Option<u64>,
    /// The longest such time.
    pub commit_max_us: Option<u64>,
    /// The mean time until the disk reported a batch as durable.
    pub sync_us: Option<u64>,
    /// The longest such time.
    pub sync_max_us: Option<u64>,
    /// How many entries the slowest follower lacked at the end. Only a leader knows it.
    pub lag: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct DurationStats {
    count: u64,
    sum_us: u64,
    longest_us: u64,
}

impl DurationStats {
    fn add(&mut self, took_us: u64) {
        self.count += 1;
        self.sum_us = self.sum_us.saturating_add(took_us);
        self.longest_us = self.longest_us.max(took_us);
    }

    fn mean(self) -> Option<u64> {
        self.sum_us.checked_div(self.count)
    }

    fn longest(self) -> Option<u64> {
        (self.count > 0).then_some(self.longest_us)
    }
}

/// The metrics of the current interval.
#[derive(Clone, Debug, Default)]
pub(super) struct MetricsSampler {
    since_us: u64,
    committed_before: LogIndex,
    pub(super) reads: u64,
    commits: DurationStats,
    syncs: DurationStats,
    /// The entry that is being timed, and when it was appended. Timing one at a time costs next to nothing.
    timed: Option<(LogIndex, u64)>,
    /// When the disk got the batch that it works on.
    pub(super) sync_since_us: Option<u64>,
}

impl MetricsSampler {
    pub(super) fn new(now_us: u64, consensus: &Consensus) -> MetricsSampler {
        let committed_before = consensus.commit_index();
        MetricsSampler { since_us: now_us, committed_before, ..MetricsSampler::default() }
    }

    #[inline]
    pub(super) fn synced(&mut self, now_us: u64) {
        if let Some(since_us) = self.sync_since_us.take() {
            self.syncs.add(now_us.saturating_sub(since_us));
        }
    }

    /// Follows the log of a leader.
    #[inline]
    pub(super) fn track_leader(&mut self, now_us: u64, last: LogIndex, committed: LogIndex) {
        if let Some((_, since_us)) = self.timed.take_if(|(index, _)| *index <= committed) {
            self.commits.add(now_us.saturating_sub(since_us));
        }
        if self.timed.is_none() && last > committed {
            self.timed = Some((last, now_us));
        }
    }

    /// Ends the timing, because the server no longer leads. Returns since when an entry has waited.
    pub(super) fn give_up(&mut self) -> Option<u64> {
        self.timed.take().map(|(_, since_us)| since_us)
    }

    #[inline]
    pub(super) fn is_due(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.since_us) >= SAMPLE_INTERVAL_US
    }

    /// Ends the interval, and begins the next.
    pub(super) fn sample(&mut self, now_us: u64, consensus: &Consensus) -> MetricsSample {
        let log = consensus.log();
        // A new leader does not know how far the others are, and its log may begin at a very high index.
        let lag = consensus.leadership().map(|leadership| {
            let slowest = leadership.progress().values().map(|progress| progress.match_index).min();
            slowest.map_or(0, |index| log.last_index().0.saturating_sub(index.max(log.base().index).0))
        });
        let sample = MetricsSample {
            seq: 0,
            at_us: now_us,
            span_us: now_us.saturating_sub(self.since_us),
            term: consensus.term(),
            leader: consensus.leader().cloned(),
            writes: consensus.commit_index().0.saturating_sub(self.committed_before.0),
            reads: self.reads,
            commit_us: self.commits.mean(),
            commit_max_us: self.commits.longest(),
            sync_us: self.syncs.mean(),
            sync_max_us: self.syncs.longest(),
            lag,
        };
        *self = MetricsSampler {
            timed: self.timed,
            sync_since_us: self.sync_since_us,
            ..MetricsSampler::new(now_us, consensus)
        };
        sample
    }

    /// Leaves out the entries up to `index`. They came in a snapshot, so they are not writes of this span.
    pub(super) fn skip_to(&mut self, index: LogIndex) {
        self.committed_before = self.committed_before.max(index);
    }
}
