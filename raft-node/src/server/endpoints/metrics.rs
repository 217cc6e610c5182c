//! Metrics for Prometheus.

use std::collections::BTreeSet;

use raft_core::types::NodeId;

use super::limit_metrics::{self, LimitUsage};
use super::request_metrics::RequestMetrics;
use super::scrape::{MetricsScrape, sample};
use crate::api::metrics::NodeMetrics;
use crate::client::{self, Observations};
use crate::node::watchers::WatchMetrics;
use crate::node::{LoopLatency, PeerStatus, Reason, Role, Status};
use crate::server::http::route_metrics::RouteMetrics;

/// What a scrape sees.
pub(super) struct MetricsInput<'a> {
    pub(super) status: &'a Status,
    pub(super) loop_latency: &'a LoopLatency,
    pub(super) metrics: &'a NodeMetrics,
    pub(super) requests: &'a RequestMetrics,
    /// The paths of etcd's calls that were used, with their counts.
    pub(super) etcd_calls: &'a [(&'static str, &'a RouteMetrics)],
    pub(super) limits: &'a [LimitUsage],
    pub(super) history_age: std::time::Duration,
    /// Open connections.
    pub(super) connections: usize,
    pub(super) watchers: WatchMetrics,
    /// Requests and messages that wait for the event loop.
    pub(super) backlog: usize,
    /// When the node's certificate or its authority's expires, in seconds since 1970. `None` without TLS.
    pub(super) expires: Option<u64>,
    /// Whether its certificate files cannot be used, or others refuse the certificate.
    pub(super) is_refused: bool,
    /// The bytes of the process in memory, if they are reported.
    pub(super) resident: Option<u64>,
}

impl MetricsInput<'_> {
    /// Returns the text of `/metrics` in the OpenMetrics format.
    pub(super) fn render(&self) -> String {
        let mut scrape = MetricsScrape::default();
        self.requests.add_to(&mut scrape, self.etcd_calls);
        self.add_node_metrics(&mut scrape);
        add_quorum_metrics(&mut scrape, self.status);
        add_snapshot_metrics(&mut scrape, self.status);
        time_turns(&mut scrape, self.loop_latency);
        count_writes(&mut scrape, self.metrics);
        // An object can run out of disk space before the log does.
        let is_full = self.status.problems.iter().any(|problem| problem.code == "disk_full");
        let help = "1 while the disk is full";
        scrape.gauge("disk_full", help, self.metrics.disk_full.get().max(is_full.into()));
        count_elections(&mut scrape, self.metrics);
        add_queue_metrics(&mut scrape, self.metrics, self.backlog);
        add_peer_metrics(&mut scrape, self.status);
        limit_metrics::add_to(&mut scrape, self.limits);
        add_problem_metrics(&mut scrape, &self.status.problems);
        add_watcher_metrics(&mut scrape, self.watchers);
        if let Some(bytes) = self.resident {
            scrape.memory(bytes);
        }
        scrape.finish()
    }

    fn add_node_metrics(&self, scrape: &mut MetricsScrape) {
        let status = self.status;
        let node = vec![("node_id", status.node_id.to_string()), ("version", status.version.to_owned())];
        scrape.gauges("node_info", "Always 1: which node this is", [(node, 1)]);
        scrape.seconds("uptime_seconds", "Seconds since the node started", status.uptime_ms as f64 / 1000.0);
        scrape.gauge("http_connections", "Open connections of clients", self.connections as u64);
        scrape.gauge("term", "The latest term this node has seen", status.term.0);
        scrape.gauge("is_leader", "1 on the leader", status.state == Role::Leader);
        scrape.gauge("has_leader", "1 where this node knows a leader", status.leader_id.is_some());
        scrape.gauge("failed", "1 where this node has stopped working", status.failed.is_some());
        scrape.gauge("diverged", "1 where its state was not the others'", status.diverged_index.is_some());
        scrape.gauge("commit_index", "The highest log index known to be committed", status.commit_index.0);
        scrape.gauge("last_applied", "The highest log index applied", status.last_applied.0);
        scrape.gauge("last_log_index", "The highest log index present", status.last_log_index.0);
        scrape.gauge("log_length", "Entries in the log", status.log_length);
        scrape.gauge("keys", "Keys in the store", status.keys);
        let help = "The age of the oldest change that a watch can resume from";
        scrape.seconds("history_age_seconds", help, self.history_age.as_secs_f64());
        let waiting = status.objects.iter().map(|object| sample("object", &object.name, object.waiting));
        scrape.gauges("object_waiting", "Committed commands that an object has not applied yet", waiting);
        scrape.gauge("members", "Members of the cluster", status.members.len() as u64);
        let help =
            "When this node's certificate or its authority's expires, in seconds since 1970; 0 without TLS";
        scrape.gauge("certificate_expiry_timestamp_seconds", help, self.expires.unwrap_or(0));
        let help = "1 while this node's certificate files cannot be used, or others refuse its certificate";
        scrape.gauge("certificate_failed", help, self.is_refused);
    }
}

/// Adds the verdict on the cluster, as far as this node's status tells. Only the leader hears all voters.
fn add_quorum_metrics(scrape: &mut MetricsScrape, status: &Status) {
    let report = serde_json::to_vec(status).and_then(|text| serde_json::from_slice::<client::Status>(&text));
    let verdict = report.iter().collect::<Observations<'_>>().verdict();
    scrape.gauge("has_quorum", "1 where this node has a leader and reaches a quorum", verdict.has_quorum);
    scrape.gauge("voters", "Voting members of the cluster", verdict.voters.len() as u64);
    if status.state == Role::Leader {
        let help = "On the leader, how many more voters can fail without the loss of the quorum";
        scrape.gauge("failure_tolerance", help, verdict.failure_tolerance as u64);
    }
}

