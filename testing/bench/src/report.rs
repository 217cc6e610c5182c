//! Collects the measurements.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::args::{Args, EndpointChoice};

/// Longer requests count as this long.
const MAX_LATENCY_MICROS: u64 = 3_600_000_000;

/// The results of all connections.
pub(crate) struct Report {
    latency: Histogram<u64>,
    errors: BTreeMap<String, u64>,
}

impl Default for Report {
    fn default() -> Report {
        let latency = Histogram::new_with_bounds(1, MAX_LATENCY_MICROS, 3).expect("these bounds are allowed");
        Report { latency, errors: BTreeMap::new() }
    }
}

impl Report {
    pub(crate) fn done(&mut self, took: Duration) {
        self.latency.saturating_record(took.as_micros().try_into().unwrap_or(u64::MAX));
    }

    pub(crate) fn error(&mut self, what: &str) {
        *self.errors.entry(what.to_owned()).or_default() += 1;
    }

    /// Returns the results as JSON.
    pub(crate) fn finish(&self, args: &Args, took: Duration, not_begun: u64) -> Value {
        let latency = &self.latency;
        let operations = latency.len();
        json!({
            "target": args.target.name(),
            "operation": args.operation.name(),
            "route": if args.route == EndpointChoice::All { "all" } else { "leader" },
            "connections": args.in_flight.is_none().then_some(args.connections),
            "in_flight": args.calls(),
            "rate": args.rate,
            "value_bytes": args.value_bytes,
            "keys": args.keys,
            "seconds": took.as_secs_f64(),
            "operations": operations,
            "operations_per_second": (operations as f64 / took.as_secs_f64()).round(),
            "latency_us": {
                "mean": latency.mean().round(),
                "p50": latency.value_at_quantile(0.5),
                "p99": latency.value_at_quantile(0.99),
                "p999": latency.value_at_quantile(0.999),
                "max": latency.max(),
            },
            "errors": self.errors,
            "not_begun": not_begun,
        })
    }
}
