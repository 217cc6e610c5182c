//! Counts and times the answered requests, by route.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use prometheus_client::metrics::MetricType;

use super::route::Route;
use super::routes::ROUTES;
use super::scrape::{Labelled, Scrape};
use crate::api::figures::Timings;

/// The classes of status, 1xx to 5xx.
const CLASSES: usize = 5;
/// The codes of a class that are counted one by one. No higher one is in use.
const CODES: usize = 32;

/// Returns the method and path of a route.
pub(super) fn named(route: Option<&Route>) -> (&'static str, &'static str) {
    route.map_or(("other", "other"), |route| (route.method, route.path))
}

/// The requests of one route.
#[derive(Debug, Default)]
struct Row {
    /// By class and by the last two digits of the status.
    codes: [[AtomicU64; CODES]; CLASSES],
    times: Timings,
}

/// The answered requests by route, in the order of [`ROUTES`]. The last row has those without a route.
#[derive(Debug)]
pub(super) struct Requests(Vec<Row>);

impl Requests {
    pub(super) fn new() -> Requests {
        Requests((0..=ROUTES.len()).map(|_| Row::default()).collect())
    }

    /// Counts a request.
    pub(super) fn count(&self, route: Option<&Route>, status: StatusCode, took: Duration) {
        let status = usize::from(status.as_u16());
        let class = (status / 100).clamp(1, CLASSES) - 1;
        if let Some(row) = self.0.get(route.map_or(ROUTES.len(), |route| route.position)) {
            row.codes[class][(status % 100).min(CODES - 1)].fetch_add(1, Ordering::Relaxed);
            row.times.add(took);
        }
    }

    pub(super) fn add_to(&self, scrape: &mut Scrape) {
        let mut classes = Vec::new();
        let mut codes = Vec::new();
        let mut times = BTreeMap::new();
        for (at, row) in self.0.iter().enumerate() {
            let (method, route) = named(ROUTES.get(at));
            let labels = vec![("method", method.to_owned()), ("route", route.to_owned())];
            let with = |label, value: String| [&labels[..], &[(label, value)]].concat();
            for (class, counts) in (1..).zip(&row.codes) {
                let counts = counts.each_ref().map(|count| count.load(Ordering::Relaxed));
                classes.push((with("status", format!("{class}xx")), counts.iter().sum()));
                let used = (class * 100_u16..).zip(counts).filter(|(_, count)| *count > 0);
                codes.extend(used.map(|(code, count)| (with("code", code.to_string()), count)));
            }
            let seen = row.times.seen();
            if seen.count() > 0 {
                times.insert(labels, seen);
            }
        }
        scrape.counters("http_requests", "Requests answered, by route and class of status", classes);
        scrape.counters("http_responses", "Requests answered, by route and status", codes);
        let help = "From the first byte of a request until its answer was ready, for routes that were used";
        scrape.add("http_request_duration_seconds", help, Labelled(MetricType::Histogram, times));
    }
}
