//! Gauges for TalosClusters and TalosMachines. The leader computes them from its caches at each
//! scrape, so a series disappears with its object and no replica duplicates it.

use std::borrow::Borrow;
use std::fmt;
use std::sync::{Arc, Mutex};

use super::diagnosis;
use crate::runtime::context::{Cache, in_order};
use crate::runtime::table::locked;
use crate::runtime::time;
use ichor_api::cluster::{EtcdDatabase, OverrideRecord, TalosClusterStatus};
use ichor_api::common::find_condition;
use ichor_api::conditions::{CONFIG_APPLIED, HEALTHY, REMOVAL, RESTORED, UP_TO_DATE};
use ichor_api::{Condition, ConditionStatus, TalosCluster, TalosMachine};
use jiff::SignedDuration;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tokio_util::sync::CancellationToken;

pub(super) type Label = (&'static str, String);
/// A value, and an optional label in addition to those of its object.
type Reading = (i64, Option<Label>);

/// The time of the condition's last transition, with its reason.
fn since(condition: &Condition) -> Reading {
    let reason = Some(("reason", condition.reason.to_string()));
    (condition.last_transition_time.0.as_second(), reason)
}

/// Whether the condition is True, with its reason.
fn is_true(condition: &Condition) -> Reading {
    let reason = Some(("reason", condition.reason.to_string()));
    ((condition.status == ConditionStatus::True).into(), reason)
}

fn version_info(version: Option<&String>) -> Option<Reading> {
    Some((1, Some(("version", version?.clone()))))
}

const STANDING: (&str, &str) = (
    "removal_standing_still_since_timestamp_seconds",
    "Unix time at which the removal of a machine became blocked",
);

fn standing(machine: &TalosMachine) -> Option<Reading> {
    let removal = machine.condition(REMOVAL)?;
    let stands = machine.is_being_deleted() && removal.status == ConditionStatus::False;
    stands.then(|| since(removal))
}

const CONFIGURATION: (&str, &str) = (
    "configuration_stopped_since_timestamp_seconds",
    "Unix time at which a machine's configuration began to need attention",
);

fn unconfigured(machine: &TalosMachine) -> Option<Reading> {
    let applied = machine.condition(CONFIG_APPLIED)?;
    applied.reason.is_obstacle().then(|| since(applied))
}

type OfCluster = fn(&TalosClusterStatus) -> Option<Reading>;

const OF_CLUSTERS: [(&str, &str, OfCluster); 14] = [
    (
        "cluster_healthy",
        "1 if the TalosCluster is healthy, otherwise 0",
        |status| find_condition(&status.conditions, HEALTHY).map(is_true),
    ),
    (
        "restore_hold_since_timestamp_seconds",
        "Unix time at which the agent suspended all machine operations because etcd may have been restored; absent without a hold",
        |status| {
            let condition = find_condition(&status.conditions, RESTORED)?;
            // Work is also held while the condition is Unknown.
            (condition.status != ConditionStatus::False).then(|| since(condition))
        },
    ),
    ("etcd_voters", "Voting etcd members", |status| {
        Some((status.etcd.as_ref()?.voters.into(), None))
    }),
    (
        "etcd_healthy_voters",
        "Healthy voting etcd members",
        |status| Some((status.etcd.as_ref()?.healthy.into(), None)),
    ),
    (
        "lock_held_since_timestamp_seconds",
        "Unix time at which an operation acquired the cluster lock",
        |status| {
            let lock = status.lock.as_ref()?;
            let operation = Some(("operation", lock.operation.clone()));
            Some((lock.since.as_ref()?.0.as_second(), operation))
        },
    ),
    (
        "talosconfig_expiry_timestamp_seconds",
        "Unix time at which the client certificate in the cluster's talosconfig expires",
        |status| Some((status.talosconfig_expires_at.as_ref()?.0.as_second(), None)),
    ),
    (
        "machines_not_wiped",
        "Machines that were removed without a wipe and may still contain data",
        |status| Some((count(status.not_wiped.len()), None)),
    ),
    (
        "overrides_not_in_git",
        "Overrides from the last seven days that are not yet reconciled with Git",
        |status| {
            let now = time::now();
            // Not every GitOps controller reports that it has synced, so ignore old records.
            let is_open = |o: &&OverrideRecord| {
                !o.settled && now.duration_since(o.time.0) < SignedDuration::from_hours(7 * 24)
            };
            let open = status.overrides.iter().filter(is_open);
            Some((count(open.count()), None))
        },
    ),
    (
        "backup_last_verified_timestamp_seconds",
        "Unix time of the last verified etcd backup, or 0 if there is none",
        |status| {
            let last = status.backup.as_ref()?.verified.first();
            Some((last.map_or(0, |backup| backup.taken_at.0.as_second()), None))
        },
    ),
    (
        "backup_due_timestamp_seconds",
        "Unix time at which the next scheduled etcd backup is or was due",
        |status| Some((status.backup.as_ref()?.due_at.as_ref()?.0.as_second(), None)),
    ),
    (
        "cluster_up_to_date",
        "1 if every machine runs the requested versions, otherwise 0; absent if the spec requests none",
        |status| find_condition(&status.conditions, UP_TO_DATE).map(is_true),
    ),
    (
        "upgrade_stopped_since_timestamp_seconds",
        "Unix time at which an upgrade began to need attention",
        |status| {
            let condition = find_condition(&status.conditions, UP_TO_DATE)?;
            condition.reason.is_obstacle().then(|| since(condition))
        },
    ),
    (
        "talos_version_info",
        "The lowest Talos version that a machine runs",
        |status| version_info(status.upgrade.as_ref()?.talos_version.as_ref()),
    ),
    (
        "kubernetes_version_info",
        "The lowest Kubernetes version that a machine runs",
        |status| version_info(status.upgrade.as_ref()?.kubernetes_version.as_ref()),
    ),
];

type OfDatabase = fn(EtcdDatabase) -> Option<i64>;

const OF_DATABASES: [(&str, &str, OfDatabase); 3] = [
    (
        "etcd_database_size_bytes",
        "The size of an etcd member's database, which counts toward the quota; absent if the member does not respond",
        |database| Some(database.size),
    ),
    (
        "etcd_database_in_use_bytes",
        "The part of an etcd member's database that a defragmentation would keep",
        |database| Some(database.size_in_use),
    ),
    (
        "etcd_database_quota_bytes",
        "The database size at which an etcd member raises NOSPACE; absent if the quota is disabled",
        |database| database.quota,
    ),
];

fn databases(cluster: &TalosCluster, read: OfDatabase) -> Vec<Reading> {
    let etcd = cluster.status.iter().flat_map(|status| &status.etcd);
    etcd.flat_map(|etcd| &etcd.members)
        .filter_map(|m| Some((read(m.database?)?, Some(("member", m.name.clone())))))
        .collect()
}

pub(super) fn count(n: usize) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

fn of_machine(machine: &TalosMachine) -> Vec<Label> {
    let meta = &machine.metadata;
    vec![
        ("namespace", meta.namespace.clone().unwrap_or_default()),
        ("cluster", machine.spec.cluster_ref.name.clone()),
        ("machine", meta.name.clone().unwrap_or_default()),
    ]
}

fn of_cluster(cluster: &TalosCluster) -> Vec<Label> {
    let meta = &cluster.metadata;
    vec![
        ("namespace", meta.namespace.clone().unwrap_or_default()),
        ("cluster", meta.name.clone().unwrap_or_default()),
    ]
}

/// Encodes one gauge for all `objects` that have a value for it.
pub(super) fn encode<K, L: IntoIterator<Item = Label>, R: IntoIterator<Item = (i64, L)>>(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help): (&str, &str),
    objects: &[impl Borrow<K>],
    labels: fn(&K) -> Vec<Label>,
    read: impl Fn(&K) -> R,
) -> fmt::Result {
    let gauges = Family::<Vec<Label>, Gauge>::default();
    for object in objects.iter().map(Borrow::<K>::borrow) {
        for (value, label) in read(object) {
            let mut labels = labels(object);
            labels.extend(label);
            gauges.get_or_create(&labels).set(value);
        }
    }
    gauges.encode(encoder.encode_descriptor(name, help, None, gauges.metric_type())?)
}

