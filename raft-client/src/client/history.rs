//! Fetches the members' histories, and puts their times on this host's clock.

use std::sync::Arc;

use raft_common::api::history::HistoryFollower;
use raft_common::system::unix_micros;
use raft_core::event_history::Report;

use super::{Client, ClientError, Probe, ProbeError, spawn_all};

/// How many short requests measure a member's clock. The first also opens the connection.
const CLOCK_SAMPLES: usize = 4;

/// A member's event history, or why it is unavailable.
#[derive(Clone, Debug)]
pub struct MemberHistory {
    /// The member, as `HOST:PORT`.
    pub endpoint: String,
    /// Its report. `origin_us` is on this host's clock, so the members' times can be compared.
    pub report: Result<Report, String>,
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
    use raft_core::event_history::{EventCause, HistoryRecord};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_status_404_means_a_release_without_history() {
        let error = |status| ProbeError { timed_out: false, status, error: "status 404".to_owned() };
        assert_eq!(explained(error(Some(404))), "its release keeps no history");
        assert_eq!(explained(error(None)), "status 404");
    }

    fn read_cause(reason: &str, cause: Option<&str>) -> Option<EventCause> {
        let mut record = json!({
            "id": 1, "seq": 1, "at_us": 0, "term": 1, "count": 1, "first_us": 0,
            "kind": "disk_full", "reason": reason,
        });
        if let Some(cause) = cause {
            record["cause"] = Value::from(cause);
        }
        serde_json::from_value::<HistoryRecord>(record).unwrap().cause()
    }

    #[test]
    fn the_cause_of_an_event_is_read_from_its_field() {
        let gone = "it was deleted, moved or replaced while the node ran";
        assert_eq!(read_cause("any text", Some("data_gone")), Some(EventCause::DataGone));
        assert_eq!(read_cause(gone, None), None);
        assert_eq!(read_cause(gone, Some("of_tomorrow")), Some(EventCause::Unknown));
    }
}
