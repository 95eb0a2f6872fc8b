//! Applies random patches, over a third of them harmful, to many machines while another client writes
//! and the agent is killed. No machine may be lost, and each harmful setting must be named.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::target::MachineTarget;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_bed::bed::objects::NAMESPACE;
use ichor_bed::shared::SharedBed;
use ichor_bed::wait;
use ichor_machine_config::patch_text::documents;
use ichor_talos::ApplyMode;
use ichor_test_env::patches::{patch, patches};
use ichor_test_env::{TestEnv, denied, with_env};
use ichor_test_inputs::patches::End::{Denied, GoesBack};
use ichor_test_inputs::patches::{ON_CONTROL_PLANES, ON_WORKERS, Template, fill, round};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use rand::prelude::*;
use serde_json::{Value, json};
use tokio::sync::watch;

/// Long enough for a host with two CPUs.
const LIMIT: Duration = Duration::from_secs(1500);

static BED: SharedBed = SharedBed::slow(|| {
    let mut options = ichor_test_env::options();
    let args = [
        "--configuration-settle=1s",
        "--configuration-trial=10s",
        // Probing ten workers every second would saturate the host.
        "--observe=5s",
        "--observe-worker=10s",
        "--wipe-poll=2s",
        "--retry=2s",
    ];
    options
        .agent_args
        .retain(|arg| !arg.starts_with("--observe") && !arg.starts_with("--wipe-poll"));
    options.agent_args.extend(args.map(str::to_owned));
    options.workers = 10;
    options
});

/// A shared snapshot of all machines and patches. Polling per patch would overload the API server.
type Seen = (Vec<TalosMachine>, Vec<TalosConfigPatch>);

/// The state that all writers share.
struct Run<'s> {
    seen: watch::Sender<Seen>,
    env: &'s TestEnv,
    /// The number of patches per machine.
    each: usize,
    number: AtomicUsize,
    /// The number of valid changes that were applied. `went_back` counts those that were reverted
    /// because the agent was down or the host was slow.
    ran: AtomicUsize,
    went_back: AtomicUsize,
}

