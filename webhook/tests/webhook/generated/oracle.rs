//! The expected response and Events for a generated request.
#![allow(clippy::match_same_arms)] // one arm per sentence of the specification

use super::case::{ArgoCd, Case, Change, Holds, Id, Instance, Kind, Op, Owner, There};

#[derive(Debug)]
pub enum Answer {
    Allow,
    /// Managed by one of these.
    Tracked(Vec<String>),
    /// The denial names one of these failed lookups.
    CannotTell(Vec<String>),
}

impl Answer {
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Tracked(_) => "tracked",
            Self::CannotTell(_) => "cannot tell",
        }
    }
}

#[derive(Debug)]
pub struct Expected {
    pub answer: Answer,
    /// The expected audit annotation `rule`, if it is deterministic.
    pub rule: Option<&'static str>,
    pub reads_nothing: bool,
    pub events: Vec<Event>,
}

#[derive(Debug)]
pub struct Event {
    pub reason: &'static str,
    pub action: &'static str,
    /// The user or the owner that the note names.
    pub names: &'static str,
    /// The note names one of these failed lookups, if there are any.
    pub failed: Vec<String>,
}

fn plain(answer: Answer) -> Expected {
    Expected {
        answer,
        rule: None,
        reads_nothing: false,
        events: Vec::new(),
    }
}

fn unread(rule: Option<&'static str>) -> Expected {
    Expected {
        rule,
        reads_nothing: true,
        ..plain(Answer::Allow)
    }
}

/// The object's GitOps owners, the failed lookups, and the owner whose inventory omits it.
struct Managed {
    by: Vec<String>,
    failed: Vec<String>,
    dropped: Option<&'static str>,
}

pub fn expect(case: &Case) -> Expected {
    if case.status {
        return unread(Some("subresource"));
    }
    if case.op == Op::Connect {
        return unread(None);
    }
    let waived = waives(case);
    if case.person.exempt {
        return Expected {
            rule: waived.or(Some("exempt-user")),
            events: waived
                .filter(|_| !case.dry_run)
                .map(|_| event(case))
                .into_iter()
                .collect(),
            ..plain(Answer::Allow)
        };
    }
    let holder = case.person.holds != Holds::Not;
    if case.op == Op::Create && case.change == Change::TakeMarksOff {
        return plain(Answer::Allow);
    }
    if case.op == Op::Create && !holder {
        let managed = managed(case);
        return plain(if !managed.by.is_empty() {
            Answer::Tracked(managed.by)
        } else if let (Some(owner), true) = (managed.dropped, managed.failed.is_empty()) {
            Answer::Tracked(vec![owner.to_owned()])
        } else if !managed.failed.is_empty() {
            Answer::CannotTell(managed.failed)
        } else {
            Answer::Allow
        });
    }
    let update = case.op == Op::Update;
    if update && case.deleted && case.change == Change::Consent {
        return Expected {
            rule: Some("consent"),
            ..plain(Answer::Allow)
        };
    }
    // For creates and updates, the API server has already checked for the verb `override`.
    if case.op == Op::Delete && case.review.is_some() {
        return plain(Answer::CannotTell(vec!["SubjectAccessReview".to_owned()]));
    }
    let managed = managed(case);
    let known = !managed.by.is_empty();
    let doubt = !known && !managed.failed.is_empty();
    let dropped = managed
        .dropped
        .filter(|_| !known && !doubt && !case.dry_run && case.op != Op::Create);
    let mut events: Vec<Event> = dropped
        .map(|owner| Event {
            reason: "NotInGit",
            action: "Write",
            names: owner,
            failed: Vec::new(),
        })
        .into_iter()
        .collect();
    if !holder {
        let answer = if known {
            Answer::Tracked(managed.by)
        } else if doubt {
            Answer::CannotTell(managed.failed)
        } else {
            Answer::Allow
        };
        return Expected {
            events,
            ..plain(answer)
        };
    }
    if case.op != Op::Create && !changes(case) {
        return plain(Answer::Allow);
    }
    let mut event = event(case);
    if doubt && waived.is_none() {
        event.failed = managed.failed;
    }
    if !case.dry_run && (known || doubt || waived.is_some()) {
        events.push(event);
    }
    Expected {
        rule: match (waived, known, doubt) {
            (Some(rule), ..) => Some(rule),
            (None, true, _) => Some("override of tracked"),
            (None, false, true) => Some("override, perhaps of tracked"),
            (None, false, false) => None,
        },
        events,
        ..plain(Answer::Allow)
    }
}

