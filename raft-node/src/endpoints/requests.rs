//! Counts and times the answered requests, by route.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::route::Route;
use super::routes::ROUTES;
use crate::figures::{Seen, Timings};

const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
/// The codes of a class that are counted one by one. No higher one is in use.
const CODES: usize = 32;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ClassLabels {
    method: &'static str,
    route: &'static str,
    status: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct CodeLabels {
    method: &'static str,
    route: &'static str,
    code: u64,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RouteLabels {
    method: &'static str,
    route: &'static str,
}

/// Returns the method and path of a route.
pub(super) fn named(route: Option<&Route>) -> (&'static str, &'static str) {
    route.map_or(("other", "other"), |route| (route.method, route.path))
}

/// The requests of one route.
#[derive(Debug, Default)]
struct Row {
    /// By class and by the last two digits of the status.
    codes: [[AtomicU64; CODES]; CLASSES.len()],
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
        let class = (status / 100).clamp(1, CLASSES.len()) - 1;
        if let Some(row) = self.0.get(route.map_or(ROUTES.len(), |route| route.position)) {
            row.codes[class][(status % 100).min(CODES - 1)].fetch_add(1, Ordering::Relaxed);
            row.times.add(took);
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let classes = Family::<ClassLabels, Counter>::default();
        let codes = Family::<CodeLabels, Counter>::default();
        let mut times = Vec::new();
        for (at, row) in self.0.iter().enumerate() {
            let (method, route) = named(ROUTES.get(at));
            for (class, row) in row.codes.iter().enumerate() {
                let mut total = 0;
                for (last, count) in row.iter().enumerate() {
                    let count = count.load(Ordering::Relaxed);
                    total += count;
                    if count > 0 {
                        let labels =
                            CodeLabels { method, route, code: (class as u64 + 1) * 100 + last as u64 };
                        codes.get_or_create_owned(&labels).inc_by(count);
                    }
                }
                classes.get_or_create(&ClassLabels { method, route, status: CLASSES[class] }).inc_by(total);
            }
            let seen = row.times.seen();
            if seen.count() > 0 {
                times.push((RouteLabels { method, route }, seen));
            }
        }
        registry.register("http_requests", "Requests answered, by route and class of status", classes);
        registry.register("http_responses", "Requests answered, by route and status", codes);
        let help = "From the first byte of a request until its answer was ready, for routes that were used";
        registry.register("http_request_duration_seconds", help, Times(times));
    }
}

/// A histogram for each route.
#[derive(Debug)]
struct Times(Vec<(RouteLabels, Seen)>);

impl EncodeMetric for Times {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), fmt::Error> {
        self.0.iter().try_for_each(|(labels, seen)| seen.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