impl Run<'_> {
    /// Checks that no valid patch is reverted while the agent is undisturbed. Once it is killed at
    /// random, reverting is correct, and how often that happens depends on the load of the host.
    async fn apply_each_valid(&self, name: &str, machines: &[String], texts: &[Template]) {
        for change in texts
            .iter()
            .filter(|(end, ..)| ![Denied, GoesBack].contains(end))
        {
            self.change(format!("{name}-0"), machines, change).await;
            assert_eq!(self.went_back.load(Relaxed), 0, "reverted: {change:?}");
        }
    }

    /// Changes the patches of `machines` for `rounds` rounds.
    async fn write(&self, name: &str, machines: &[String], rounds: usize, random: u64) {
        let is_worker = machines.len() == 1;
        let mut random = StdRng::seed_from_u64(random);
        for _ in 0..rounds {
            let all = round(name, self.each, &mut random);
            let each = all.into_iter().enumerate();
            let each =
                each.map(|(at, change)| self.change(format!("{name}-{at}"), machines, change));
            futures::future::join_all(each).await;
            if is_worker && random.random_ratio(1, 4) {
                let machine = self.env.machine_of(&machines[0]);
                let theirs = format!(
                    "---\napiVersion: v1alpha1\nkind: KmsgLogConfig\nname: theirs-{}\n",
                    random.random::<u32>()
                );
                machine.reconfigure(machine.config() + &theirs, ApplyMode::Now);
            }
        }
        for at in 0..self.each {
            let name = format!("{name}-{at}");
            let _ = patches(self.env)
                .delete(&name, &DeleteParams::default())
                .await;
        }
    }

    /// Changes the text of the patch `name` and waits for the outcome.
    async fn change(&self, name: String, machines: &[String], (end, path, text): &Template) {
        let number = self.number.fetch_add(1, Relaxed);
        let filled = |text| fill(text, &name, number);
        let text = filled(text);
        let since = std::time::Instant::now();
        let mut wanted = patch(&name, "worker", &text);
        wanted.spec.target = MachineTarget {
            machines: Some(machines.to_vec()),
            ..MachineTarget::default()
        };
        let written = self.apply(&wanted).await;
        if *end == Denied && written.is_err() {
            let why = denied(written);
            assert!(why.contains(path), "{text}: {why}");
            return;
        }
        let generation = written.unwrap().metadata.generation;
        let (reason, message) = self.settled(&name, machines, generation).await;
        println!("{number}: {text}: {reason} after {:?}", since.elapsed());
        if *end == Denied {
            // The patch was admitted because the agent was down.
            assert!(
                reason == "Unusable" && message.contains(path),
                "{text}: {reason}: {message}"
            );
            // Other patches that set the same documents are blocked until it is deleted.
            patches(self.env)
                .delete(&name, &DeleteParams::default())
                .await
                .unwrap();
        } else if *end == GoesBack {
            assert!(
                reason == "Refused" && message.contains(&filled(path)),
                "{text}: {reason}: {message}"
            );
        } else if reason == "Refused" {
            let status = patches(self.env).get(&name).await.unwrap().status.unwrap();
            let refused = status
                .machines
                .iter()
                .find(|m| m.reason == "Refused")
                .unwrap();
            let entries = self
                .env
                .machine(&refused.name)
                .await
                .status
                .unwrap()
                .configuration;
            assert!(
                entries.iter().any(|own| own.state == EntryState::Failed),
                "{text}: {message}"
            );
            self.went_back.fetch_add(1, Relaxed);
        } else {
            self.ran.fetch_add(1, Relaxed);
        }
    }

    /// Applies the patch, retrying while the webhook is unavailable.
    async fn apply(&self, patch: &TalosConfigPatch) -> kube::Result<TalosConfigPatch> {
        let api = patches(self.env);
        let name = patch.metadata.name.as_deref().unwrap();
        let params = PatchParams::apply("test").force();
        loop {
            match api.patch(name, &params, &Patch::Apply(patch)).await {
                Err(kube::Error::Api(status))
                    if status.message.contains("failed calling webhook") =>
                {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                written => return written,
            }
        }
    }

    /// Waits until the patch has an outcome on all its machines and none has a change in progress.
    async fn settled(
        &self,
        name: &str,
        machines: &[String],
        generation: Option<i64>,
    ) -> (String, String) {
        let is_open = |machine: &TalosMachine| {
            let status = machine.status.as_ref();
            let mut given = status.iter().flat_map(|status| &status.configuration);
            machines.contains(&machine.name_any()) && given.any(ConfigurationEntry::is_open)
        };
        let end = |(all, patches): &Seen| {
            let patch = patches.iter().find(|patch| patch.name_any() == name)?;
            let status = patch.status.as_ref()?;
            let ready = status.conditions.iter().find(|c| c.type_ == "Ready")?;
            let ends = ["Applied", "RebootPending", "Refused", "Unusable"];
            let has_ended = status.observed_generation == generation
                && ends.contains(&ready.reason.as_str())
                && !all.iter().any(is_open);
            has_ended.then(|| (ready.reason.clone(), ready.message.clone()))
        };
        let mut seen = self.seen.subscribe();
        let ended = seen.wait_for(|seen| end(seen).is_some());
        match tokio::time::timeout(LIMIT, ended).await {
            Ok(seen) => end(&seen.unwrap()).unwrap(),
            Err(late) => panic!("{name}: {late}\n{}", self.env.picture().await),
        }
    }
}

