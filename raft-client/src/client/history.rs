//! Fetches the members' histories, and puts their times on this host's clock.

use std::sync::Arc;

use raft_common::system::unix_micros;
use raft_core::event_history::Report;

use super::{Client, ClientError, Probe, ProbeError, spawn_all};

/// How many short requests measure a member's clock. The first also opens the connection.
const CLOCK_SAMPLES: usize = 4;
/// The estimate of a member's [`ClockOrigin`] is not updated for smaller changes than this, so that the times
/// of past events stay stable.
const MIN_ORIGIN_CHANGE_US: u64 = 250;

/// A member's event history, or why it is unavailable.
#[derive(Clone, Debug)]
pub struct MemberHistory {
    /// The member, as `HOST:PORT`.
    pub endpoint: String,
    /// Its report. `origin_us` is on this host's clock, so the members' times can be compared.
    pub report: Result<Report, String>,
}

/// Follows the history of one member.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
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

impl Client {
    /// Returns each member's event history: elections and other rare events, and the rates of the last hour.
    /// It asks the endpoints, and the members that the first one to respond reports.
    ///
    /// # Errors
    /// See [`ClientError`]. A member that does not respond is not an error, as long as another one does.
    pub async fn histories(&self) -> Result<Vec<MemberHistory>, ClientError> {
        let members = self.members().await?.members;
        let mut all = self.fetch_histories(self.probes()).await;
        let is_asked = |id: &str, address: &str| {
            let is_named = |report: &Report| report.node_id.as_str() == id;
            all.iter().any(|asked| asked.endpoint == address || asked.report.as_ref().is_ok_and(is_named))
        };
        let others = members.iter().filter(|member| !is_asked(&member.node_id, &member.address));
        let probes = others.filter_map(|member| self.probe(&member.address).ok()).collect();
        all.extend(self.fetch_histories(probes).await);
        // Two endpoints may be names of one node.
        let mut runs = std::collections::BTreeSet::new();
        let mut distinct = Vec::new();
        for asked in all {
            let is_new = match &asked.report {
                Ok(report) => runs.insert((report.node_id.clone(), report.run)),
                Err(_) => true,
            };
            if is_new {
                distinct.push(asked);
            }
        }
        Ok(distinct)
    }

    async fn fetch_histories(&self, probes: Vec<Probe>) -> Vec<MemberHistory> {
        let requests = probes.into_iter().map(|probe| {
            let client = self.clone();
            async move {
                let report = client.fetch_history(&probe).await;
                MemberHistory { endpoint: probe.address().to_owned(), report }
            }
        });
        spawn_all(requests.collect()).await
    }

    async fn fetch_history(&self, probe: &Probe) -> Result<Report, String> {
        let mut followed = HistoryFollower::default();
        for _ in 0..CLOCK_SAMPLES {
            let sent_us = unix_micros();
            let response = probe.get(&format!("/api/history?since={}", followed.since()), self.timeout).await;
            followed.take(response.map_err(explained)?, sent_us);
        }
        followed.report.map(Arc::unwrap_or_clone).ok_or_else(|| "it has just restarted".to_owned())
    }
}

fn explained(ProbeError { status, error, .. }: ProbeError) -> String {
    if status == Some(404) { "its release keeps no history".to_owned() } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_404_means_a_release_without_history() {
        let error = |status| ProbeError { timed_out: false, status, error: "status 404".to_owned() };
        assert_eq!(explained(error(Some(404))), "its release keeps no history");
        assert_eq!(explained(error(None)), "status 404");
    }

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
