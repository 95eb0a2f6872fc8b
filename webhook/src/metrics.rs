//! The webhook's Prometheus metrics.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

/// Labels of the review counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReviewLabels {
    /// The entry of the webhook configuration: `gate`, `holders` or `namespace`.
    pub path: &'static str,
    /// `allowed`, or the name of the rule that refused.
    pub answer: &'static str,
}

/// Labels of the review duration histogram.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PathLabels {
    /// The entry of the webhook configuration.
    pub path: &'static str,
}

/// The result label of the certificate load and override counters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CertificateLabels {
    /// For certificate loads, `swapped` or `failed`.
    pub result: &'static str,
}

/// The webhook's metrics; clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Reviews answered.
    pub reviews: Family<ReviewLabels, Counter>,
    /// Review durations, in seconds.
    pub durations: Family<PathLabels, Histogram, fn() -> Histogram>,
    /// When the served certificate expires, in seconds since 1970; 0 while there is none.
    pub certificate_expiry: Gauge<f64, AtomicU64>,
    /// Certificate swaps and failed refreshes.
    pub certificate_loads: Family<CertificateLabels, Counter>,
    /// Writes that may have used the verb `override`, by the result of recording them.
    pub overrides: Family<CertificateLabels, Counter>,
}

fn histogram() -> Histogram {
    Histogram::new([0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5])
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            reviews: Family::default(),
            durations: Family::new_with_constructor(histogram),
            certificate_expiry: Gauge::default(),
            certificate_loads: Family::default(),
            overrides: Family::default(),
        }
    }
}

impl Metrics {
    /// Adds the metrics to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "ichor_webhook_reviews",
            "Admission reviews by path (gate, holders or namespace) and answer (allowed, or the rule that refused)",
            self.reviews.clone(),
        );
        registry.register_with_unit(
            "ichor_webhook_review_duration",
            "Duration of admission reviews",
            Unit::Seconds,
            self.durations.clone(),
        );
        registry.register(
            "ichor_webhook_certificate_expiry_timestamp_seconds",
            "Unix time at which the serving certificate or its CA expires, or 0 if there is none",
            self.certificate_expiry.clone(),
        );
        registry.register(
            "ichor_webhook_certificate_loads",
            "Attempts to load a new serving certificate, by result",
            self.certificate_loads.clone(),
        );
        registry.register(
            "ichor_webhook_overrides",
            "Writes that may have used the RBAC verb override. The result is recorded, failed (to record), not-persisted (the write was not stored), no-gate (not an override) or sync",
            self.overrides.clone(),
        );
    }
}
