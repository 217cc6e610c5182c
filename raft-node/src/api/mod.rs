//! The requests and answers of a node. HTTP, Python, C and the command line share them. The OpenAPI document
//! describes the answers with the comments here.

pub(crate) mod disconnect;
pub(crate) mod error;
pub(crate) mod error_class;
pub(crate) mod explanation;
pub(crate) mod metrics;
pub(crate) mod readiness;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raft_core::replica::{SnapshotPart, SnapshotProgress};
use raft_core::types::{ClusterId, Level, LogIndex, NodeId, StateHash, Term};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa::openapi::Ref;

pub use explanation::{Explanation, Reason};
pub use raft_client::value;
pub use raft_common::api::{Deleted, Leadership, Request, WatchRequest, Written};
pub use raft_core::access::{TokenRole, Tokens};
pub use raft_core::consensus::Change;
pub use raft_core::entry::{ClientId, Sequence, SessionStep};
pub use raft_core::kv::{Changed, Changes, Item, Key, KeyValue, Keys, ListPage, Value};
pub use raft_core::replica::{Consistency, Role};

/// Options of a write.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// Identifies the write, so that it is applied only once even if it is repeated.
    pub session: Option<SessionStep>,
    /// The time limit. `None` means the node's default.
    pub timeout: Option<Duration>,
}

/// Options of a read.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOptions {
    /// Whether an outdated answer is acceptable.
    pub consistency: Consistency,
    /// The time limit. `None` means the node's default.
    pub timeout: Option<Duration>,
}

/// A state machine's answer to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The answer in the state machine's encoding.
    pub answer: Bytes,
    /// The log index of the command.
    pub revision: LogIndex,
}

/// An access token to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewToken {
    /// Its name: 1 to 64 characters of `A-Za-z0-9_.-`.
    pub name: String,
    /// What its owner may do.
    pub role: TokenRole,
    /// Its owner may only use keys that begin with one of these. Empty for all keys.
    pub prefixes: Vec<String>,
}

/// An access token that was created. `Debug` does not show its text.
#[derive(Clone, PartialEq, Eq)]
pub struct CreatedToken {
    /// What the owner shows to the nodes. The cluster stores only a hash of it.
    pub text: String,
    /// The log index at which the token was created.
    pub revision: LogIndex,
}

impl std::fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedToken").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// The result of a leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferred {
    /// The new leader.
    pub leader_id: NodeId,
    /// The leader's term.
    pub term: Term,
}

/// The result of taking a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The log index of the state in the snapshot.
    pub index: LogIndex,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// How long it took the leader.
    pub took: Duration,
}

/// Selects the keys to list.
#[derive(Clone, Debug)]
pub struct ListRequest {
    /// Only keys that start with this.
    pub prefix: String,
    /// Only keys after this one.
    pub after: Option<String>,
    /// The most keys to list.
    pub limit: u32,
    /// Whether to list values too.
    pub values: bool,
}

/// A node's view of itself and its cluster: `GET /api/status`.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Status {
    /// The node's id.
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// The node's role.
    #[schema(schema_with = role)]
    pub state: Role,
    /// The latest term it has seen.
    #[schema(value_type = u64)]
    pub term: Term,
    /// The leader of that term, if known.
    #[schema(value_type = Option<String>, required)]
    pub leader_id: Option<NodeId>,
    /// The leader's address.
    #[schema(required)]
    pub leader_address: Option<String>,
    /// The server that this node voted for in the term.
    #[schema(value_type = Option<String>, required)]
    pub voted_for: Option<NodeId>,
    /// The highest log index known to be committed.
    #[schema(value_type = u64)]
    pub commit_index: LogIndex,
    /// The highest log index applied to the store.
    #[schema(value_type = u64)]
    pub last_applied: LogIndex,
    /// The state hash at `last_applied`, as 16 hexadecimal digits. Nodes that have applied the same entries
    /// have the same hash.
    #[serde(serialize_with = "hash_as_text")]
    #[schema(value_type = String, pattern = "^[0-9a-f]{16}$")]
    pub applied_hash: StateHash,
    /// The last log index.
    #[schema(value_type = u64)]
    pub last_log_index: LogIndex,
    /// The term of that entry.
    #[schema(value_type = u64)]
    pub last_log_term: Term,
    /// Entries in the log.
    pub log_length: u64,
    /// The last log index that a snapshot covers, or 0.
    #[schema(value_type = u64)]
    pub snapshot_index: LogIndex,
    /// The first log index.
    #[schema(value_type = u64)]
    pub first_log_index: LogIndex,
    /// The state machine that the cluster was founded with, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub state_machine: Option<MachineStatus>,
    /// All objects beside the store, in the order of their names. Missing if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(nullable = false)]
    pub objects: Vec<ObjectStatus>,
    /// Keys in the store.
    pub keys: u64,
    /// Milliseconds since the node started.
    pub uptime_ms: u64,
    /// The version of the software.
    pub version: &'static str,
    /// The level of the cluster: the highest that all its members understand.
    #[schema(value_type = u32)]
    pub level: Level,
    /// The highest level that this node understands.
    #[schema(value_type = u32)]
    pub latest_level: Level,
    /// The cluster's id, as 32 hexadecimal digits, once the cluster has formed.
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = Option<String>, required)]
    pub cluster_id: Option<ClusterId>,
    /// Why the node has failed, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub failed: Option<String>,
    /// A log index at which this node's state differs from that of the others, if that is why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>, nullable = false)]
    pub diverged_index: Option<LogIndex>,
    /// All members.
    pub members: Vec<MemberStatus>,
    /// The progress of snapshots, for metrics.
    #[serde(skip)]
    pub snapshots: SnapshotProgress,
    /// What is wrong, as `GET /api/why` lists it. Missing if all is well.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(nullable = false)]
    pub problems: Vec<Reason>,
    /// On the leader, the progress of the other members.
    #[schema(value_type = BTreeMap<String, PeerStatus>)]
    pub peers: BTreeMap<NodeId, PeerStatus>,
}

