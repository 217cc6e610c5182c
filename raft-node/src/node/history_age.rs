//! Estimates the age of the oldest change in the store's history. The store itself has no times.

use std::collections::VecDeque;
use std::time::Duration;

use raft_core::types::{LogIndex, Time};

/// The precision of the estimate.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// When this process applied some of the revisions in the history, the oldest first.
#[derive(Debug, Default)]
pub(super) struct HistoryAge(VecDeque<(LogIndex, Time)>);

impl HistoryAge {
    /// Notes the store's revision, and that its history has the changes after `oldest`. Returns when the
    /// oldest of them was applied, or a little later.
    pub(super) fn update(&mut self, oldest: LogIndex, revision: LogIndex, now: Time) -> Option<Time> {
        if self.0.back().is_none_or(|(last, at)| revision > *last && now >= *at + SAMPLE_INTERVAL) {
            self.0.push_back((revision, now));
        }
        while self.0.front().is_some_and(|(first, _)| *first <= oldest) {
            self.0.pop_front();
        }
        self.0.front().map(|(_, at)| *at)
    }
}

impl super::Node {
    /// Returns for how long the history has all changes. Zero if it has none.
    pub(crate) fn history_age(&self) -> Duration {
        match self.node_metrics().history_since.get() {
            0 => Duration::ZERO,
            since => self.now().since(Time::from_micros(since)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_compaction() {
        let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
        let mut age = HistoryAge::default();
        assert_eq!(age.update(LogIndex(0), LogIndex(0), at(0)), None);
        for second in 1..=20 {
            assert_eq!(age.update(LogIndex(0), LogIndex(second), at(second)), Some(at(1)));
        }
        assert_eq!(age.update(LogIndex(8), LogIndex(20), at(20)), Some(at(11)));
    }
}
