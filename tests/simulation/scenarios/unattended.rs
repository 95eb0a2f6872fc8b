//! Long runs in which nobody watches the cluster.
//!
//! The shard `unattended` runs a year on an untidy cluster with the Flux example's settings, monthly upgrades and faults,
//! two bad releases and two bad patches. It also runs 16 seeded random runs.

use std::time::Duration;

use ichor_fake_talos::Node;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;

use super::steps::prints;
use super::{scenario, scenario_with};
use crate::api::resources::KUSTOMIZATION;
use crate::api::{items, shipped};
use crate::cases::disturbances::Disturbance::{
    ApiOutage, LeaderCrash, LeaderEviction, LeaderPowerCut, LostResponse, PeerDeath, PeerPowerCut,
    PowerCut,
};
use crate::cases::procedures::Request;
use crate::clock;
use crate::seed;
use crate::world::{Topology, World};

const WEEK: Duration = Duration::from_hours(7 * 24);
/// Sunday at 01:00 UTC is within the example's window in summer and in winter. The simulation begins on a Monday.
const OPEN_AFTER: Duration = Duration::from_hours(6 * 24 + 1);

/// Copies the settings of the Flux example, and creates the objects of its health checks.
fn follow_flux_example(world: &World) {
    let [cluster, role, kustomization] = [
        "talos/demo/cluster",
        "talos/demo/rbac",
        "clusters/demo/ichor",
    ]
    .map(|file| shipped(&format!("examples/flux/{file}.yaml")).remove(0));
    for rule in items(&role["rules"]) {
        world.api.allow_health_checks(rule.clone());
    }
    world
        .api
        .create(KUSTOMIZATION, "flux-system", kustomization);
    let spec = &cluster["spec"];
    world.edit_cluster(json!({
        "rollout": spec["rollout"],
        "configuration": {"reboots": spec["configuration"]["reboots"], "settle": null},
        "backup": {"schedule": spec["backup"]["schedule"]},
    }));
}

/// Lets a harmful change reach its first machine, and closes the window before anyone notices.
async fn damage_one_machine(world: &World) {
    clock::skip_to_next(WEEK, OPEN_AFTER);
    world
        .until(45, "the alert fires", || world.is_alert_firing())
        .await;
    assert_eq!(
        world
            .sim
            .nodes()
            .iter()
            .filter(|m| world.is_harmed(m))
            .count(),
        1
    );
    clock::skip_to_next(WEEK, Duration::ZERO);
    clock::minutes(2).await;
}

/// Waits until a change that breaks only applications has stopped.
async fn break_applications(world: &World, has_change: fn(&Node) -> bool) {
    clock::skip_to_next(WEEK, OPEN_AFTER);
    world
        .until(90, "the alert fires", || world.is_alert_firing())
        .await;
    prints(
        world,
        "kubectl ichor why",
        4,
        &["NotRecovered", "default/photos", "default/wiki"],
    )
    .await;
    let changed = world.sim.nodes().iter().filter(|m| has_change(m));
    let names: Vec<_> = changed.map(|m| m.name.as_str()).collect();
    assert!(names.len() < 3, "{names:?}");
}

