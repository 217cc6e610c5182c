//! Metrics for the limits of a node: the value, usage and rejection count of each.

use raft_core::replica::MAX_SESSIONS;

use super::dispatch::Api;
use super::scrape::{MetricsScrape, sample};
use crate::node::Status;
use crate::server::http::request_limits::RequestLimit;
use crate::server::memory_budget::MemoryBudget;

/// A limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitUsage {
    /// The setting without `max-`, with underscores.
    pub(super) name: &'static str,
    /// 0 if there is none.
    pub(super) max: u64,
    pub(super) used: u64,
    /// How often something was refused.
    pub(super) refused: u64,
}

impl Api {
    /// Returns the limits and their use.
    pub(super) fn limits(&self, status: &Status) -> Vec<LimitUsage> {
        let limits = self.node.config().limits;
        let metrics = self.node.node_metrics();
        let watchers = self.node.watch_metrics();
        let connections = &self.connections;
        let bounds = connections.bounds();
        let limit = |name, max: usize, used, refused| LimitUsage { name, max: max as u64, used, refused };
        let bound = |name, of: &RequestLimit| limit(name, of.max() as usize, of.peak(), of.refused());
        let budget = |name, of: &MemoryBudget| limit(name, limits.buffer_mib << 20, of.used(), of.refused());
        let store_bytes = limits.store_mib << 20;
        vec![
            limit("connections", connections.limit(), connections.open() as u64, connections.refused.get()),
            limit("requests", limits.requests, metrics.open_requests.get(), metrics.overloaded.get()),
            limit("watchers", limits.watchers, watchers.open, watchers.refused),
            bound("head_bytes", &bounds.head),
            bound("head_milliseconds", &bounds.head_time),
            bound("body_bytes", &bounds.body),
            bound("body_milliseconds", &bounds.body_time),
            limit("sessions", MAX_SESSIONS, metrics.sessions.get(), metrics.session_expired.get()),
            limit("keys", limits.keys, status.keys, metrics.too_many_keys.get()),
            limit("store_bytes", store_bytes, metrics.store_bytes.get(), metrics.store_too_large.get()),
            budget("request_bytes", &self.budgets.requests),
            budget("answer_bytes", &self.budgets.responses),
            budget("read_bytes", &self.budgets.copies),
            budget("result_bytes", &self.budgets.results),
        ]
    }
}

pub(super) fn add_to(scrape: &mut MetricsScrape, limits: &[LimitUsage]) {
    let samples =
        |value: fn(&LimitUsage) -> u64| limits.iter().map(move |of| sample("limit", of.name, value(of)));
    let max = samples(|limit| limit.max).filter(|(_, max)| *max > 0);
    scrape.gauges("limit", "What clients may use of this node", max);
    scrape.gauges("limit_used", "What clients use of it", samples(|limit| limit.used));
    let help = "Requests and connections refused because of a limit";
    scrape.counters("limit_refused", help, samples(|limit| limit.refused));
}
