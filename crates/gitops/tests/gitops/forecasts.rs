//! Argo CD and Flux fixtures for the revert forecast tests.
#![allow(dead_code)] // each test binary uses its own part of these

use ichor_gitops::forecast::{
    Change, Followed, Forecast, Hold, InGit, Outcome, Owner, StaysUntil, forecast,
};
use ichor_gitops::tracking::{
    Answer, ArgoCdMark, ArgoCdOwner, FluxKind, FluxMark, FluxOwner, Subject,
};
use jiff::Timestamp;
use serde_json::{Value, json};

/// A Wednesday.
pub fn now() -> Timestamp {
    at("2026-06-17T10:00:00Z")
}

pub fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

pub fn machine() -> Subject {
    Subject {
        group: "ichor.maesh.dev".into(),
        kind: "TalosMachine".into(),
        namespace: "default".into(),
        name: "m1".into(),
        ..Subject::default()
    }
}

pub fn annotated(key: &str, value: &str) -> Subject {
    let mut subject = machine();
    subject.annotations.insert(key.into(), value.into());
    subject
}

pub fn approved(in_git: InGit) -> Change {
    Change::Fields {
        paths: vec!["/spec/approved".into()],
        in_git,
    }
}

/// Sets the value at `pointer`, creating parent maps as needed.
pub fn set(object: &mut Value, pointer: &str, value: Value) {
    let mut target = object;
    for key in pointer.trim_start_matches('/').split('/') {
        let key = key.replace("~1", "/");
        target = &mut target[key];
    }
    *target = value;
}

pub const REPOSITORY: &str = "https://git.example.com/ops/fleet.git";
pub const SELF_HEAL: &str = "/spec/syncPolicy/automated/selfHeal";

/// A synced Application with automated sync on and selfHeal off.
pub fn application(changes: &[(&str, Value)]) -> Value {
    let mut application = json!({
        "kind": "Application",
        "metadata": {"name": "infra", "namespace": "argocd"},
        "spec": {
            "project": "ops",
            "source": {"repoURL": REPOSITORY, "path": "clusters/demo", "targetRevision": "main"},
            "destination": {"server": "https://kubernetes.default.svc", "namespace": "default"},
            "syncPolicy": {"automated": {}},
        },
        "status": {
            "sync": {"status": "Synced", "revision": "c0ffee"},
            "operationState": {
                "phase": "Succeeded", "finishedAt": "2026-06-17T09:00:00Z",
                "syncResult": {"revision": "c0ffee"},
            },
        },
    });
    for (pointer, value) in changes {
        set(&mut application, pointer, value.clone());
    }
    application
}

pub fn project(windows: Value) -> Answer {
    Answer::Found(json!({"kind": "AppProject", "metadata": {"name": "ops"},
        "spec": {"syncWindows": windows}}))
}

pub fn argocd_owner(application: Answer, project: Answer) -> Owner {
    Owner::ArgoCd {
        parents: Vec::new(),
        owner: ArgoCdOwner {
            namespace: "argocd".into(),
            name: "infra".into(),
            mark: ArgoCdMark::Annotation,
        },
        application,
        project,
    }
}

pub fn argocd_with(subject: &Subject, change: &Change, changes: &[(&str, Value)]) -> Forecast {
    let owner = argocd_owner(Answer::Found(application(changes)), project(json!([])));
    forecast(subject, change, &owner, now())
}

pub fn argocd(changes: &[(&str, Value)]) -> Forecast {
    argocd_with(&machine(), &approved(InGit::Unknown), changes)
}

pub fn windowed(windows: Value) -> Forecast {
    let found = Answer::Found(application(&[(SELF_HEAL, json!(true))]));
    let owner = argocd_owner(found, project(windows));
    forecast(&machine(), &approved(InGit::Unknown), &owner, now())
}

pub fn flux_owner(kind: FluxKind, changes: &[(&str, Value)]) -> Owner {
    let mut object = json!({
        "kind": kind.as_str(),
        "metadata": {"name": "infra", "namespace": "flux-system"},
        "spec": {"interval": "10m"},
    });
    for (pointer, value) in changes {
        set(&mut object, pointer, value.clone());
    }
    Owner::Flux {
        owner: FluxOwner {
            kind,
            namespace: "flux-system".into(),
            name: "infra".into(),
            mark: FluxMark::Inventory,
        },
        object: Answer::Found(object),
    }
}

pub fn flux_with(
    kind: FluxKind,
    subject: &Subject,
    change: &Change,
    changes: &[(&str, Value)],
) -> Forecast {
    forecast(subject, change, &flux_owner(kind, changes), now())
}

pub fn kustomization(changes: &[(&str, Value)]) -> Forecast {
    flux_with(
        FluxKind::Kustomization,
        &machine(),
        &approved(InGit::Unknown),
        changes,
    )
}

pub fn says(forecast: &Forecast, words: &[&str]) {
    for word in words {
        assert!(
            forecast.instructions().contains(word),
            "{word:?} is not in: {}",
            forecast.instructions()
        );
    }
    // Each line is a sentence, or a command that follows a colon or another command.
    let text = forecast.instructions();
    let lines: Vec<_> = text.lines().chain([""]).collect();
    for pair in lines
        .windows(2)
        .filter(|pair| !pair[0].starts_with("  kubectl "))
    {
        let end = if pair[1].starts_with("  kubectl ") {
            ':'
        } else {
            '.'
        };
        assert!(
            !pair[0].contains("  ") && pair[0].ends_with(end),
            "{pair:?}"
        );
    }
}

pub const AT_ONCE: Outcome = Outcome::RevertedNow { not_before: None };

pub fn next_commit() -> Outcome {
    Outcome::AtNextCommit {
        sources: vec![Followed {
            repository: REPOSITORY.into(),
            revision: "main".into(),
        }],
        paths: None,
    }
}

pub fn held(hold: Hold) -> Outcome {
    Outcome::Held { hold }
}

pub fn stays(until: StaysUntil) -> Outcome {
    Outcome::Stays { until }
}

/// The commands that pause the sync, then those that resume it.
pub fn commands(forecast: &Forecast) -> Vec<String> {
    let text = forecast.instructions();
    let indented = text.lines().filter_map(|line| line.strip_prefix("  "));
    indented.map(str::to_owned).collect()
}