#[test]
#[ignore = "make proof: a year over TLS and HTTP/2"]
fn an_untidy_year_needs_a_person_only_for_bad_changes_and_a_dead_machine() {
    scenario_with(
        Topology::AllPurpose,
        |options, _| options.workers = 1,
        async |world| {
            world.route(|_, _| None);
            follow_flux_example(world);
            world.make_untidy().await;
            for name in ["photos", "wiki"] {
                world.deploy(
                    name,
                    3,
                    json!({"crashes-on": "v1.14.9", "crashes-with": "kube-api-qps"}),
                    json!({}),
                );
            }
            let (began, mut commands) = (clock::now(), Vec::new());
            for month in 1..=12_usize {
                if month == 5 {
                    world.faults().network_fails_on = Some("v1.14.5".to_owned());
                    world.edit_cluster(json!({"talos": {"version": "v1.14.5"}}));
                    damage_one_machine(world).await;
                } else if month == 8 {
                    world.faults().network_fails_with = Some("BOOT_bad");
                    Request::BootPatch.make(world, "bad").await;
                    damage_one_machine(world).await;
                } else if month == 9 {
                    world.edit_cluster(json!({"talos": {"version": "v1.14.9"}}));
                    break_applications(world, |m| m.system().version == "v1.14.9").await;
                } else if month == 10 {
                    let patch =
                        json!({"machine": {"kubelet": {"extraArgs": {"kube-api-qps": "1"}}}});
                    world.create_patch("volumes", "controlplane", &patch);
                    break_applications(world, |m| m.active_config().contains("kube-api-qps")).await;
                }
                commands.extend(
                    world
                        .converge()
                        .await
                        .into_iter()
                        .map(|step| (month, step.command)),
                );

                if [9, 10].contains(&month) {
                    clock::skip_to_next(WEEK, Duration::ZERO);
                }
                world
                    .until(10, "the alert has ended", || !world.is_alert_firing())
                    .await;
                assert_eq!(
                    world.take_alert(),
                    [5, 8, 9, 10].contains(&month),
                    "month {month}"
                );
                match month {
                    6 | 12 => world.restore_power("worker-1").await,
                    7 => {
                        world.set_foreign_kubelet("v1.36.1");
                        world.park("worker-1").await;
                    }
                    _ => {}
                }
                let reboots = world.calls("Reboot").len();
                world.edit_cluster(match month % 2 {
                1 => json!({"talos": {"version": format!("v1.14.{}", month + 1)}}),
                _ => json!({"kubernetes": {"version": format!("v1.{}.{}", 36 + month / 8, month + 3)}}),
            });
                let patches = [
                    Request::LivePatch,
                    Request::KubeletPatch,
                    Request::BootPatch,
                    Request::ApiServerPatch,
                ];
                if month % 3 == 0 {
                    patches[month / 3 - 1]
                        .make(world, &format!("month{month}"))
                        .await;
                }
                clock::minutes(8).await;
                assert_eq!(
                    world.calls("Reboot").len(),
                    reboots,
                    "a reboot outside the window"
                );
                assert_eq!(world.run_command("kubectl ichor why").await.code, 0);
                clock::skip_to_next(WEEK, OPEN_AFTER);
                clock::seconds(70 + 9 * month as u64).await;
                let faults = [
                    LeaderCrash,
                    PowerCut,
                    ApiOutage,
                    LeaderPowerCut,
                    PeerPowerCut,
                ];
                let fault = if month == 11 {
                    PeerDeath
                } else {
                    faults[month % faults.len()]
                };
                world
                    .until(5, "an agent leads", || world.leader().is_some())
                    .await;
                fault.cause(world, "cp-1").await;
                commands.extend(
                    world
                        .converge()
                        .await
                        .into_iter()
                        .map(|step| (month, step.command)),
                );
                // The last machine is judged five minutes after its return, and an alert takes another 15.
                clock::minutes(22).await;
                assert_eq!(world.take_alert(), month == 11, "month {month}");
                // Four or five weeks pass, until the Monday before the next bump.
                for _ in 0..4 + month % 2 {
                    clock::skip_to_next(WEEK, Duration::ZERO);
                }
                clock::minutes(1).await;
            }
            assert!(clock::now().duration_since(began).as_hours() >= 365 * 24);
            // The name of an operation ends with a hash.
            let revert = "kubectl ichor undo talos-";
            for (_, command) in commands.iter_mut().filter(|own| own.1.starts_with(revert)) {
                command.truncate(revert.len());
            }
            let expected = [
                (5, revert.to_owned()),
                (8, "kubectl ichor undo tcp/bad".to_owned()),
                (9, revert.to_owned()),
                (10, "kubectl ichor undo tcp/volumes".to_owned()),
                (11, "kubectl ichor replace cp-2 --with cp-4".to_owned()),
                (
                    11,
                    "kubectl annotate tm cp-2 ichor.maesh.dev/skip-reset=true".to_owned(),
                ),
            ];
            assert_eq!(commands, expected);
        },
    );
}

/// Makes the requests in a random order, with a transient fault after each.
fn run_randomly(seed: u64) {
    let topology = [Topology::AllPurpose, Topology::Dedicated][usize::from(seed.is_multiple_of(2))];
    scenario(topology, async |world| {
        let mut random = StdRng::seed_from_u64(seed);
        let mut requests = Request::ALL.to_vec();
        let replaces = [Request::ReplaceControlPlane, Request::ReplaceWorker];
        requests.retain(|request| {
            request.fits(topology) && request.can_be_second() && !replaces.contains(request)
        });
        requests.shuffle(&mut random);
        let faults = [
            LeaderCrash,
            LeaderEviction,
            LeaderPowerCut,
            ApiOutage,
            LostResponse,
            PowerCut,
        ];
        for (index, request) in requests.into_iter().enumerate() {
            request.make(world, &format!("request{index}")).await;
            clock::seconds(random.random_range(0..120)).await;
            world
                .until(30, "an agent leads", || {
                    world.serves_api() && world.leader().is_some()
                })
                .await;
            let machine = if topology.has_workers() {
                "worker-2"
            } else {
                "cp-2"
            };
            faults
                .choose(&mut random)
                .unwrap()
                .cause(world, machine)
                .await;
        }
        world.settle().await;
    });
}

#[test]
fn random_runs_keep_the_invariants() {
    let all = if super::is_long() { 0..16 } else { 1..2 };
    seed::for_each(all, run_randomly);
}