/// Changes `each` patches per worker `rounds` times. Control plane patches change less often,
/// because they block the others.
fn at_random(seed: u64, each: usize, rounds: usize) -> usize {
    let mut count = 0;
    with_env(&BED, async |env| {
        let settle = json!({"spec": {"configuration": {"settle": "1s"}}});
        env.patch_cluster(settle).await;
        let workers: Vec<String> = (1..=10).map(|number| format!("worker-{number}")).collect();
        let all: Vec<&String> = workers.iter().chain(&env.voters).collect();
        // Ignore external changes, including those from an earlier run.
        let config = |name: &&String| {
            // Removing the last item also removes a collection that Talos generated empty.
            let text = env
                .machine_of(name)
                .config()
                .replace("\nconfig: {}", "")
                .replace("\n    certSANs: []", "");
            let mut all = documents(&text).unwrap();
            all.retain(|(_, document)| !document.to_string().contains("theirs-"));
            all
        };
        let before: Vec<_> = all.iter().map(config).collect();
        let run = Run {
            seen: watch::Sender::default(),
            env,
            each,
            number: AtomicUsize::new(0),
            ran: AtomicUsize::new(0),
            went_back: AtomicUsize::new(0),
        };
        let is_over = AtomicBool::new(false);
        let writers = async {
            let each = workers.iter().enumerate().map(|(index, worker)| {
                let seed = seed * 100 + index as u64;
                run.write(worker, std::slice::from_ref(worker), rounds, seed)
            });
            let all = futures::future::join_all(each);
            tokio::join!(
                all,
                run.write("cp", &env.voters, rounds.div_ceil(10), seed * 100 + 99)
            );
            is_over.store(true, Relaxed);
        };
        let killer = async {
            let mut random = StdRng::seed_from_u64(seed);
            while !is_over.load(Relaxed) {
                tokio::time::sleep(Duration::from_secs(random.random_range(20..60))).await;
                let agents = env.bed.agents().unwrap();
                agents
                    .start_new_pods(None, ichor_test_env::SOON)
                    .await
                    .unwrap();
            }
        };
        let quorum = async {
            while !is_over.load(Relaxed) {
                let is_away =
                    |name: &&String| env.machine_of(name).active_config().contains("203.0.113.");
                let away: Vec<&String> = env.voters.iter().filter(is_away).collect();
                assert!(away.len() < 2, "{away:?} are cut off at the same time");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let looks = async {
            let machines: Api<TalosMachine> = Api::namespaced(env.admin.clone(), NAMESPACE);
            let all = ListParams::default();
            while !is_over.load(Relaxed) {
                let machines = machines.list(&all).await.unwrap().items;
                let patches = patches(env).list(&all).await.unwrap().items;
                run.seen.send_replace((machines, patches));
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
        };
        let changes = async {
            run.apply_each_valid("worker-1", &workers[..1], &ON_WORKERS)
                .await;
            run.apply_each_valid("cp", &env.voters, &ON_CONTROL_PLANES)
                .await;
            tokio::join!(writers, killer);
        };
        tokio::join!(changes, quorum, looks);

        wait::until(LIMIT, "all to be as before", async || {
            for (name, before) in all.iter().zip(&before) {
                let machine = env.machine(name).await;
                let own = machine.status.unwrap_or_default().configuration;
                // The agent could not verify the revert in time, and the status reports that.
                let keeps = |document: &Value| {
                    own.iter().any(|own| {
                        own.state == EntryState::Failed
                            && own.patch.is_empty()
                            && document["kind"] == *own.map
                            && document["name"] == *own.key
                    })
                };
                let mut now = config(name);
                now.retain(|(_, document)| !keeps(document));
                if now != *before {
                    return Err(format!("{name}: {now:?}"));
                }
            }
            Ok(())
        })
        .await
        .unwrap();
        let theirs = |name: &&String| env.machine_of(name).config().matches("theirs-").count();
        let theirs: usize = all.iter().map(theirs).sum();
        env.until_unlocked().await;
        assert_eq!(env.etcd_voters().await, env.voters);
        let (ran, went_back) = (run.ran.into_inner(), run.went_back.into_inner());
        count = run.number.into_inner();
        println!(
            "{count} changes: {ran} valid changes applied, {went_back} reverted, {theirs} external changes preserved"
        );
    });
    count
}

#[test]
fn two_hundred_random_patches_lose_no_machine() {
    assert!(at_random(1, 10, 2) > 200);
}