/// The override that a write needs regardless of GitOps ownership, because it removes an Ichor
/// finalizer or waives a rule.
fn waives(case: &Case) -> Option<&'static str> {
    let strips = matches!(case.change, Change::Strip | Change::StripAndUnapprove);
    if case.op == Op::Update && case.ours && strips {
        return Some("override of finalizer-removal");
    }
    let sets = case.op != Op::Delete && case.change == Change::Waiver && case.kind == Kind::Machine;
    sets.then_some("override of needs-override")
}

/// Whether the write changes anything at all.
fn changes(case: &Case) -> bool {
    if case.op == Op::Delete {
        return !case.deleted;
    }
    match case.change {
        Change::Nothing | Change::Bookkeeping => false,
        // These change nothing if the machine is already approved or has no Ichor finalizer.
        Change::Approve => !case.approved,
        Change::Strip => case.ours,
        _ => true,
    }
}

fn event(case: &Case) -> Event {
    let verb = match (case.op, case.change) {
        (Op::Delete, _) => "delete",
        (Op::Create, _) => "create",
        (_, Change::Approve) if !case.approved => "approve",
        (_, Change::Reject) => "reject",
        _ => "update",
    };
    Event {
        reason: "Override",
        action: verb,
        names: case.person.name,
        failed: Vec::new(),
    }
}

fn managed(case: &Case) -> Managed {
    let mut all = argocd(case);
    for more in [
        flux(
            case.flux,
            case.kustomization,
            "Kustomization",
            "flux-system/fleet",
        ),
        flux(case.helm, case.release, "HelmRelease", "apps/talos"),
    ] {
        all.by.extend(more.by);
        all.failed.extend(more.failed);
        all.dropped = all.dropped.or(more.dropped);
    }
    all
}

const NOBODY: Managed = Managed {
    by: Vec::new(),
    failed: Vec::new(),
    dropped: None,
};

fn by(manager: &str) -> Managed {
    Managed {
        by: vec![manager.to_owned()],
        ..NOBODY
    }
}

fn failed(lookup: &str) -> Managed {
    Managed {
        failed: vec![lookup.to_owned()],
        ..NOBODY
    }
}

fn argocd(case: &Case) -> Managed {
    // The annotation counts if it names this object, whichever Argo CD installation wrote it.
    let own = !case.installation || case.installed == Some(true);
    let names_it = match case.id {
        Id::This => Some("Argo CD (Application argocd/infra)"),
        Id::ThisElsewhere => Some("Argo CD (Application teams/infra)"),
        _ => None,
    };
    let annotated = match case.id {
        Id::This if !own => {
            Some("Argo CD (Application argocd/infra of another Argo CD installation)")
        }
        Id::ThisElsewhere if !own => {
            Some("Argo CD (Application teams/infra of another Argo CD installation)")
        }
        _ => names_it,
    };
    let label = if case.custom_key {
        case.custom
    } else {
        case.instance
    };
    let labelled = match label {
        Instance::None | Instance::NoName => None,
        Instance::Plain => Some("Argo CD (Application argocd/infra)"),
        Instance::Elsewhere => Some("Argo CD (Application teams/infra)"),
    };
    let config = "ConfigMap argocd/argocd-cm";
    match case.argocd {
        // Argo CD runs in another cluster.
        ArgoCd::Absent => names_it.map_or(NOBODY, by),
        ArgoCd::Failing(_) | ArgoCd::NoMap => failed(config),
        ArgoCd::Label => labelled.map_or(NOBODY, by),
        ArgoCd::Annotation | ArgoCd::AnnotationAndLabel => annotated.map_or(NOBODY, by),
        ArgoCd::Strange if annotated.is_some() || labelled.is_some() => failed(config),
        ArgoCd::Strange => NOBODY,
        ArgoCd::NoMethod => match (annotated, labelled, case.application) {
            (Some(manager), _, _) => by(manager),
            (None, None, _) | (None, Some(_), There::Absent | There::NoKind) => NOBODY,
            (None, Some(_), There::Failing(_)) => failed(match label {
                Instance::Elsewhere => "Application teams/infra",
                _ => "Application argocd/infra",
            }),
            (None, Some(manager), _) => by(manager),
        },
    }
}

fn flux(labels: Owner, owner: There, kind: &str, name: &str) -> Managed {
    // Incomplete labels or an invalid name cannot identify an owner.
    if labels != Owner::Both {
        return NOBODY;
    }
    match owner {
        There::NotListing => Managed {
            dropped: Some(match kind {
                "Kustomization" => "Kustomization flux-system/fleet",
                _ => "HelmRelease apps/talos",
            }),
            ..NOBODY
        },
        There::Absent | There::NoKind => by(&format!(
            "Flux ({kind} {name}, which is not in this cluster)"
        )),
        There::Failing(_) | There::Garbled => failed(&format!("{kind} {name}")),
        There::Plain | There::Listing => by(&format!("Flux ({kind} {name})")),
    }
}
