//! The protocol's constants: headers, limits and paths.

pub mod frames;
pub mod percent;
pub mod previous_release;
mod reason;

use std::time::Duration;

use hyper::header::HeaderName;

pub use reason::FailureReason;

/// Identifies a write, or the session of a numbered write, so that a retry is idempotent.
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The number of a write in the session.
pub const IDEMPOTENCY_SEQUENCE: HeaderName = HeaderName::from_static("idempotency-sequence");
/// The client has received the responses to all lower numbers.
pub const IDEMPOTENCY_ANSWERED_BELOW: HeaderName = HeaderName::from_static("idempotency-answered-below");

/// The revision of a raw value.
pub const RAFT_REVISION: HeaderName = HeaderName::from_static("raft-revision");

/// The id of the cluster that serves a watch.
pub const RAFT_CLUSTER: HeaderName = HeaderName::from_static("raft-cluster");

/// The revision of the last event that a watcher got. Browsers send it when they connect again.
pub const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The maximum interval between events of a watch. Events also tell clients and proxies that the connection
/// works.
pub const WATCH_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// The highest id of a lease.
pub const MAX_LEASE: u64 = i64::MAX as u64;
/// The maximum number of leases in one response.
pub const MAX_LEASES_PER_PAGE: u32 = 10_000;

/// The longest time limit that a client can request, in milliseconds.
pub const MAX_TIMEOUT_MS: u64 = 60_000;

/// The longest time limit for requests that take longer in a large store, in milliseconds.
pub const MAX_LONG_TIMEOUT_MS: u64 = 3_600_000;

/// The longest wait of a long poll, in milliseconds.
pub const MAX_WAIT_MS: u16 = 60_000;

/// The type of a problem starts with this. The code follows.
pub const PROBLEM_TYPE: &str = "urn:raft:problem:";

/// Returns the reason of a problem document with these fields.
#[must_use]
pub fn problem_reason(code: &str, reason: Option<&str>, detail: &str) -> Option<FailureReason> {
    reason.map_or_else(|| previous_release::reason_of(code, detail), FailureReason::named)
}

/// A request header of a watch. With it, the event `members` reports each change of the members' addresses.
pub const RAFT_WATCH_MEMBERS: HeaderName = HeaderName::from_static("raft-watch-members");

/// The name in the header `upgrade` with which a client switches to HTTP/2 for its watches. The node then
/// waits for the client's preface. Unlike for gRPC, it serves the connection also without a leader.
pub const HTTP2_UPGRADE_PROTOCOL: &str = "raft-http2";

/// The path at which a client switches to HTTP/2 or to the multiplexed protocol. It is outside `/api/`, so
/// that a proxy which passes only that prefix, or only health checks, does not pass it.
pub const MULTIPLEX_PATH: &str = "/multiplex";

/// Whether a read has no consistency, or a write has no number in a session. Such a request is about the
/// cluster, or takes several steps. A test compares this with the table of routes.
pub fn lacks_session_and_consistency(target: &str) -> bool {
    let path = target.split('?').next().unwrap_or_default();
    let has_steps =
        matches!(path.strip_prefix("/api/queues/"), Some("failed/all" | "job" | "release" | "report"));
    let name = path.split('/').nth(2).unwrap_or_default();
    let is_report = matches!(name, "status" | "why" | "quota" | "history");
    is_report
        || has_steps
        || matches!(
            name,
            "members" | "transfer" | "snapshot" | "objects" | "repair" | "tokens" | "bump_revision"
        )
}
