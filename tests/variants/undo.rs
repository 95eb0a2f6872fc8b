//! Undoes each kind of change to a patch in Git, at each phase and in each way.
//! The expected state comes from the simulated machines and the repository, never from Ichor's records.
//!
//! Needs Git: each undo is a commit that a sync applies.

use ichor_api::TalosHistory;
use ichor_bed::bed::objects::CLUSTER;
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::gitops::{BRANCH, GitOps, Manager};
use ichor_bed::shared::SharedBed;
use ichor_test_env::TestEnv;
use ichor_test_env::patches::patch;
use ichor_test_env::reboot::operations;
use kube::Api;
use kube::api::ListParams;
use serde_json::json;

static FLUX: SharedBed = SharedBed::slow(|| options(Manager::Flux));
static ARGO_CD: SharedBed = SharedBed::slow(|| options(Manager::ArgoCd));
static WITHOUT_GIT: SharedBed = SharedBed::new(|| options(Manager::None));

const WORKERS: [&str; 2] = ["m1", "worker-1"];

fn options(gitops: Manager) -> BedOptions {
    BedOptions {
        gitops,
        control_planes: 1,
        workers: 1,
        ..ichor_test_env::options()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    Waiting,
    FirstMachine,
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    PullRequest,
    Override,
    AfterRevert,
}

/// The value before and after a creation, an edit and a deletion.
const CHANGES: [[Option<&str>; 2]; 3] = [
    [None, Some("bad")],
    [Some("good"), Some("bad")],
    [Some("good"), None],
];

struct Case<'e> {
    env: &'e TestEnv,
    name: String,
}

impl Case<'_> {
    fn git(&self) -> &GitOps {
        self.env.bed.gitops().unwrap()
    }

    fn path(&self) -> String {
        format!("clusters/demo/{}.yaml", self.name)
    }

    fn file(&self) -> Option<String> {
        let host = self.git().host();
        host.repository(|repository| repository.file(BRANCH, &self.path()))
    }

    async fn commit(&self, subject: &str, value: Option<&str>) {
        let name = &self.name;
        let text = value.map(|value| {
            let settings = format!("machine:\n  sysctls:\n    user.{name}: {name}-{value}\n");
            let mut manifest = json!(patch(name, "worker", &settings));
            manifest["metadata"]["namespace"] = json!("default");
            let manifest = serde_saphyr::to_string(&manifest).unwrap();
            format!("# This comment must survive.\n{manifest}")
        });
        self.git().host().repository(|repository| {
            let content = text.as_deref().map(str::as_bytes);
            repository.commit_as(subject, BRANCH, &[(&self.path(), content)]);
        });
        self.git().sync().await.unwrap();
    }

    /// Waits until at least `count` workers run with `value`.
    async fn until(&self, count: usize, value: Option<&str>) {
        let runs = |worker: &&&str| {
            let active = self.env.machine_of(worker).active_config();
            match value {
                Some(value) => active.contains(&format!("{}-{value}", self.name)),
                None => !active.contains(&self.name),
            }
        };
        let check = async || {
            let found = WORKERS.iter().filter(runs).count();
            (found >= count).then_some(()).ok_or(format!("{found} do"))
        };
        let subject = format!("{count} workers to run {} with {value:?}", self.name);
        self.env.wait(&subject, check).await;
    }

    /// The history is sampled, so it misses a patch that is deleted right after its creation.
    async fn until_recorded(&self) {
        let histories = Api::<TalosHistory>::default_namespaced(self.env.admin.clone());
        let check = async || {
            let history = histories.get(CLUSTER).await.map_err(|e| e.to_string())?;
            let changes = history.status.unwrap_or_default().changes;
            let is_listed = changes.iter().any(|change| change.name == self.name);
            is_listed.then_some(()).ok_or(format!("{changes:?}"))
        };
        self.env.wait("the patch to be in the history", check).await;
    }

    async fn set_settle(&self, settle: &str) {
        let spec = json!({"spec": {"configuration": {"settle": settle}}});
        self.env.patch_cluster(spec).await;
    }

    async fn undo(&self, flags: &[&str]) -> String {
        let change = format!("tcp/{}", self.name);
        let arguments = [&["ichor", "undo", &change, "--yes"], flags].concat();
        let ran = self.env.kubectl(&arguments).await;
        println!("$ {}\n{}{}", arguments.join(" "), ran.stdout, ran.stderr);
        assert_eq!(ran.code, 0);
        ran.stdout
    }

    fn open_pulls(&self) -> Vec<u64> {
        let host = self.git().host();
        host.repository(|all| all.open_pulls().iter().map(|pull| pull.number).collect())
    }

    async fn check(&self, [before, after]: [Option<&str>; 2], phase: Phase, way: Way) {
        println!("{}: {before:?} to {after:?}, {phase:?}, {way:?}", self.name);
        if before.is_some() {
            self.commit("Add a setting", before).await;
            self.until(2, before).await;
        }
        let text = self.file();
        if phase == Phase::Waiting {
            self.set_settle("1h").await;
        }
        self.commit("Change a setting", after).await;
        match phase {
            Phase::Waiting => self.until_recorded().await,
            Phase::FirstMachine => self.until(1, after).await,
            Phase::Done => self.until(2, after).await,
        }
        self.set_settle("1h").await;

        if way == Way::AfterRevert {
            self.commit("Revert \"Change a setting\"", before).await;
        } else {
            let flags = Vec::from_iter((way == Way::Override).then_some("--override"));
            let preview = self.undo(&flags).await;
            let setting = format!("user.{}", self.name);
            assert!(phase == Phase::Waiting || preview.contains(&setting));
            if let (Some(before), Some(after)) = (before, after) {
                for (sign, value) in [('-', after), ('+', before)] {
                    let line = format!("{sign}    {setting}: {}-{value}", self.name);
                    assert!(preview.contains(&line), "{line}");
                }
            }
            let repeated = self.undo(&flags).await;
            let is_restored = repeated.contains("already has its earlier state");
            assert_eq!(is_restored, way == Way::Override);
            if is_restored {
                // An override does not skip the settle time of the earlier cases' patches.
                self.set_settle("1s").await;
                self.until(2, before).await;
                let finished = self.undo(&flags).await;
                assert!(
                    !finished.contains("The first machine changes"),
                    "{finished}"
                );
            }
            let [number] = self.open_pulls()[..] else {
                panic!("expected one pull request: {:?}", self.git().pulls());
            };
            self.git().merge(number).await.unwrap();
        }
        assert!(self.undo(&[]).await.contains("Nothing is left to undo"));
        self.set_settle("1s").await;
        self.until(2, before).await;
        assert_eq!((self.file(), self.open_pulls()), (text, Vec::new()));
    }
}

