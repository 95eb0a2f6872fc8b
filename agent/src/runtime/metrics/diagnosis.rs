//! Exports the findings that make `kubectl ichor why` exit with 4.

use std::fmt;
use std::sync::PoisonError;

use ichor_diagnosis::age::Clock;
use ichor_diagnosis::{findings, group_all};
use kube::runtime::reflector::Store;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::runtime::context::Cache;
use crate::runtime::time;

const HELP: &str = "1 for each finding of kubectl ichor why that needs a person";

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, cache: &Cache) -> fmt::Result {
    let clusters = cache.clusters.get().map_or_else(Vec::new, Store::state);
    let machines = cache.machines.get().map_or_else(Vec::new, Store::state);
    let mut operations = cache.operations.get().map_or_else(Vec::new, Store::state);
    // A machine reports the first of its operations, so use the order of the plugin's list.
    operations.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let patches = cache.unusable_patches.read();
    let patches = patches.unwrap_or_else(PoisonError::into_inner).clone();
    let groups = group_all(
        clusters.iter().map(AsRef::as_ref),
        machines.iter().map(AsRef::as_ref),
        operations.iter().map(AsRef::as_ref),
        None,
    );

    let gauges = Family::<[(&str, String); 5], Gauge>::default();
    for group in &groups {
        let all = findings::all(group, &patches, Clock::relative(time::now()));
        for finding in all.into_iter().filter(|f| f.needs_action(group)) {
            let labels = [
                ("namespace", group.namespace.to_owned()),
                ("cluster", group.name.to_owned()),
                ("kind", finding.on.kind.to_owned()),
                ("name", finding.on.name),
                ("reason", finding.on.reason),
            ];
            gauges.get_or_create(&labels).set(1);
        }
    }
    gauges.encode(encoder.encode_descriptor("needs_action", HELP, None, gauges.metric_type())?)
}
