//! Follows the event history of a member, and puts its times on this host's clock.

use std::sync::Arc;

use raft_core::event_history::Report;

use crate::system::unix_micros;

/// The estimate of a member's [`ClockOrigin`] is not updated for smaller changes than this, so that the times
/// of past events stay stable.
const MIN_ORIGIN_CHANGE_US: u64 = 250;

/// Follows the history of one member.
#[derive(Clone, Debug, Default)]
pub struct HistoryFollower {
    /// Everything that the member has reported of its last known run.
    pub report: Option<Arc<Report>>,
    origin: ClockOrigin,
}

/// The time on this host's clock at which a member's clock was 0. A member reads its clock between the
/// request and the response, so each round trip gives a range. The origin lies in all of them.
#[derive(Clone, Copy, Debug, Default)]
struct ClockOrigin {
    range: Option<(u64, u64)>,
    shown: u64,
}

impl ClockOrigin {
    fn narrow(&mut self, earliest: u64, latest: u64) {
        let (low, high) = match self.range.unwrap_or((earliest, latest)) {
            // The clocks have drifted apart, or this host's was set.
            (low, high) if earliest > high => (earliest, latest.min(earliest + (high - low))),
            (low, high) if latest < low => (earliest.max(latest.saturating_sub(high - low)), latest),
            (low, high) => (low.max(earliest), high.min(latest)),
        };
        self.range = Some((low, high));
        if self.shown.abs_diff(low.midpoint(high)) > MIN_ORIGIN_CHANGE_US {
            self.shown = low.midpoint(high);
        }
    }
}

impl HistoryFollower {
    /// Returns the `since` of the next request.
    pub fn since(&self) -> u64 {
        self.report.as_ref().map_or(0, |report| report.seq)
    }

    /// Adds the response to a request that was sent at `sent_us` and has just returned. Returns false if the
    /// member has restarted: the response may lack events then, so ask again.
    pub fn take(&mut self, mut later: Report, sent_us: u64) -> bool {
        if self.report.as_ref().is_some_and(|report| report.run != later.run) {
            *self = HistoryFollower::default();
            return false;
        }
        let origin_at = |time_us: u64| time_us.saturating_sub(later.now_us);
        self.origin.narrow(origin_at(sent_us), origin_at(unix_micros().max(sent_us)));
        later.origin_us = self.origin.shown;
        match &mut self.report {
            Some(report) => Arc::make_mut(report).absorb(later),
            None => self.report = Some(Arc::new(later)),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_follows_the_fastest_round_trips_and_a_clock_that_is_set() {
        let mut origin = ClockOrigin::default();
        for (earliest, latest, shown) in [
            (990_000, 1_030_000, 1_010_000),
            (999_900, 1_000_100, 1_000_000),
            (999_000, 1_400_000, 1_000_000),
            (1_000_050, 1_000_300, 1_000_000),
            (5_000_000, 5_300_000, 5_000_025),
            (1_000, 2_000, 1_975),
        ] {
            origin.narrow(earliest, latest);
            assert_eq!(origin.shown, shown, "after {earliest}..{latest}");
        }
    }
}