/// A state machine of the user's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = StateMachine)]
pub struct MachineStatus {
    /// Its name.
    pub name: String,
    /// The version that the cluster runs.
    pub version: u32,
    /// The highest version that this node supports.
    pub latest_version: u32,
}

/// An object of the user's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct ObjectStatus {
    /// Its name.
    pub name: String,
    /// The version that the cluster runs; 0 until all members have had the object.
    pub version: u32,
    /// The highest version that this node supports.
    pub latest_version: u32,
    /// The log index up to which this node's copy has applied its commands.
    #[schema(value_type = u64)]
    pub last_applied: LogIndex,
    /// Committed commands that this node's copy has not applied yet.
    pub waiting: u64,
}

/// Refers to the schema of [`Role`] in the OpenAPI document.
fn role() -> Ref {
    Ref::from_schema_name("Role")
}

fn as_text<S: serde::Serializer>(id: &Option<ClusterId>, to: S) -> Result<S::Ok, S::Error> {
    id.map(|id| id.to_string()).serialize(to)
}

fn hash_as_text<S: serde::Serializer>(hash: &StateHash, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(hash)
}

/// The members of the cluster: `GET /api/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct Members {
    /// The log index of the configuration, or 0 if the log contains none.
    #[schema(value_type = u64)]
    pub configuration_index: LogIndex,
    /// All members, in the order of their ids.
    pub members: Vec<MemberStatus>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = Member)]
pub struct MemberStatus {
    /// The member's id.
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// The member's address.
    pub address: String,
    /// `voter`, `learner` (which has no vote) or `leaving` (which votes until the present change is
    /// complete).
    pub role: &'static str,
    /// Members with a higher priority are preferred as leader.
    pub priority: u8,
}

/// The progress of a member, as the leader sees it.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Peer)]
pub struct PeerStatus {
    /// The last log index that the member is known to have on disk.
    #[schema(value_type = u64)]
    pub match_index: LogIndex,
    /// The next log index to send.
    #[schema(value_type = u64)]
    pub next_index: LogIndex,
    /// The last log index at which the member had the same state as the leader. 0 before the first
    /// comparison.
    #[schema(value_type = u64)]
    pub agreed_index: LogIndex,
    /// Milliseconds since the leader last heard from the member in this term. `None` if it never did.
    #[schema(required)]
    pub last_contact_ms: Option<u64>,
    /// Whether this node is connected to the member and hears it. It becomes false when the member has not
    /// answered for a second, or for the longest election timeout if that is longer.
    pub reachable: bool,
    /// `probe` while the leader looks for the last entry that both logs share, then `replicate`. `snapshot`
    /// while the leader sends a snapshot, because its log no longer contains the entries that the member
    /// needs.
    pub state: &'static str,
    /// How many entries of the leader's log the member does not have on disk, for metrics.
    #[serde(skip)]
    pub lag: u64,
    /// The snapshot that is being sent, and how much of it the member has on disk, for metrics.
    #[serde(skip)]
    pub snapshot: Option<SnapshotPart>,
}

/// The answer to AppendEntries over HTTP.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = AppendEntriesAnswer)]
pub struct AppendOutcome {
    /// The node's term.
    #[schema(value_type = u64)]
    pub term: Term,
    /// Whether the log contains the entry before the new ones, and has accepted these.
    pub success: bool,
    /// The log matches up to this index, and is durable up to there.
    #[schema(value_type = u64)]
    pub match_index: LogIndex,
}
