//! Compares each simulator response with that of real Talos in the same state.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use ichor_bed::real_talos;
use ichor_bed::wait::until;
use ichor_talos::{CallError, Partitions, ResetRequest, TalosClient, maintenance};
use regex::Regex;

use super::sides::Side;
use ichor_test_env::talos_api::{Gate, SOON};

/// Responses, keyed by call.
type Answers = BTreeMap<&'static str, String>;

/// The calls for which Talos returns data on bare metal but not in a container.
const NOT_IN_A_CONTAINER: [&str; 2] = ["hardware_uuid", "platform"];

/// Formats a response with cluster-specific numbers, IDs and addresses masked.
fn told<T: Debug>(answer: &Result<T, CallError>) -> String {
    static OWN: LazyLock<[(Regex, &str); 4]> = LazyLock::new(|| {
        [
            (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
            (r#""[0-9A-Za-z]{43,44}""#, "NODE-ID"),
            (r"\b[0-9a-f]{14,16}\b", "ID"),
            (r"\b\d+\b", "N"),
        ]
        .map(|(pattern, own)| (Regex::new(pattern).unwrap(), own))
    });
    OWN.iter().fold(format!("{answer:?}"), |text, (own, name)| {
        own.replace_all(&text, *name).into_owned()
    })
}

/// The responses to all read-only calls.
async fn reads(client: &TalosClient) -> Answers {
    let sorted = async |local| {
        let mut members = client.etcd_members(local).await?;
        members.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(members)
    };
    let services = async {
        let mut services = client.services().await?;
        // A container has no devices and no kernel log of its own.
        services.retain(|s| !["udevd", "syslogd", "auditd"].contains(&s.id.as_str()));
        services.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(services)
    };
    let volumes = async {
        let volumes = client.volume_statuses().await?;
        // A container has no partitions, and the simulator has only the directories that a reset
        // can name.
        let mut named: Vec<_> = volumes
            .into_iter()
            .filter(|v| ["ETCD", "CRI", "KUBELET", "LOG"].contains(&v.id.as_str()))
            .collect();
        named.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(named)
    };
    let database = async {
        let mut chunks = client.etcd_snapshot().await?;
        let mut size = 0;
        while let Some(chunk) = chunks.next().await {
            size += chunk?.len();
        }
        // A snapshot is a whole number of sectors plus a hash.
        Ok(format!("{} bytes over", size % 512))
    };
    let machine_status = async {
        let mut status = client.machine_status().await?;
        // The real nodes are not part of a Kubernetes cluster in this test.
        status.unmet.retain(|(name, _)| name != "nodeReady");
        status.ready = status.unmet.is_empty();
        Ok(status)
    };
    let version = async { client.version().await.map(|version| version.tag) };
    macro_rules! all {
        ($($call:literal: $answer:expr),* $(,)?) => {{
            let answers = futures::future::join_all([
                $(futures::FutureExt::boxed(async { ($call, told(&$answer.await)) })),*
            ]);
            answers.await.into_iter().collect()
        }};
    }
    all! {
        "version": version,
        "identity": client.identity(),
        "boot_id": client.boot_id(),
        "hardware_uuid": client.hardware_uuid(),
        "machine_status": machine_status,
        "machine_type": client.machine_type(),
        "node_name": client.node_name(),
        "hostname": client.hostname(),
        "etcd_member_id_local": client.etcd_member_id_local(),
        "etcd_members": sorted(false),
        "etcd_members, local": sorted(true),
        "etcd_status": client.etcd_status(),
        "etcd_alarms": client.etcd_alarms(),
        "services": services,
        "volume_statuses": volumes,
        "platform": client.platform(),
        "name_servers": async { client.name_servers().await.map(drop) },
        "events": async { client.events().await.map(drop) },
        "etcd_snapshot": database,
        "snapshot": async { client.snapshot().await.map(drop) },
    }
}

#[derive(Default)]
struct Tally {
    held: usize,
    differ: Vec<String>,
}

impl Tally {
    fn hold(&mut self, state: &str, [real, simulated]: [Answers; 2]) {
        for (call, real) in real {
            if NOT_IN_A_CONTAINER.contains(&call) {
                continue;
            }
            self.held += 1;
            let simulated = simulated.get(call).map_or("nothing", String::as_str);
            if real != simulated {
                self.differ.push(format!(
                    "{state}: {call}\n  real:      {real}\n  simulated: {simulated}"
                ));
            }
        }
    }

    /// Polls both sides until they agree, because a state change takes time to propagate.
    async fn reads(&mut self, state: &str, sides: &[Side; 2], node: usize) {
        let begun = Instant::now();
        loop {
            let clients = [sides[0].client(node), sides[1].client(node)];
            let answers = tokio::join!(reads(&clients[0]), reads(&clients[1]));
            let mut now = Self::default();
            now.hold(state, answers.into());
            if now.differ.is_empty() || begun.elapsed() > Duration::from_secs(40) {
                println!("{state}: {} calls, {} differ", now.held, now.differ.len());
                for difference in &now.differ {
                    println!("{difference}");
                }
                self.held += now.held;
                self.differ.append(&mut now.differ);
                return;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Makes one call on both sides concurrently.
    async fn once<T: Debug>(
        &mut self,
        state: &str,
        call: &'static str,
        sides: &[Side; 2],
        ask: impl AsyncFn(&Side) -> Result<T, CallError>,
    ) {
        let (real, simulated) = tokio::join!(ask(&sides[0]), ask(&sides[1]));
        let answers = [real, simulated].map(|answer| Answers::from([(call, told(&answer))]));
        self.hold(state, answers);
    }
}

#[test]
fn simulator_responses_match_real_nodes() {
    real_talos::isolated_test(hold_them).unwrap();
}

async fn hold_them() {
    let sides = Side::both().await;
    let mut tally = Tally::default();
    let healthy = "healthy";
    tally.reads(healthy, &sides, 3).await;
    tally
        .once(healthy, "etcd_argument", &sides, async |side| {
            side.client(1).etcd_argument("quota-backend-bytes").await
        })
        .await;
    tally
        .once(healthy, "remove_member of nobody", &sides, async |side| {
            let mut gate = Gate::open().await;
            let nobody = "feedbeefcafe".parse().unwrap();
            side.client(1)
                .remove_member(gate.permit().await, nobody, SOON)
                .await
        })
        .await;
    tally
        .once(healthy, "reset of no partition", &sides, async |side| {
            let mut gate = Gate::open().await;
            let reset = ResetRequest {
                partitions: Partitions::new(["NONE"]).unwrap(),
                reboot: true,
            };
            side.client(3)
                .reset(gate.permit().await, &reset, SOON)
                .await
        })
        .await;
    tally
        .once(healthy, "bootstrap again", &sides, async |side| {
            let mut gate = Gate::open().await;
            side.client(3).bootstrap(gate.permit().await, SOON).await
        })
        .await;
    tally
        .once(healthy, "maintenance::probe", &sides, async |side| {
            let answer = maintenance::probe(&side.address(3)).await;
            Ok(answer.map(|found| found.stage).map_err(|e| e.to_string()))
        })
        .await;
    for leads in [true, false] {
        let call = if leads {
            "forfeit of the leader"
        } else {
            "forfeit of another"
        };
        tally
            .once(healthy, call, &sides, async |side| {
                let leader = side.client(1).etcd_status().await?.leader;
                let mut asked = None;
                for node in 1..=3 {
                    let client = side.client(node);
                    if (client.etcd_member_id_local().await? == leader) == leads {
                        asked = Some(client);
                    }
                }
                let gate = Gate::open().await;
                let to = asked.unwrap().forfeit_leadership(&gate.lock, SOON).await?;
                Ok(to.is_some())
            })
            .await;
    }

    let waits = "in maintenance";
    tally
        .once(waits, "maintenance::probe", &sides, async |side| {
            let answer = maintenance::probe(&side.address(4)).await;
            Ok(answer
                .map(|found| (found.stage, found.talos_version))
                .map_err(|e| e.to_string()))
        })
        .await;
    tally.reads(waits, &sides, 4).await;

    let left = "after its leave";
    let leave = async |side: &Side, node| {
        let mut gate = Gate::open().await;
        side.client(node)
            .leave_etcd(gate.permit().await, Duration::from_mins(9))
            .await
    };
    tokio::join!(sides[0].join(4, 4), sides[1].join(4, 4));
    tally
        .once(healthy, "leave_etcd", &sides, async |side| {
            leave(side, 4).await
        })
        .await;
    tally.reads(left, &sides, 4).await;
    // Talos looks up its member ID for three minutes and sends nothing during that time.
    let again = async {
        let begun = Instant::now();
        let real = leave(&sides[0], 4).await;
        let quiet = begun.elapsed();
        (real, quiet, leave(&sides[1], 4).await)
    };
    let others = async {
        let stopped = "its etcd stopped";
        for side in &sides {
            side.stop_etcd(3, true);
        }
        tally.reads(stopped, &sides, 3).await;
        for side in &sides {
            side.stop_etcd(3, false);
        }
        tally.reads("its etcd started again", &sides, 3).await;

        for side in &sides {
            side.freeze_etcd(3, true);
        }
        tally.reads("its etcd frozen", &sides, 3).await;
        for side in &sides {
            side.freeze_etcd(3, false);
        }

        let alone = "without a leader";
        let freeze_others = |freeze| {
            for side in &sides {
                side.freeze_etcd(1, freeze);
                side.freeze_etcd(2, freeze);
            }
        };
        freeze_others(true);
        tally.reads(alone, &sides, 3).await;
        tally
            .once(alone, "leave_etcd", &sides, async |side| {
                leave(side, 3).await
            })
            .await;
        freeze_others(false);
        tally.reads("with a leader again", &sides, 3).await;

        let removed = "its member removed";
        tally
            .once(healthy, "remove_member", &sides, async |side| {
                let id = until(SOON, "its member's ID", async || {
                    let id = side.client(3).etcd_member_id_local().await;
                    id.ok().flatten().ok_or_else(|| "none".to_owned())
                });
                let id = id.await.unwrap();
                let mut gate = Gate::open().await;
                side.client(1)
                    .remove_member(gate.permit().await, id, SOON)
                    .await
            })
            .await;
        tally.reads(removed, &sides, 3).await;
    };
    let ((real, quiet, simulated), ()) = tokio::join!(again, others);
    println!("the leave that had to wait was answered after {quiet:?}");
    assert!(quiet > Duration::from_mins(1), "{real:?} after {quiet:?}");
    let answers = [real, simulated].map(|answer| Answers::from([("leave_etcd", told(&answer))]));
    tally.hold(left, answers);

    tokio::join!(sides[0].restart(4, 3), sides[1].restart(4, 3));
    tally.reads("joined again after its leave", &sides, 4).await;

    let Tally { held, differ } = tally;
    println!(
        "proof: {held} calls held against real Talos nodes, {} differ",
        differ.len()
    );
    assert!(differ.is_empty(), "{}", differ.join("\n"));
}
