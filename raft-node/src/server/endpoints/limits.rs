//! The limits of a node, how much of each is used, and how often it was reached.

use raft_core::replica::MAX_SESSIONS;

use super::api::Api;
use super::scrape::{Scrape, sample};
use crate::node::Status;
use crate::server::http::bounds::Bound;
use crate::server::http::budget::Budget;

/// A limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    /// The setting without `max-`, with underscores.
    pub(super) name: &'static str,
    /// 0 if there is none.
    pub(super) most: u64,
    pub(super) used: u64,
    /// How often something was refused.
    pub(super) refused: u64,
}

impl Api {
    /// Returns the limits and their use.
    pub(super) fn limits(&self, status: &Status) -> Vec<Limit> {
        let limits = self.node.config().limits;
        let figures = self.node.figures();
        let watchers = self.node.watch_metrics();
        let connections = &self.connections;
        let bounds = connections.bounds();
        let limit = |name, most: usize, used, refused| Limit { name, most: most as u64, used, refused };
        let bound =
            |name, of: &Bound| Limit { name, most: of.most(), used: of.peak(), refused: of.refused() };
        let budget = |name, of: &Budget| limit(name, limits.buffer_mib << 20, of.used(), of.refused());
        let store_bytes = limits.store_mib << 20;
        vec![
            limit("connections", connections.limit(), connections.open() as u64, connections.refused()),
            limit("requests", limits.requests, figures.open_requests.get(), figures.crowded.get()),
            limit("watchers", limits.watchers, watchers.open, watchers.refused),
            bound("head_bytes", &bounds.head),
            bound("head_milliseconds", &bounds.head_time),
            bound("body_bytes", &bounds.body),
            bound("body_milliseconds", &bounds.body_time),
            limit("sessions", MAX_SESSIONS, figures.sessions.get(), figures.session_expired.get()),
            limit("keys", limits.keys, status.keys, figures.too_many_keys.get()),
            limit("store_bytes", store_bytes, figures.store_bytes.get(), figures.store_too_large.get()),
            budget("request_bytes", &self.budgets.requests),
            budget("answer_bytes", &self.budgets.answers),
            budget("read_bytes", &self.budgets.copies),
        ]
    }
}

pub(super) fn add_to(scrape: &mut Scrape, limits: &[Limit]) {
    let samples = |value: fn(&Limit) -> u64| limits.iter().map(move |of| sample("limit", of.name, value(of)));
    let most = samples(|limit| limit.most).filter(|(_, most)| *most > 0);
    scrape.gauges("limit", "What clients may use of this node", most);
    scrape.gauges("limit_used", "What clients use of it", samples(|limit| limit.used));
    let help = "Requests and connections refused because of a limit";
    scrape.counters("limit_refused", help, samples(|limit| limit.refused));
}