/// The leader's cached objects. Empty on other replicas.
#[derive(Default)]
pub struct Objects(Mutex<Option<Watched>>);

impl fmt::Debug for Objects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Objects").finish_non_exhaustive()
    }
}

struct Watched {
    cache: Arc<Cache>,
    stopping: CancellationToken,
}

impl Objects {
    /// Exports metrics for these objects until `stopping` is canceled.
    pub fn watch(&self, cache: Arc<Cache>, stopping: CancellationToken) {
        *locked(&self.0) = Some(Watched { cache, stopping });
    }
}

impl Collector for Objects {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut watched = locked(&self.0);
        watched.take_if(|watched| watched.stopping.is_cancelled());
        let Some(watched) = &*watched else {
            return Ok(());
        };
        let machines = in_order(&watched.cache.machines);
        encode(&mut encoder, STANDING, &machines, of_machine, standing)?;
        encode(
            &mut encoder,
            CONFIGURATION,
            &machines,
            of_machine,
            unconfigured,
        )?;
        let clusters = in_order(&watched.cache.clusters);
        for (name, help, read) in OF_CLUSTERS {
            let read = |cluster: &TalosCluster| read(cluster.status.as_ref()?);
            encode(&mut encoder, (name, help), &clusters, of_cluster, read)?;
        }
        for (name, help, read) in OF_DATABASES {
            let read = |cluster: &TalosCluster| databases(cluster, read);
            encode(&mut encoder, (name, help), &clusters, of_cluster, read)?;
        }
        diagnosis::encode(&mut encoder, &watched.cache)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use std::collections::BTreeSet;

