//! At every gate, the announced start of a change is what the agent then does.

use serde_json::{Value, json};

use super::alerts::set_check;
use super::gates::longhorn;
use super::operations::reboot_all;
use super::recovery::containment::damage;
use super::steps::{assert_mentions, on_workers, planned, prints, protect};
use super::{closed_window, scenario};
use crate::api::resources::{LEASE, MACHINE, NODE};
use crate::api::{items, text};
use crate::cases::procedures::reboot;
use crate::clock;
use crate::world::Topology::AllPurpose;
use crate::world::World;

#[derive(Clone, Copy, Debug)]
enum Gate {
    Open,
    Pause,
    Window,
    ZeroLimit,
    UnavailableWorker,
    Loss,
    HealthCheck,
    Storage,
    Lock,
    OtherRollout,
}

const GATES: [Gate; 10] = [
    Gate::Open,
    Gate::Pause,
    Gate::Window,
    Gate::ZeroLimit,
    Gate::UnavailableWorker,
    Gate::Loss,
    Gate::HealthCheck,
    Gate::Storage,
    Gate::Lock,
    Gate::OtherRollout,
];

impl Gate {
    /// Only worker-2 is affected directly.
    async fn close(self, world: &World) {
        world.note(format_args!("closing {self:?}"));
        match self {
            Self::Open => {}
            Self::Pause => world.edit_cluster(json!({"rollout": {"paused": true}})),
            Self::Window => world.edit_cluster(json!({"rollout": closed_window()})),
            Self::ZeroLimit => world.edit_cluster(json!({"workers": {"maxUnavailable": 0}})),
            Self::UnavailableWorker => world.cut_power("worker-2").await,
            Self::Loss => {
                drop(damage(world, "worker-2", "max-pods", &kubelet("max-pods", "99")).await);
            }
            Self::HealthCheck => set_check(world, false),
            Self::Storage => longhorn(world, "db", "degraded"),
            Self::Lock => {
                reboot(world, "other", "worker-2");
                world.reach("after-Reboot", "worker-2").await;
                world.cut_power("worker-2").await;
            }
            Self::OtherRollout => {
                protect(world, "worker-2").await;
                reboot_all(world, "other", &["worker-2", "worker-1"]);
                world.types("kubectl ichor pause other").await;
            }
        }
        clock::minutes(2).await;
    }
}

fn kubelet(flag: &str, value: &str) -> Value {
    json!({"machine": {"kubelet": {"extraArgs": {flag: value}}}})
}

/// Whether a machine changes soon after `request`.
async fn starts(world: &World, request: impl Future<Output = ()>) -> bool {
    let changes = || world.calls("Upgrade").len() + world.calls("ApplyConfiguration").len();
    let before = changes();
    Box::pin(request).await;
    world.within(2, || changes() > before).await
}

/// Compares the plan with the agent, before and after the request. Returns whether the upgrade starts.
async fn check_upgrade(world: &World, component: &str, version: &str) -> bool {
    let line = format!("kubectl ichor plan upgrade --{component} {version}");
    let plan = async || -> Value {
        serde_json::from_str(&world.run_quietly(&format!("{line} -o json")).await.stdout).unwrap()
    };
    let (printed, before) = (world.run_command(&line).await.stdout, plan().await);
    let request = async { world.edit_cluster(json!({component: {"version": version}})) };
    let has_started = starts(world, request).await;
    assert_eq!(printed.contains("Start:     now"), has_started, "{printed}");
    if has_started {
        assert!(before["startsAt"].is_string() && before["waits"].is_null());
        return true;
    }
    assert!(!printed.contains("can be upgraded"), "{printed}");
    let (operations, cluster) = (world.unfinished_operations(), world.cluster());
    let upgrade = operations.iter().find(|o| o["spec"]["upgrade"].is_object());
    let reason = upgrade.map_or_else(|| cluster.reason("UpToDate"), |o| o.reason("Progressing"));
    for plan in [before, plan().await] {
        assert_eq!(plan["waits"][0]["reason"], reason, "{plan:#}");
        assert_ne!(plan["waits"][1]["reason"], reason, "{plan:#}");
        assert_eq!(
            plan["startsAt"].is_string(),
            reason == "WindowClosed" && items(&plan["waits"]).len() == 1
        );
    }
    false
}

#[test]
fn the_plan_of_a_talos_upgrade_agrees_with_the_agent() {
    for gate in GATES {
        on_workers(2, async |world| {
            gate.close(world).await;
            check_upgrade(world, "talos", "v1.14.2").await;
        });
    }
}

#[test]
fn the_plan_of_a_kubernetes_upgrade_agrees_with_the_agent() {
    for gate in GATES {
        on_workers(2, async |world| {
            gate.close(world).await;
            check_upgrade(world, "kubernetes", "v1.36.4").await;
        });
    }
}

#[test]
fn the_plan_waits_for_other_control_planes() {
    let taint = json!({"taints": [{"key": "reserved", "effect": "NoSchedule"}]});
    for spec in [taint, json!({"unschedulable": true})] {
        scenario(AllPurpose, async |world| {
            let plan = world
                .types("kubectl ichor plan upgrade --talos v1.14.2 -o json")
                .await;
            let plan: Value = serde_json::from_str(&plan).unwrap();
            for later in &items(&plan["hops"][0]["machines"])[1..] {
                world.edit(NODE, text(&later["name"]), json!({"spec": spec}));
            }
            clock::minutes(2).await;
            assert!(!check_upgrade(world, "talos", "v1.14.2").await);
        });
    }
}

