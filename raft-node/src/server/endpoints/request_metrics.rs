//! Request counters and latency histograms by route.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::StatusCode;
use prometheus_client::metrics::MetricType;

use super::route::Route;
use super::routes::ROUTES;
use super::scrape::{Labelled, MetricsScrape};
use crate::server::http::route_metrics::RouteMetrics;

/// Returns the method and path of a route.
pub(super) fn named(route: Option<&Route>) -> (&'static str, &'static str) {
    route.map_or(("other", "other"), |route| (route.method, route.path))
}

/// The answered requests by route, in the order of [`ROUTES`]. The last row has those without a route.
#[derive(Debug)]
pub(super) struct RequestMetrics(Vec<RouteMetrics>);

impl RequestMetrics {
    pub(super) fn new() -> RequestMetrics {
        RequestMetrics((0..=ROUTES.len()).map(|_| RouteMetrics::default()).collect())
    }

    /// Counts a request, and its time if there is one.
    pub(super) fn count(&self, route: Option<&Route>, status: StatusCode, took: Option<Duration>) {
        if let Some(row) = self.0.get(route.map_or(ROUTES.len(), |route| route.position)) {
            row.count(status.as_u16(), took);
        }
    }

    /// Adds the counts. `posts` are those of further paths, which have only the method POST.
    pub(super) fn add_to(&self, scrape: &mut MetricsScrape, posts: &[(&'static str, &RouteMetrics)]) {
        let mut classes = Vec::new();
        let mut codes = Vec::new();
        let mut times = BTreeMap::new();
        let own = self.0.iter().enumerate().map(|(at, row)| (named(ROUTES.get(at)), row));
        for ((method, route), row) in own.chain(posts.iter().map(|(path, row)| (("POST", *path), *row))) {
            let labels = vec![("method", method.to_owned()), ("route", route.to_owned())];
            let with = |label, value: String| [&labels[..], &[(label, value)]].concat();
            for (class, counts) in (1..).zip(&row.codes) {
                let counts = counts.each_ref().map(|count| count.load(Ordering::Relaxed));
                classes.push((with("status", format!("{class}xx")), counts.iter().sum()));
                let used = (class * 100_u16..).zip(counts).filter(|(_, count)| *count > 0);
                codes.extend(used.map(|(code, count)| (with("code", code.to_string()), count)));
            }
            let seen = row.times.snapshot();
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