    use ichor_webhook::metrics::{CertificateLabels, PathLabels, ReviewLabels};
    use kube::runtime::reflector::{self, Store};
    use kube::runtime::watcher::Event;
    use prometheus_client::registry::Registry;
    use serde_json::json;

    use super::*;
    use crate::runtime::metrics::Metrics;

    fn machine(name: &str, removal: &str) -> TalosMachine {
        serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {"name": name, "namespace": "default", "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
            "status": {"conditions": [{
                "type": REMOVAL, "status": removal, "reason": "DrainFailed", "message": "",
                "lastTransitionTime": "1970-01-01T00:01:40Z",
            }, {
                "type": CONFIG_APPLIED, "status": "False", "message": "",
                "reason": if removal == "False" { "Refused" } else { "Waiting" },
                "lastTransitionTime": "1970-01-01T00:00:30Z",
            }]},
        }))
        .unwrap()
    }

    fn cluster() -> TalosCluster {
        let approved = |machine: &str, time: Timestamp, settled: bool| json!({"verb": "approve", "kind": "TalosMachine", "name": machine, "user": "alice", "time": time, "settled": settled});
        serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster",
            "metadata": {"name": "demo", "namespace": "default"},
            "spec": {"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "t"}}},
            "status": {
                "conditions": [{
                    "type": HEALTHY, "status": "False", "reason": "EtcdUnhealthy", "message": "",
                    "lastTransitionTime": "1970-01-01T00:00:00Z",
                }, {
                    "type": RESTORED, "status": "True", "reason": "RaftIndexDecreased", "message": "",
                    "lastTransitionTime": "1970-01-01T00:01:10Z",
                }, {
                    "type": UP_TO_DATE, "status": "False", "reason": "Downgrade", "message": "",
                    "lastTransitionTime": "1970-01-01T00:01:20Z",
                }],
                "upgrade": {"talosVersion": "v1.14.1", "kubernetesVersion": "v1.37.0"},
                "backup": {"dueAt": "1970-01-01T00:01:30Z"},
                "etcd": {"voters": 3, "healthy": 2, "members": [
                    {"id": "1", "name": "cp-1", "database": {"size": 30, "sizeInUse": 10, "quota": 40}},
                    {"id": "2", "name": "cp-2"},
                ]},
                "lock": {"operation": "removal of TalosMachine w-1", "since": "1970-01-01T00:00:50Z"},
                "talosconfigExpiresAt": "1970-01-01T00:03:20Z",
                "notWiped": [{"machine": "w-9", "hardwareUUID": "machine"}],
                "overrides": [
                    approved("w-1", Timestamp::UNIX_EPOCH, false),
                    approved("w-2", Timestamp::now(), true),
                    approved("w-3", Timestamp::now(), false),
                ],
            },
        }))
        .unwrap()
    }

    fn cache(machines: Store<TalosMachine>, clusters: Store<TalosCluster>) -> Arc<Cache> {
        Arc::new(Cache {
            machines: machines.into(),
            clusters: clusters.into(),
            ..Cache::default()
        })
    }

    /// The per-object lines of a scrape.
    fn told(registry: &Registry) -> Vec<String> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, registry).unwrap();
        let of_objects = |line: &&str| line.contains("{namespace=");
        text.lines().filter(of_objects).map(str::to_owned).collect()
    }

    #[test]
    fn only_the_leader_exports_metrics_for_existing_objects() {
        let metrics = Metrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        assert!(told(&registry).is_empty(), "it does not lead");

        let (machines, mut machine_writer) = reflector::store();
        let (clusters, mut cluster_writer) = reflector::store();
        let term = CancellationToken::new();
        metrics
            .objects
            .watch(cache(machines, clusters), term.clone());
        for machine in [machine("w-1", "False"), machine("w-2", "True")] {
            machine_writer.apply_watcher_event(&Event::Apply(machine));
        }
        cluster_writer.apply_watcher_event(&Event::Apply(cluster()));
        let of = r#"{namespace="default",cluster="demo""#;
        let (mut findings, others): (Vec<_>, Vec<_>) = told(&registry)
            .into_iter()
            .partition(|line| line.starts_with("ichor_needs_action"));
        findings.sort();
        let expected = [
            r#"kind="TalosCluster",name="demo",reason="Downgrade""#,
            r#"kind="TalosCluster",name="demo",reason="EtcdUnhealthy""#,
            r#"kind="TalosMachine",name="w-1",reason="DrainFailed""#,
        ];
        assert_eq!(
            findings,
            expected.map(|labels| format!("ichor_needs_action{of},{labels}}} 1"))
        );
        assert_eq!(
            others,
            [
                format!(
                    r#"ichor_removal_standing_still_since_timestamp_seconds{of},machine="w-1",reason="DrainFailed"}} 100"#
                ),
                format!(
                    r#"ichor_configuration_stopped_since_timestamp_seconds{of},machine="w-1",reason="Refused"}} 30"#
                ),
                format!(r#"ichor_cluster_healthy{of},reason="EtcdUnhealthy"}} 0"#),
                format!(
                    r#"ichor_restore_hold_since_timestamp_seconds{of},reason="RaftIndexDecreased"}} 70"#
                ),
                format!("ichor_etcd_voters{of}}} 3"),
                format!("ichor_etcd_healthy_voters{of}}} 2"),
                format!(
                    r#"ichor_lock_held_since_timestamp_seconds{of},operation="removal of TalosMachine w-1"}} 50"#
                ),
                format!("ichor_talosconfig_expiry_timestamp_seconds{of}}} 200"),
                format!("ichor_machines_not_wiped{of}}} 1"),
                format!("ichor_overrides_not_in_git{of}}} 1"),
                format!("ichor_backup_last_verified_timestamp_seconds{of}}} 0"),
                format!("ichor_backup_due_timestamp_seconds{of}}} 90"),
                format!(r#"ichor_cluster_up_to_date{of},reason="Downgrade"}} 0"#),
                format!(
                    r#"ichor_upgrade_stopped_since_timestamp_seconds{of},reason="Downgrade"}} 80"#
                ),
                format!(r#"ichor_talos_version_info{of},version="v1.14.1"}} 1"#),
                format!(r#"ichor_kubernetes_version_info{of},version="v1.37.0"}} 1"#),
                format!(r#"ichor_etcd_database_size_bytes{of},member="cp-1"}} 30"#),
                format!(r#"ichor_etcd_database_in_use_bytes{of},member="cp-1"}} 10"#),
                format!(r#"ichor_etcd_database_quota_bytes{of},member="cp-1"}} 40"#),
            ]
        );

        machine_writer.apply_watcher_event(&Event::Delete(machine("w-1", "False")));
        assert!(!told(&registry).concat().contains("w-1\",reason"));
        let mut resumed = cluster();
        resumed.status.as_mut().unwrap().conditions[1].status = ConditionStatus::False;
        cluster_writer.apply_watcher_event(&Event::Apply(resumed));
        assert!(!told(&registry).concat().contains("ichor_restore_hold"));
        term.cancel();
        assert!(told(&registry).is_empty(), "its term is over");
    }

    /// A scrape that has a sample of every metric.
    fn complete_scrape() -> String {
        let mut registry = Registry::default();
        let metrics = Metrics::default();
        metrics.register(&mut registry);
        let webhook = ichor_webhook::metrics::Metrics::default();
        webhook.register(&mut registry);
        // A metric family is omitted until it has a member.
        metrics.count_blocked("");
        let (path, answer, result) = ("", "", "");
        drop(
            webhook
                .reviews
                .get_or_create(&ReviewLabels { path, answer }),
        );
        drop(webhook.durations.get_or_create(&PathLabels { path }));
        let result = CertificateLabels { result };
        drop(webhook.certificate_loads.get_or_create(&result));
        drop(webhook.overrides.get_or_create(&result));
        let (machines, mut writer) = reflector::store();
        let mut member = machine("w-2", "True");
        (member.metadata.deletion_timestamp, member.spec.approved) = (None, true);
        member.metadata.finalizers = Some(vec![ichor_api::names::MACHINE_FINALIZER.into()]);
        member.status = serde_json::from_value(
            json!({"talosVersion": "v1.14.1", "identity": {"nodeID": "n", "nodeName": "w-2"}}),
        )
        .unwrap();
        for machine in [machine("w-1", "False"), member] {
            writer.apply_watcher_event(&Event::Apply(machine));
        }
        let (clusters, mut writer) = reflector::store();
        let mut scheduled = cluster();
        scheduled.spec.rollout =
            serde_json::from_value(json!({"windows": [{"schedule": "@daily", "duration": "1h"}]}))
                .unwrap();
        writer.apply_watcher_event(&Event::Apply(scheduled));
        let (operations, mut writer) = reflector::store();
        let spec =
            json!({"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": "worker"}}});
        let status = json!({"phase": "Running", "machines": [{"name": "w-2", "phase": "Running", "reason": "Sent"}]});
        let reboot = json!({"metadata": {"name": "o", "namespace": "default", "creationTimestamp": "2027-01-01T00:00:00Z"}, "spec": spec, "status": status});
        writer.apply_watcher_event(&Event::Apply(serde_json::from_value(reboot).unwrap()));
        let cache = cache(machines, clusters);
        cache.operations.set(operations).unwrap();
        let ended = json!([{"id": "1", "type": "Reboot", "kind": "TalosOperation", "name": "o", "startedAt": "2027-01-01T00:00:00Z"}]);
        let finished = (
            cluster().metadata.uid,
            serde_json::from_value(ended).unwrap(),
        );
        cache.finished_changes.lock().unwrap().extend([finished]);
        metrics.objects.watch(cache, CancellationToken::new());
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn the_metric_reference_is_current() {
        let (text, mut tables) = (complete_scrape(), [Vec::new(), Vec::new()]);
        for family in text.split("# HELP ").skip(1) {
            let (name, help) = family.lines().next().unwrap().split_once(' ').unwrap();
            let sample = family
                .lines()
                .skip(1)
                .find(|line| !line.starts_with('#'))
                .unwrap();
            let suffix = if family.contains(" counter\n") {
                "_total"
            } else {
                ""
            };
            let labels = sample
                .split(['{', ','])
                .filter_map(|pair| Some(pair.split_once('=')?.0));
            let (common, own): (Vec<_>, Vec<_>) =
                labels.partition(|label| ["namespace", "cluster"].contains(label));
            let own: Vec<_> = own.iter().map(|label| format!("`{label}`")).collect();
            tables[usize::from(common.is_empty())].push(format!(
                "| `{name}{suffix}` | {} | {}. |\n",
                own.join(", "),
                help.trim_end_matches('.')
            ));
        }
        let [cluster, agent] = tables.map(|mut rows| {
            rows.sort();
            format!(
                "| Metric | Labels | Description |\n|---|---|---|\n{}",
                rows.concat()
            )
        });
        let page = format!(
            "# Metrics\n\n<!-- Generated from the agent's metrics by `make generate`. -->\n\n\
             See [Monitoring](../monitoring.md) for the setup and the alerts.\n\n\
             ## Cluster metrics\n\nOnly the leader exports these metrics. They also have the labels `namespace` and `cluster`, and disappear\n\
             with their object. `reason` is a [condition reason](conditions.md).\n\n{cluster}\n## Agent metrics\n\n{agent}"
        );
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert!(
            std::fs::read_to_string(path).unwrap() == page,
            "docs/reference/metrics.md is out of date. Run: make generate"
        );
    }

    #[test]
    fn docs_alerts_and_dashboard_match_the_exported_metrics() {
        let text = complete_scrape();
        let help = text.lines().filter_map(|l| l.strip_prefix("# HELP "));
        let names: BTreeSet<&str> = help.filter_map(|l| l.split(' ').next()).collect();
        // Strip the `_total` suffix that Prometheus adds to counters.
        let in_words = |text: &'static str| -> BTreeSet<&str> {
            text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .filter(|word| word.starts_with("ichor_"))
                .map(|word| word.strip_suffix("_total").unwrap_or(word))
                .collect()
        };
        for asked in [
            include_str!("../../../../docs/monitoring.md"),
            include_str!("../../../../deploy/monitoring/rules.yaml"),
            include_str!("../../../../deploy/monitoring/ichor.json"),
        ] {
            let unknown: Vec<_> = in_words(asked).difference(&names).copied().collect();
            assert!(unknown.is_empty(), "{unknown:?}");
        }
    }
}