/// Adds the writes of this node's clients, and the disk that they wait for.
fn count_writes(scrape: &mut MetricsScrape, metrics: &NodeMetrics) {
    let commits = metrics.commits.snapshot();
    let results = [
        sample("result", "committed", commits.count()),
        sample("result", "refused", metrics.refused.get()),
        sample("result", "unknown", metrics.unknown.get()),
    ];
    scrape.counters("proposals", "Writes of this node's clients, by what became of them", results);
    let help = "From when this node got a client's write until it was committed and applied";
    scrape.add("commit_duration_seconds", help, commits);
    let help = "How long syncs of the log took (fdatasync)";
    scrape.add("fsync_duration_seconds", help, metrics.syncs.snapshot());
    scrape.gauge("disk_hangs", "1 while the disk does not answer", metrics.disk_hangs.get());
}

fn count_elections(scrape: &mut MetricsScrape, metrics: &NodeMetrics) {
    scrape.counter("elections", "Elections in which this node stood", metrics.elections.get());
    scrape.counter("elections_won", "Elections that this node won", metrics.elections_won.get());
    let help = "New leaders that this node has learned of, itself included";
    scrape.counter("leader_changes", help, metrics.leader_changes.get());
    let help = "The current minimum election timeout, which grows on slow links and overloaded hosts";
    scrape.seconds("election_timeout_seconds", help, metrics.election_timeout_ms.get() as f64 / 1000.0);
}

fn add_queue_metrics(scrape: &mut MetricsScrape, metrics: &NodeMetrics, backlog: usize) {
    let queues = [
        sample("queue", "events", backlog as u64),
        sample("queue", "requests", metrics.open_requests.get()),
        sample("queue", "disk", metrics.submitted.get().saturating_sub(metrics.persisted.get())),
    ];
    let help = "What waits: events for the replica, requests for its answer, writes for the disk";
    scrape.gauges("queue_length", help, queues);
}

/// Adds how far the followers are. Only the leader knows.
fn add_peer_metrics(scrape: &mut MetricsScrape, status: &Status) {
    let mut gauges = |name, help, value: fn(&PeerStatus) -> Option<u64>| {
        let samples = status.peers.iter().filter_map(|(id, peer)| Some(sample("peer", id, value(peer)?)));
        scrape.gauges(name, help, samples);
    };
    let help =
        "On the leader, the entries of its log that a follower does not have on its disk, as far as it knows";
    gauges("peer_lag_entries", help, |peer| Some(peer.lag));
    let help = "On the leader, 1 if it is connected to a follower and hears it";
    gauges("peer_reachable", help, |peer| Some(peer.reachable.into()));
    let help = "On the leader, the highest log index at which a follower's state was found to be its own";
    gauges("peer_agreed_index", help, |peer| Some(peer.agreed_index.0));
    let help = "On the leader, how much of the snapshot that it is sending to a follower is durable there";
    gauges("peer_snapshot_bytes", help, |peer| Some(peer.snapshot?.bytes));
}

/// Adds the reasons that `GET /api/why` gives, so that an alert can fire for each.
fn add_problem_metrics(scrape: &mut MetricsScrape, problems: &[Reason]) {
    let samples = problems.iter().map(|reason| {
        let member = reason.node_id.as_ref().map_or_else(String::new, NodeId::to_string);
        (vec![("code", reason.code.to_owned()), ("member", member)], 1)
    });
    let help = "1 for each thing that is wrong, by the code that `client why` gives and the member concerned";
    // Several objects can have the same problem, and a series must appear only once.
    scrape.gauges("problem", help, samples.collect::<BTreeSet<_>>());
}

fn add_watcher_metrics(scrape: &mut MetricsScrape, watchers: WatchMetrics) {
    scrape.counter("watch_events", "Revisions that watchers got", watchers.reported);
    let help =
        "Watches that ended because the watcher was so slow that the store had forgotten its next change";
    scrape.counter("watchers_too_slow", help, watchers.too_slow);
    scrape.gauge("watchers", "Those that watch the store of this node", watchers.open);
}

fn time_turns(scrape: &mut MetricsScrape, loop_latency: &LoopLatency) {
    let help = "The longest time that the replica's thread was busy with one turn, since the node started";
    scrape.seconds("longest_turn_seconds", help, loop_latency.longest().as_secs_f64());
    let help = "The longest time that the replica's clock was kept waiting, since the node started";
    scrape.seconds("longest_lateness_seconds", help, loop_latency.latest().as_secs_f64());
    scrape.add("turn_seconds", "How long the turns of the replica's thread took", loop_latency.turns.clone());
}

fn add_snapshot_metrics(scrape: &mut MetricsScrape, status: &Status) {
    let snapshots = &status.snapshots;
    scrape.gauge("snapshot_index", "The last log index covered by a snapshot", status.snapshot_index.0);
    scrape.gauge("snapshots_taken", "Snapshots that this process has taken", snapshots.taken);
    scrape.gauge("snapshot_bytes", "The length of the last snapshot that this process took", snapshots.bytes);
    scrape.gauge("snapshot_taking", "1 while a snapshot is being taken", snapshots.taking.is_some());
    let help = "1 where the last snapshot could not be written";
    scrape.gauge("snapshot_failed", help, snapshots.problem.is_some());
    scrape.seconds("snapshot_seconds", "Seconds that the last of them took", snapshots.took.as_secs_f64());
    let help = "Of the snapshot that a leader is sending, how much is here; 0 where none is";
    scrape.gauge("snapshot_receiving_bytes", help, snapshots.receiving.map_or(0, |part| part.bytes));
}
