//! Nodes' reports on themselves, as the client reads them.
//!
//! The node's own types of the same names (`raft_node::node`) are stricter. These have a default for each
//! field, and texts for roles and codes: a node omits some fields, and one of a later release may have other
//! roles and codes.

use std::collections::BTreeMap;

use raft_common::api::protocol::previous_release;
use serde::{Deserialize, Deserializer, Serialize};

/// A node's view of itself and its cluster: `GET /api/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The node's id.
    pub node_id: String,
    /// `leader`, `follower`, `candidate`, `pre_candidate` or `learner`.
    pub state: String,
    /// The latest term that the node has seen.
    pub term: u64,
    /// The leader of that term, if known.
    pub leader_id: Option<String>,
    /// The leader's address.
    pub leader_address: Option<String>,
    /// The server that got the node's vote in this term.
    pub voted_for: Option<String>,
    /// The highest log index known to be committed.
    pub commit_index: u64,
    /// The highest log index applied to the store.
    pub last_applied: u64,
    /// The state hash at `last_applied`, as 16 hexadecimal digits.
    pub applied_hash: String,
    /// The highest log index present.
    pub last_log_index: u64,
    /// The term of that entry.
    pub last_log_term: u64,
    /// The number of entries in the log.
    pub log_length: u64,
    /// The last log index covered by a snapshot; 0 without one.
    pub snapshot_index: u64,
    /// The lowest log index present.
    pub first_log_index: u64,
    /// The state machine that the cluster was founded with, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_machine: Option<StateMachine>,
    /// All objects beside the store, in the order of their names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<Object>,
    /// The number of keys in the store.
    pub keys: u64,
    /// Milliseconds since the node started.
    pub uptime_ms: u64,
    /// The version of the node's software.
    pub version: String,
    /// The cluster version: the highest that all its members understand. 0 if the node does not report it.
    pub level: u32,
    /// The highest cluster version that the node understands. 0 if the node does not report it.
    pub latest_level: u32,
    /// The cluster's id, once it has formed.
    pub cluster_id: Option<String>,
    /// Why the node has stopped working, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// A log index at which the node's state differs from the others', if that is why it stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diverged_index: Option<u64>,
    /// All members.
    pub members: Vec<Member>,
    /// What is wrong, as seen by the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "completed_reasons")]
    pub problems: Vec<Reason>,
    /// On the leader, the progress of the other members.
    pub peers: BTreeMap<String, Peer>,
}

/// A node's progress after a start or a deployment: `readiness` in `GET /api/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Readiness {
    /// Whether the node has caught up with a leader, the next two fields are true, no object is starting, and
    /// no migration is due or running. Failed objects and members that are down do not delay this.
    pub complete: bool,
    /// Whether the cluster version is the highest that the node and its connected members support.
    pub cluster_version_raised: bool,
    /// Whether the node has its final role in a committed configuration, and has that on its disk.
    pub configuration_durable: bool,
    /// The objects by name.
    pub objects: BTreeMap<String, ObjectReadiness>,
}

/// The progress of a node's replica of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ObjectReadiness {
    /// The state of its migration: `due`, `running`, `failed`, `done` or `held`.
    pub migration: String,
    /// Whether a program should wait before its first call, because of a replay or a migration.
    pub starting: bool,
}

/// A custom state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateMachine {
    /// Its name.
    pub name: String,
    /// The version that the cluster runs.
    pub version: u32,
    /// The highest version that the node supports.
    pub latest_version: u32,
}

/// A custom replicated object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Object {
    /// Its name.
    pub name: String,
    /// The version that the cluster runs; 0 until all members have had the object.
    pub version: u32,
    /// The highest version that the node supports.
    pub latest_version: u32,
    /// The log index up to which the node's copy has applied its commands.
    pub last_applied: u64,
    /// The number of committed commands that the node's copy has not applied yet.
    pub waiting: u64,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// The member's id.
    pub node_id: String,
    /// The address at which others reach it.
    pub address: String,
    /// `voter`, `learner` or `leaving`.
    pub role: String,
    /// Of the members that could lead, the one with the highest priority does.
    pub priority: u8,
}

/// A follower's progress, as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// The highest log index known to be on the follower's disk.
    pub match_index: u64,
    /// The next log index to send.
    pub next_index: u64,
    /// The highest log index at which the follower's state equalled the leader's.
    pub agreed_index: u64,
    /// Milliseconds since the follower last responded in this term; `None` if it has not.
    pub last_contact_ms: Option<u64>,
    /// Whether the leader is connected to the follower and hears it.
    pub reachable: bool,
    /// `probe`, `replicate` or `snapshot`.
    pub state: String,
}

/// A diagnosis with advice: `GET /api/why`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SentExplanation")]
#[non_exhaustive]
pub struct Explanation {
    /// Whether the node has a leader and knows of no problem.
    pub ok: bool,
    /// A summary in one sentence.
    pub summary: String,
    /// The beginning of the summary, if the rest quotes a problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headline: Option<String>,
    /// The details, the most important first.
    pub reasons: Vec<Reason>,
}

/// An [`Explanation`] that may be from a node of 0.13.0.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SentExplanation {
    ok: bool,
    summary: String,
    headline: Option<String>,
    reasons: Vec<Reason>,
}

impl From<SentExplanation> for Explanation {
    fn from(SentExplanation { ok, summary, mut headline, mut reasons }: SentExplanation) -> Explanation {
        if reasons.first().is_some_and(Reason::is_from_previous_release) {
            headline = previous_release::headline_of(&summary).map(str::to_owned);
        }
        reasons.iter_mut().for_each(Reason::complete);
        Explanation { ok, summary, headline, reasons }
    }
}

/// One problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Reason {
    /// A stable name for programs.
    pub code: String,
    /// A description of the problem.
    pub detail: String,
    /// The member that the problem concerns.
    pub node_id: Option<String>,
    /// What the operator can do.
    pub advice: String,
    /// The detail without the quoted error.
    pub subject: String,
    /// The error or SQL of an object with which the detail ends. Tokens with prefixes do not get it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quoted_error: Option<String>,
    /// If the subject begins with words for the reporting node, the rest of it. It can follow the node's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predicate: Option<String>,
    /// For `peer_unreachable`: whether a server at the peer's address has refused the connection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_refused: bool,
}

impl Reason {
    /// Replaces the subject, also in the detail.
    pub(super) fn set_subject(&mut self, subject: String) {
        self.detail = match &self.quoted_error {
            Some(error) => format!("{subject}: {error}"),
            None => subject.clone(),
        };
        self.subject = subject;
        self.predicate = None;
    }

    fn is_from_previous_release(&self) -> bool {
        self.subject.is_empty()
    }

    /// Fills in the fields that a node of 0.13.0 does not send.
    fn complete(&mut self) {
        if self.is_from_previous_release() {
            let (subject, quoted_error) = previous_release::split_detail(&self.code, &self.detail);
            self.subject = subject.to_owned();
            self.quoted_error = quoted_error.map(str::to_owned);
            self.predicate = previous_release::predicate_of(subject).map(str::to_owned);
            self.is_refused = previous_release::is_refused(&self.advice);
        }
    }
}

fn completed_reasons<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Reason>, D::Error> {
    let mut reasons = Vec::deserialize(deserializer)?;
    reasons.iter_mut().for_each(Reason::complete);
    Ok(reasons)
}

/// A node that can serve requests: `GET /health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// `ok`.
    pub status: String,
    /// The node's id.
    pub node_id: String,
    /// The node's role.
    pub state: String,
    /// The node's leader.
    pub leader_id: Option<String>,
    /// The node's term.
    pub term: u64,
}
