//! The schemas of `GET /api/history`. The core writes the response, and a test compares the two.
#![expect(dead_code, reason = "these are never made: only their schemas are used")]

use utoipa::ToSchema;

use super::schemas::Role;

/// What a node remembers since its start. Fields that end in `_us` are microseconds. Points in time are on
/// the node's monotonic clock: add `origin_us` to get a Unix time.
#[derive(ToSchema)]
pub(crate) struct History {
    node_id: String,
    /// Changes with each start. `seq` then begins again.
    run: u64,
    /// The Unix time at which the node's monotonic clock was 0.
    origin_us: u64,
    now_us: u64,
    /// The number of the last change. Pass it as `since` to get only later events and samples.
    seq: u64,
    timing: HistoryTiming,
    role: Role,
    term: u64,
    leader: Option<String>,
    voted_for: Option<String>,
    commit_index: u64,
    voters: Vec<String>,
    learners: Vec<String>,
    /// The election deadline. Null on a leader.
    timer_us: Option<u64>,
    /// The last heartbeats that the node has heard, or sent as the leader.
    beats: Vec<HistoryBeat>,
    /// The last 12 entries of the log.
    log: Vec<HistoryEntry>,
    /// One sample for every 10 seconds of the last hour.
    samples: Vec<HistorySample>,
    /// The last 512 events.
    events: Vec<HistoryEvent>,
}

/// The node's heartbeat interval and election timeouts.
#[derive(ToSchema)]
pub(crate) struct HistoryTiming {
    heartbeat_us: u64,
    timeout_min_us: u64,
    timeout_max_us: u64,
}

/// A heartbeat.
#[derive(ToSchema)]
pub(crate) struct HistoryBeat {
    at_us: u64,
    /// The follower's new election deadline. Missing on the leader.
    #[schema(nullable = false)]
    timer_us: Option<u64>,
}

/// An entry of the log.
#[derive(ToSchema)]
pub(crate) struct HistoryEntry {
    index: u64,
    term: u64,
    committed: bool,
    /// `start` (a leader's first entry), `write`, `members`, `snapshot`, `level` or `unknown`.
    kind: String,
    /// What a write does, such as `x=9`. Null unless the caller may read all keys.
    text: Option<String>,
}

/// The node's work during the `span_us` that ended at `at_us`.
#[derive(ToSchema)]
pub(crate) struct HistorySample {
    seq: u64,
    at_us: u64,
    span_us: u64,
    term: u64,
    leader: Option<String>,
    /// The log entries that were committed.
    writes: u64,
    /// The reads of this node's clients.
    reads: u64,
    /// The mean time from appending an entry to committing it. Only a leader measures it.
    commit_us: Option<u64>,
    commit_max_us: Option<u64>,
    /// The mean time until the disk reported a write as durable.
    sync_us: Option<u64>,
    sync_max_us: Option<u64>,
    /// How many entries the slowest follower lacked. Only a leader knows it.
    lag: Option<u64>,
}

/// An event. Its further fields depend on `kind`: `raft_core::event_history::HistoryEvent` describes them.
#[derive(ToSchema)]
pub(crate) struct HistoryEvent {
    /// An event that repeats comes again with the same `id`, and replaces the earlier one.
    id: u64,
    seq: u64,
    /// When it happened, or the last of its repeats.
    at_us: u64,
    term: u64,
    /// How many events it stands for.
    count: u64,
    /// When the first of them happened.
    first_us: u64,
    /// Of elections: `heard`, `sent`, `role`, `asked`, `answered`, `saved`, `hand_over`, `following`,
    /// `committed`, `undone`. Of the process: `started`, `paused`, `stopping`, `failed`, `connected`,
    /// `disconnected`. Of disks: `disk_full`, `disk_has_room`, `disk_hangs`, `disk_answers`, `wiped`,
    /// `went_back`, `new_disk`, `admitted`, `snapshot`. Of the cluster: `members`, `removed`, `unwelcome`,
    /// `level`, `deleted`. Later releases may add kinds.
    kind: String,
    /// The `reason` as a code, if it has one. For `role`: `disk_hangs`, `removed`, `quorum_lost`,
    /// `later_term` or `transfer`. For `disk_full`: `data_gone`. Later releases may add codes.
    #[schema(nullable = false)]
    cause: Option<String>,
}