#[test]
fn the_plan_lists_every_wait() {
    on_workers(2, async |world| {
        for gate in [Gate::Loss, Gate::Window, Gate::HealthCheck] {
            gate.close(world).await;
        }
        let reasons = ["WindowClosed", "NotRecovered", "HealthCheckFailed"];
        prints(
            world,
            "kubectl ichor plan upgrade --talos v1.14.2",
            4,
            &reasons,
        )
        .await;
        assert!(!check_upgrade(world, "talos", "v1.14.2").await);
    });
}

#[test]
fn an_old_pass_of_a_health_check_is_not_checked() {
    on_workers(0, async |world| {
        set_check(world, true);
        clock::minutes(5).await;
        prints(
            world,
            "kubectl ichor plan upgrade --talos v1.14.2",
            0,
            &["Not checked: the health checks"],
        )
        .await;
    });
}

async fn upgrade(world: &World) {
    world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
    world.settle().await;
    clock::minutes(11).await;
}

/// Compares the prompt with the agent, and returns the prompt.
async fn check_rollback(world: &World, arguments: &str) -> String {
    let line = format!("rollback {arguments}");
    let prompt = world
        .run_on_terminal(&line.split(' ').collect::<Vec<_>>(), "n\n")
        .await
        .text();
    let request = async { drop(world.types(&format!("kubectl ichor {line}")).await) };
    assert_eq!(
        starts(world, request).await,
        !prompt.contains("blocked"),
        "{prompt}"
    );
    assert!(!prompt.contains("--override"), "{prompt}");
    prompt
}

#[test]
fn the_preview_of_a_rollback_agrees_with_the_agent() {
    for gate in GATES {
        on_workers(2, async |world| {
            upgrade(world).await;
            gate.close(world).await;
            check_rollback(world, "worker-1").await;
        });
    }
}

#[test]
fn the_preview_of_a_rollback_announces_downtime_and_follows_its_flags() {
    on_workers(1, async |world| {
        upgrade(world).await;
        let taints = json!([{"key": "reserved", "effect": "NoSchedule"}]);
        world.edit(NODE, "cp-1", json!({"spec": {"taints": taints}}));
        Gate::HealthCheck.close(world).await;
        let downtime = [
            "Kubernetes API will be down while cp-1 reboots",
            "no Node to run on while worker-1 reboots",
        ];
        let dry_run = world
            .run_command("kubectl ichor rollback --all --dry-run")
            .await
            .text();
        assert_mentions(
            &check_rollback(world, "--all --ignore-checks").await,
            &downtime,
        );
        assert_mentions(&dry_run, &[downtime[0], "blocked", "healthChecks[0]"]);
    });
}

#[test]
fn the_announced_start_of_a_patch_agrees_with_the_agent() {
    let restart = |value: &str| kubelet("v", value);
    let live = |value: &str| json!({"machine": {"sysctls": {"user.a": value}}});
    for (gate, patch) in GATES
        .into_iter()
        .flat_map(|gate| [restart, live].map(|patch| (gate, patch)))
    {
        on_workers(2, async |world| {
            world.create_patch("edited", "worker-1", &patch("1"));
            world.settle().await;
            gate.close(world).await;
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, patch("2").to_string()).unwrap();
            let line = format!(
                "kubectl ichor config update-patch edited -f {} --override --start",
                file.path().display()
            );
            let dry_run = world.run_command(&format!("{line} --dry-run")).await.text();
            let mut printed = String::new();
            let has_started = starts(world, async {
                printed = world.run_command(&line).await.text();
            })
            .await;
            let machine = world.object(MACHINE, "worker-1").unwrap();
            let obstacle = machine["status"]["configurationObstacle"]["message"].as_str();
            let cause = obstacle.unwrap_or(if has_started {
                "changes now"
            } else {
                "the cluster lock"
            });
            for printed in [dry_run, printed] {
                assert_eq!(printed.contains("changes now"), has_started, "{printed}");
                assert_mentions(&printed, &[cause]);
            }
        });
    }
}

#[test]
fn the_plan_does_not_count_an_expired_lock() {
    on_workers(2, async |world| {
        world.types("kubectl ichor reboot worker-2 -w").await;
        clock::minutes(1).await;
        let spec = json!({"holderIdentity": "crashed", "leaseDurationSeconds": 300, "renewTime": format!("{:.6}", ichor_clock::now())});
        world.edit(
            LEASE,
            &ichor_api::names::lease_name("demo"),
            json!({"spec": spec}),
        );
        assert_eq!(planned(world, "reboot worker-1", "lock").await.0, 4);
        clock::minutes(6).await;
        assert_eq!(planned(world, "reboot worker-1", "lock").await.0, 0);
        reboot(world, "planned", "worker-1");
        assert!(world.within(1, || world.calls("Reboot").len() == 2).await);
    });
}

#[test]
fn an_unreachable_worker_delays_its_patch_and_the_reboot_of_the_next_worker() {
    on_workers(2, async |world| {
        world.create_patch("edited", "worker-2", &kubelet("v", "1"));
        world.settle().await;
        Gate::UnavailableWorker.close(world).await;
        let delete = "kubectl ichor config delete-patch edited --override --start --dry-run";
        prints(
            world,
            delete,
            0,
            &["No machine changes yet: worker-2 is not Ready"],
        )
        .await;

        reboot_all(world, "roll", &["worker-1", "cp-1"]);
        let operation = world.operation_with("MaxUnavailable").await;
        assert_eq!(
            operation["status"]["obstacle"]["machines"],
            json!(["worker-2"])
        );
        world.follow_advice("MaxUnavailable").await;
        assert!(
            world
                .within(3, || world.calls("Reboot") == ["worker-1"])
                .await
        );
    });
}
