//! Fetches the members' histories, and puts their times on this machine's clock.

use std::sync::Arc;

use raft_core::chronicle::Report;
use tokio::task::JoinSet;

use super::{Client, ClientError, Probe, Unanswered};
use crate::system::unix_micros;

/// How many short requests measure a member's clock. The first also opens the connection.
const MEASUREMENTS: usize = 4;
/// The origin moves only by more than this, so that the times of past events stand still.
const STEADY_US: u64 = 250;

/// What a member remembers, or why it did not tell.
#[derive(Clone, Debug)]
pub struct MemberHistory {
    /// The member, as `HOST:PORT`.
    pub endpoint: String,
    /// Its report. `origin_us` is on this machine's clock, so the members' times can be compared.
    pub report: Result<Report, String>,
}

/// Follows the history of one member.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct Followed {
    /// Everything that the member has reported of its last known run.
    pub report: Option<Arc<Report>>,
    origin: Origin,
}

/// The time on this machine's clock at which a member's clock was 0. A member answers between the request
/// and the response, so each round trip gives a range. The origin lies in all of them.
#[derive(Clone, Copy, Debug, Default)]
struct Origin {
    range: Option<(u64, u64)>,
    shown: u64,
}

impl Origin {
    fn narrow(&mut self, earliest: u64, latest: u64) {
        let (low, high) = match self.range.unwrap_or((earliest, latest)) {
            // The clocks have drifted apart, or this machine's was set.
            (low, high) if earliest > high => (earliest, latest.min(earliest + (high - low))),
            (low, high) if latest < low => (earliest.max(latest.saturating_sub(high - low)), latest),
            (low, high) => (low.max(earliest), high.min(latest)),
        };
        self.range = Some((low, high));
        if self.shown.abs_diff(low.midpoint(high)) > STEADY_US {
            self.shown = low.midpoint(high);
        }
    }
}

impl Followed {
    /// Returns the `since` of the next request.
    pub fn since(&self) -> u64 {
        self.report.as_ref().map_or(0, |report| report.seq)
    }

    /// Adds the answer to a request that was sent at `asked_us` and has just returned. Returns false if the
    /// member has restarted: the answer may lack events then, so ask again.
    pub fn take(&mut self, mut later: Report, asked_us: u64) -> bool {
        if self.report.as_ref().is_some_and(|report| report.run != later.run) {
            *self = Followed::default();
            return false;
        }
        let origin_at = |time_us: u64| time_us.saturating_sub(later.now_us);
        self.origin.narrow(origin_at(asked_us), origin_at(unix_micros().max(asked_us)));
        later.origin_us = self.origin.shown;
        match &mut self.report {
            Some(report) => Arc::make_mut(report).absorb(later),
            None => self.report = Some(Arc::new(later)),
        }
        true
    }
}

impl Client {
    /// Returns what each member remembers: elections and other rare events, and the rates of the last hour.
    /// It asks the endpoints, and the members that the first one to answer reports.
    ///
    /// # Errors
    /// See [`ClientError`]. A member that does not answer is no error, as long as another one does.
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
        all.retain(|asked| {
            asked.report.iter().all(|report| runs.insert((report.node_id.clone(), report.run)))
        });
        Ok(all)
    }

    async fn fetch_histories(&self, probes: Vec<Probe>) -> Vec<MemberHistory> {
        let mut asking = JoinSet::new();
        for (position, probe) in probes.into_iter().enumerate() {
            let client = self.clone();
            asking.spawn(async move {
                let report = client.fetch_history(&probe).await;
                (position, MemberHistory { endpoint: probe.address().to_owned(), report })
            });
        }
        let mut all = asking.join_all().await;
        all.sort_by_key(|(position, _)| *position);
        all.into_iter().map(|(_, history)| history).collect()
    }

    async fn fetch_history(&self, probe: &Probe) -> Result<Report, String> {
        let mut followed = Followed::default();
        for _ in 0..MEASUREMENTS {
            let asked_us = unix_micros();
            let answer = probe.ask(&format!("/api/history?since={}", followed.since()), self.timeout).await;
            followed.take(answer.map_err(explained)?, asked_us);
        }
        followed.report.map(Arc::unwrap_or_clone).ok_or_else(|| "it has just restarted".to_owned())
    }
}

fn explained(Unanswered { error, .. }: Unanswered) -> String {
    if error.ends_with("status 404") { "its release keeps no history".to_owned() } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_follows_the_fastest_round_trips_and_a_clock_that_is_set() {
        let mut origin = Origin::default();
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
