//! The events of the stream. Each contains the last known state of all members.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use raft_common::api::history::HistoryFollower;
use raft_core::types::Level;
use serde::Serialize;
use utoipa::ToSchema;

use super::ObjectListing;
use crate::client::{Explanation, Observations, Status, Verdict};
use crate::node;
use crate::node::redaction::{Redact, redact_history};
use crate::server::quota::Quota;

/// Whether a member answers: `unknown` before the first attempt, `silent` if no response comes in time,
/// `refused` if it refuses the token of the dashboard's server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = DashboardReach)]
pub(crate) enum Reachability {
    /// It has not been asked.
    #[default]
    Unknown,
    /// It answers.
    Up,
    /// It does not answer in time. The operating system may still accept connections.
    Silent,
    /// It refuses the token of the server that asks.
    Refused,
    /// It cannot be reached.
    Down,
}

/// The last known state of a member.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberView {
    /// The member's id, if known.
    pub(crate) node_id: Option<String>,
    /// The member's address.
    pub(crate) address: String,
    pub(crate) reach: Reachability,
    /// Why it does not answer.
    pub(crate) error: Option<String>,
    /// The last status that it reported.
    pub(crate) status: Option<Status>,
    /// The last explanation that it gave.
    pub(crate) why: Option<Explanation>,
    /// The last listing of its objects.
    pub(crate) objects: Option<ObjectListing>,
    /// The last size of its store, and its limits.
    pub(crate) quota: Option<Quota>,
    /// When it last answered.
    pub(crate) heard: Option<Instant>,
    /// What it remembers.
    pub(crate) history: HistoryFollower,
}

impl MemberView {
    /// Creates the state of a member that has not been asked.
    pub(crate) fn new(node_id: Option<String>, address: &str) -> MemberView {
        MemberView { node_id, address: address.to_owned(), ..MemberView::default() }
    }

    /// Returns the state without the errors of objects.
    pub(crate) fn redacted(&self) -> MemberView {
        let mut view = self.clone();
        view.status.iter_mut().flat_map(|status| &mut status.problems).for_each(Redact::redact);
        view.why.iter_mut().for_each(Redact::redact);
        view.objects.iter_mut().for_each(ObjectListing::redact);
        view.history.report.iter_mut().map(Arc::make_mut).for_each(redact_history);
        view
    }

    /// Whether the change is important enough to send an event at once.
    pub(crate) fn differs_from(&self, before: &MemberView) -> bool {
        let essence = |view: &MemberView| {
            let status = view.status.as_ref();
            let role = status.map(|s| (s.state.clone(), s.term, s.leader_id.clone(), s.failed.is_some()));
            (view.reach, role, status.map(|s| s.members.clone()), view.history.since())
        };
        essence(self) != essence(before)
    }
}

/// An event for the dashboard.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardEvent)]
pub(crate) struct Frame<'a> {
    /// The node that asked the members. Null for a dashboard without a node.
    #[schema(required)]
    served_by: Option<&'a str>,
    members: Vec<Member<'a>>,
    /// The verdict on the cluster, as in `raft-server client status --output json`.
    #[schema(value_type = Object)]
    verdict: Verdict,
}

/// The last report of a member.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardMember)]
struct Member<'a> {
    /// Null while unknown.
    #[schema(required)]
    node_id: Option<&'a str>,
    address: &'a str,
    reach: Reachability,
    /// Why it does not answer.
    #[schema(required)]
    error: Option<&'a str>,
    /// Milliseconds since the member sent what follows. Null if it never did.
    #[schema(required)]
    age_ms: Option<u64>,
    #[schema(value_type = Option<node::Status>, required)]
    status: Option<&'a Status>,
    /// The member's own explanation of what is wrong.
    #[schema(value_type = Option<node::Explanation>, required)]
    why: Option<&'a Explanation>,
    /// Missing if the member has no objects, or its release does not list them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    replicas: Option<&'a ObjectListing>,
    /// Missing if the member's release does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    quota: Option<Quota>,
    /// Whether the member holds the cluster version back with `--max-cluster-version`. Known only for members
    /// that run this server's release.
    holds_version: bool,
}

fn holds_version(status: &Status) -> bool {
    status.version == env!("CARGO_PKG_VERSION")
        && status.latest_level < Level::LATEST.0
        && status.level == status.latest_level
}

impl<'a> Frame<'a> {
    /// `served_by` is `None` for a standalone dashboard.
    pub(crate) fn new(served_by: Option<&'a str>, views: &'a [MemberView], now: Instant) -> Frame<'a> {
        let age = |heard| u64::try_from(now.duration_since(heard).as_millis()).unwrap_or(u64::MAX);
        let members = views.iter().map(|view| Member {
            node_id: view.node_id.as_deref(),
            address: &view.address,
            reach: view.reach,
            error: view.error.as_deref(),
            age_ms: view.heard.map(age),
            status: view.status.as_ref(),
            why: view.why.as_ref(),
            replicas: view.objects.as_ref(),
            quota: view.quota,
            holds_version: view.status.as_ref().is_some_and(holds_version),
        });
        let up = views.iter().filter(|view| view.reach == Reachability::Up);
        let observations: Observations<'_> = up.filter_map(|view| view.status.as_ref()).collect();
        Frame { served_by, members: members.collect(), verdict: observations.verdict() }
    }
}

/// Creates a server-sent event.
pub(crate) fn event(name: &str, data: &impl Serialize) -> Bytes {
    let mut event = format!("event: {name}\ndata: ").into_bytes();
    // The JSON has no line breaks, which would end the event: `to_writer` adds none, and strings escape them.
    serde_json::to_writer(&mut event, data).expect("encoding into memory");
    event.extend_from_slice(b"\n\n");
    event.into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_event_is_one_line_whatever_is_in_it() {
        let now = Instant::now();
        let mut view = MemberView::new(Some("node_0".into()), "h:1");
        view.error = Some("a\n\ndata: b\r\u{2028}".into());
        view.heard = now.checked_sub(Duration::from_millis(1500));
        view.status = Some(Status { node_id: "node_0".into(), ..Status::default() });
        let event = event("cluster", &Frame::new(Some("node_1"), &[view], now));
        let text = std::str::from_utf8(&event).unwrap();
        let data = text.strip_prefix("event: cluster\ndata: ").unwrap().strip_suffix("\n\n").unwrap();
        assert!(!data.contains(['\n', '\r']));
        let frame: serde_json::Value = serde_json::from_str(data).unwrap();
        assert_eq!(frame["served_by"], "node_1");
        assert_eq!(frame["members"][0]["reach"], "unknown");
        assert_eq!(frame["members"][0]["age_ms"], 1500);
        assert_eq!(frame["members"][0]["status"]["node_id"], "node_0");
    }

    #[test]
    fn a_new_leader_is_an_event_and_a_longer_log_is_not() {
        let mut before = MemberView::new(None, "h:1");
        before.status = Some(Status::default());
        let mut after = before.clone();
        after.status = Some(Status { last_log_index: 9, uptime_ms: 9, ..Status::default() });
        assert!(!after.differs_from(&before));
        after.status = Some(Status { leader_id: Some("a".into()), ..Status::default() });
        assert!(after.differs_from(&before));
        after = MemberView { reach: Reachability::Down, ..before.clone() };
        assert!(after.differs_from(&before));
        let members = vec![crate::client::Member { role: "learner".into(), ..Default::default() }];
        after = before.clone();
        after.status = Some(Status { members, ..Status::default() });
        assert!(after.differs_from(&before), "who belongs to the cluster");
    }
}