/// The cases share one cluster, so each has the earlier ones as its past.
async fn every_case(bed: &'static Bed) {
    let env = &TestEnv::attach(bed).await;
    let spec = json!({"spec": {"configuration": {"settle": "1s"}}});
    env.patch_cluster(spec).await;
    bed.gitops().unwrap().add_patch().await.unwrap();
    let mut numbers = 10..;
    for change in CHANGES {
        for phase in [Phase::Done, Phase::FirstMachine, Phase::Waiting] {
            for way in [Way::PullRequest, Way::Override, Way::AfterRevert] {
                let name = format!("tune{}", numbers.next().unwrap());
                Box::pin(Case { env, name }.check(change, phase, way)).await;
            }
        }
    }
    for worker in WORKERS {
        let active = env.machine_of(worker).active_config();
        let counts = ["-good", "-bad"].map(|value| active.matches(value).count());
        assert_eq!(counts, [18, 0]);
    }
    assert!(env.calls_of("Reboot").is_empty());
}

#[test]
fn a_patch_returns_under_flux() {
    FLUX.run(every_case);
}

#[test]
fn a_patch_returns_under_argo_cd() {
    ARGO_CD.run(every_case);
}

/// This editor cannot read Argo CD's objects, so the plugin learns of the denial from a dry run.
#[test]
fn an_editor_without_the_gitops_reader_role_cancels_nothing() {
    WITHOUT_GIT.run(async |bed| {
        let env = &TestEnv::attach(bed).await;
        let hour = (jiff::Timestamp::now().as_second() / 3600 + 12) % 24;
        let windows = [json!({"schedule": format!("0 {hour} * * *"), "duration": "1h"})];
        env.patch_cluster(json!({"spec": {
            "talos": {"version": "v1.14.2"},
            "upgrades": {"backup": "Skip"},
            "rollout": {"allowDowntime": true, "windows": windows},
        }}))
        .await;
        let upgrade = async || {
            let all = operations(env).list(&ListParams::default()).await.unwrap();
            let found = all
                .into_iter()
                .find(|o| o.spec.upgrade.is_some() && o.status.is_some());
            found
                .map(|o| o.metadata)
                .ok_or("no upgrade exists".to_owned())
        };
        let name = env.wait("the upgrade", upgrade).await.name.unwrap();
        let ran = env
            .kubectl(&["ichor", "undo", &name, "--yes", "--context", "editor"])
            .await;
        assert!(
            ran.stderr.contains("cannot patch talosclusters"),
            "{}",
            ran.stderr
        );
        assert_eq!(ran.code, 3);
        let kept = operations(env).get(&name).await.unwrap();
        assert_eq!(kept.metadata.deletion_timestamp, None);
    });
}
