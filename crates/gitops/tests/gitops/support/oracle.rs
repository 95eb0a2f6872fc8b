//! Computes the expected ownership of a generated case, independently of the rules.

use ichor_gitops::tracking::{
    ArgoCdMark, FluxKind, FluxMark, Question, Tracking, TrackingDecision,
};

use super::world::{Case, Flux, Id, Inventory, Method, Named, OWNER, OWNERS_NAMESPACE};

/// An owner and the evidence of ownership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    Argo { application: String, by_label: bool },
    Kustomization { listed: bool },
    HelmRelease { listed: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    NotTracked,
    /// Any of these owners is a correct result.
    OneOf(Vec<Owner>),
    /// A required read failed. `reads` describes each failed read.
    CannotTell {
        reads: Vec<String>,
    },
}

impl Expected {
    pub fn check(&self, decision: &TrackingDecision, case: impl Fn() -> String) {
        match (self, decision) {
            (Self::NotTracked, TrackingDecision::Known(nobody)) if !nobody.is_managed() => {}
            (Self::OneOf(owners), TrackingDecision::Known(tracking)) => {
                let said = owner(tracking);
                assert!(
                    said.as_ref().is_some_and(|said| owners.contains(said)),
                    "{said:?} is none of {owners:?} in {}",
                    case()
                );
            }
            (Self::CannotTell { reads }, TrackingDecision::CannotTell(why)) => {
                assert!(
                    reads.contains(&why.read),
                    "{} of {reads:?} in {}",
                    why.read,
                    case()
                );
                assert!(!why.cause.is_empty());
            }
            _ => panic!("{decision:?} where {self:?} is right: {}", case()),
        }
    }
}

fn owner(tracking: &Tracking) -> Option<Owner> {
    match tracking {
        Tracking::NotTracked | Tracking::Dropped(_) => None,
        Tracking::ArgoCd(owner) => Some(Owner::Argo {
            application: format!("{}/{}", owner.namespace, owner.name),
            by_label: matches!(owner.mark, ArgoCdMark::Label { .. }),
        }),
        Tracking::Flux(owner) => {
            assert_eq!(owner.namespace, OWNERS_NAMESPACE);
            assert_eq!(owner.name, OWNER);
            let listed = owner.mark == FluxMark::Inventory;
            Some(match owner.kind {
                FluxKind::Kustomization => Owner::Kustomization { listed },
                FluxKind::HelmRelease => Owner::HelmRelease { listed },
                FluxKind::ResourceSet => panic!("no case has ResourceSet labels"),
            })
        }
    }
}

fn named(application: &Named) -> String {
    format!(
        "{}/{}",
        application.namespace.unwrap_or("argocd"),
        application.name
    )
}

/// The tracking-id counts only if it refers to this object, whichever Argo CD wrote it.
fn by_annotation(case: &Case) -> Option<Owner> {
    let Id::Of {
        application,
        group: true,
        kind: true,
        namespace,
        name: true,
    } = &case.id
    else {
        return None;
    };
    let in_place = *namespace || case.cluster_scoped;
    in_place.then(|| Owner::Argo {
        application: named(application),
        by_label: false,
    })
}

/// A label that is not a valid Application name is ignored.
fn by_label(case: &Case) -> Option<&Named> {
    let label = if case.custom_key {
        &case.custom_label
    } else {
        &case.usual_label
    };
    label.as_ref()?.as_ref().ok()
}

#[derive(Default)]
struct Found {
    owners: Vec<Owner>,
    doubts: Vec<String>,
}

fn argo(case: &Case, found: &mut Found) {
    let config = "ConfigMap argocd/argocd-cm".to_owned();
    if case.config.fails() {
        found.doubts.push(config);
        return;
    }
    if case.config == super::world::State::Missing {
        found.owners.extend(by_annotation(case));
        return;
    }
    let labelled = |application: String| Owner::Argo {
        application,
        by_label: true,
    };
    match case.method {
        Method::Label => found
            .owners
            .extend(by_label(case).map(|application| labelled(named(application)))),
        Method::Annotation | Method::Both => found.owners.extend(by_annotation(case)),
        Method::Unheard => {
            if by_annotation(case).is_some() || by_label(case).is_some() {
                found.doubts.push(config);
            }
        }
        // Either the annotation counts, or the label if the Application exists.
        Method::Unset | Method::Empty => {
            if let Some(owner) = by_annotation(case) {
                found.owners.push(owner);
            } else if let Some(application) = by_label(case) {
                let name = named(application);
                if case.applications.fails() {
                    found.doubts.push(format!("Application {name}"));
                } else if case.applications == super::world::State::There {
                    found.owners.push(labelled(name));
                }
            }
        }
    }
}

fn flux(kind: &str, flux: &Flux, owner: impl Fn(bool) -> Owner, found: &mut Found) {
    if !flux.name_label || !flux.namespace_label {
        return;
    }
    if flux.state == super::world::State::Missing {
        found.owners.push(owner(false));
        return;
    }
    if flux.state.fails() || flux.inventory == Inventory::Unreadable {
        found
            .doubts
            .push(format!("{kind} {OWNERS_NAMESPACE}/{OWNER}"));
        return;
    }
    match flux.inventory {
        Inventory::None | Inventory::Null => found.owners.push(owner(false)),
        Inventory::With => found.owners.push(owner(true)),
        Inventory::Without | Inventory::Unreadable => {}
    }
}

/// A known owner takes precedence over a failed read, and a failed read over "not tracked".
pub fn decide(case: &Case) -> Expected {
    let mut found = Found::default();
    argo(case, &mut found);
    let listed = |listed| Owner::Kustomization { listed };
    flux("Kustomization", &case.kustomization, listed, &mut found);
    let listed = |listed| Owner::HelmRelease { listed };
    flux("HelmRelease", &case.helm_release, listed, &mut found);
    if !found.owners.is_empty() {
        Expected::OneOf(found.owners)
    } else if found.doubts.is_empty() {
        Expected::NotTracked
    } else {
        Expected::CannotTell {
            reads: found.doubts,
        }
    }
}

/// Checks that `argocd-cm` is read once, a Flux owner only if both of its labels are set, and an
/// Application only if a label could be the sole evidence.
pub fn check_cost(case: &Case, asked: &[Question], of: impl Fn() -> String) {
    let count = |wanted: fn(&Question) -> bool| asked.iter().filter(|q| wanted(q)).count();
    let config = count(|q| matches!(q, Question::ArgoCdConfig { .. }));
    assert_eq!(config, 1, "{}", of());
    let labels = |flux: &Flux| usize::from(flux.name_label && flux.namespace_label);
    let owners = count(|q| matches!(q, Question::Flux { .. }));
    assert_eq!(
        owners,
        labels(&case.kustomization) + labels(&case.helm_release),
        "{}",
        of()
    );
    let applications = count(|q| matches!(q, Question::Application { .. }));
    let may_decide = case.config == super::world::State::There
        && matches!(case.method, Method::Unset | Method::Empty)
        && by_annotation(case).is_none()
        && by_label(case).is_some();
    assert!(applications <= usize::from(may_decide), "{}", of());
    if owners == 0 {
        assert_eq!(applications, usize::from(may_decide), "{}", of());
    }
}
