//! Collects the values of the metrics at one moment, and writes them as OpenMetrics.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Metric, Registry};

/// The names and values of a sample's labels.
pub(super) type Labels = Vec<(&'static str, String)>;

/// The labels and the value of a sample.
pub(super) type Sample = (Labels, u64);

/// The metrics of one response.
#[derive(Default)]
pub(super) struct MetricsScrape(Registry);

impl MetricsScrape {
    pub(super) fn add(&mut self, name: &str, help: &str, metric: impl Metric) {
        self.0.register(format!("raft_{name}"), help, metric);
    }

    /// Adds the process's memory under Prometheus' usual name, which `etcdctl check datascale` looks for.
    pub(super) fn memory(&mut self, bytes: u64) {
        let help = "Memory that the process uses";
        self.0.register("process_resident_memory_bytes", help, ConstGauge::new(bytes));
    }

    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Into<u64>) {
        self.add(name, help, ConstGauge::new(value.into()));
    }

    pub(super) fn seconds(&mut self, name: &str, help: &str, value: f64) {
        self.add(name, help, ConstGauge::new(value));
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.add(name, help, ConstCounter::new(value));
    }

    /// Adds a gauge with labels. Without samples, the text does not mention it.
    pub(super) fn gauges(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = Sample>) {
        let samples = samples.into_iter().map(|(labels, value)| (labels, ConstGauge::new(value)));
        self.add(name, help, Labelled(MetricType::Gauge, samples.collect()));
    }

    /// As [`MetricsScrape::gauges`], for a counter.
    pub(super) fn counters(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = Sample>) {
        let samples = samples.into_iter().map(|(labels, value)| (labels, ConstCounter::new(value)));
        self.add(name, help, Labelled(MetricType::Counter, samples.collect()));
    }

    pub(super) fn finish(self) -> String {
        let mut text = String::with_capacity(32 << 10);
        // Writing to a `String` cannot fail.
        let _ = encode(&mut text, &self.0);
        text
    }
}

/// A sample with one label.
pub(super) fn sample(label: &'static str, of: impl ToString, value: impl Into<u64>) -> Sample {
    (vec![(label, of.to_string())], value.into())
}

/// The samples of a metric with labels.
#[derive(Debug)]
pub(super) struct Labelled<M>(pub(super) MetricType, pub(super) BTreeMap<Labels, M>);

impl<M: EncodeMetric> EncodeMetric for Labelled<M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), fmt::Error> {
        self.1.iter().try_for_each(|(labels, sample)| sample.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        self.0
    }

    /// The text names a histogram even before its first sample.
    fn is_empty(&self) -> bool {
        self.1.is_empty() && !matches!(self.0, MetricType::Histogram)
    }
}
