//! A node's diagnosis of itself. The OpenAPI document describes it with the comments here.

use std::fmt::Display;

use raft_core::types::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

use crate::log_line::escape_controls;

/// What is wrong, and what the operator can do: `GET /api/why`.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Explanation {
    /// Whether this node has a leader, has not failed, votes if it is to vote, and is in the cluster that it
    /// was started for.
    pub ok: bool,
    /// A summary in one sentence.
    pub summary: String,
    /// The beginning of the summary, if the rest quotes the first reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headline: Option<String>,
    /// The reasons, most important first.
    pub reasons: Vec<Reason>,
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Reason {
    /// A stable code for programs: `peer_unreachable`, `peer_silent`, `vote_refused`, `votes_late`, `wiped`,
    /// `not_admitted`, `not_added`, `removed`, `failed`, `stopping`, `disk_hung`, `disk_full`, `diverged`,
    /// `peer_diverged`, `unwelcome`, `lagging`, `majority_lost`, `went_back`, `peer_went_back`, `duplicate`,
    /// `mixed_releases`, `catching_up`, `disk_slow`, `writes_slow`, `link_slow`,
    /// `snapshot_failed`, `near_limit`, `slow_command`, `replica_replaced`, `not_replicated`,
    /// `separate_cluster`, `certificate`, `certificate_expires`, `copies_differ`, `machine_hung`,
    /// `object_failed`, `upgrade_failed`, `store_waits`, `object_unused`, `data_gone`, `forked`,
    /// `peer_forked`, `alone_with_join`, `results_overruled`, `code_differs`, `unreachable_by_peers`,
    /// `migration_interrupted`, `awaiting_peers`, `started_as_single` …
    pub code: &'static str,
    /// What is wrong.
    pub detail: String,
    /// The member that it concerns.
    #[schema(value_type = Option<String>, required)]
    pub node_id: Option<NodeId>,
    /// What the operator can do.
    pub advice: String,
    /// The detail without the quoted error.
    pub subject: String,
    /// The error or SQL of an object with which the detail ends. Tokens with prefixes do not get it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quoted_error: Option<String>,
    /// If the subject begins with words for this node, the rest of it. It can follow the node's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predicate: Option<String>,
    /// For `peer_unreachable`: whether a server at the peer's address has refused the connection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub is_refused: bool,
}

impl Reason {
    /// Returns a reason that concerns the whole cluster.
    pub(crate) fn new(code: &'static str, detail: impl Into<Detail>, advice: impl Into<String>) -> Reason {
        let Detail { subject, predicate, quoted_error } = detail.into();
        let subject = escape_controls(&subject);
        let predicate = predicate.as_deref().map(escape_controls);
        let quoted_error = quoted_error.as_deref().map(escape_controls);
        let detail = match &quoted_error {
            Some(error) => format!("{subject}: {error}"),
            None => subject.clone(),
        };
        let advice = escape_controls(&advice.into());
        Reason { code, detail, node_id: None, advice, subject, quoted_error, predicate, is_refused: false }
    }

    /// Returns a reason that concerns one member.
    pub(crate) fn about(
        member: &NodeId,
        code: &'static str,
        detail: impl Into<Detail>,
        advice: impl Into<String>,
    ) -> Reason {
        Reason { node_id: Some(member.clone()), ..Reason::new(code, detail, advice) }
    }
}

/// The parts of a [`Reason`]'s detail.
pub(crate) struct Detail {
    subject: String,
    predicate: Option<String>,
    quoted_error: Option<String>,
}

impl Detail {
    /// Begins with "This node", for which a reader of several nodes substitutes the id.
    pub(crate) fn this_node(rest: impl Display) -> Detail {
        Detail::of_this_node(format!(" {rest}"))
    }

    /// Begins with "This node's".
    pub(crate) fn this_nodes(rest: impl Display) -> Detail {
        Detail::of_this_node(format!("'s {rest}"))
    }

    fn of_this_node(predicate: String) -> Detail {
        Detail { subject: format!("This node{predicate}"), predicate: Some(predicate), quoted_error: None }
    }

    /// Appends a text that may contain an object's data.
    pub(crate) fn quoting(self, error: impl Display) -> Detail {
        Detail { quoted_error: Some(error.to_string()), ..self }
    }
}

impl From<String> for Detail {
    fn from(subject: String) -> Detail {
        Detail { subject, predicate: None, quoted_error: None }
    }
}
