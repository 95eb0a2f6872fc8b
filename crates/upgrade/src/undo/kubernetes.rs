//! Plans the return to an earlier patch release of Kubernetes.

use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::upgrade::Component::Kubernetes;
use ichor_rules::availability::is_off;

use super::{Facts, Part, Refusal, Return, Returning, Stay, StayCause, Subject, component};
use crate::Version;
use crate::running::{self, name, parse};

impl<'a> Facts<'a> {
    pub(super) fn kubernetes(&self, subject: Subject<'a>) -> Result<Part, Refusal> {
        let target = self.target(Kubernetes);
        let (lowest, highest) = self.range(Kubernetes).unzip();
        let Subject::Change(change) = subject else {
            let is_outside = self.reverted(Kubernetes).is_none();
            return match target
                .zip(highest)
                .filter(|(t, highest)| t < highest && is_outside)
            {
                Some((target, highest)) if target.minor() < highest.minor() => {
                    Err(Refusal::KubernetesMinor)
                }
                Some((target, _)) => Ok(self.return_kubernetes(target, true)),
                None => Ok(Part::default()),
            };
        };
        let attempts = self.attempts(change);
        let to = parse(change.to.as_deref()).ok_or(Refusal::Unrecorded)?;
        let has_begun =
            attempts.iter().any(|own| !own.machines.is_empty()) || highest.as_ref() >= Some(&to);
        let reverted = target.filter(|target| *target < to);
        let last = attempts.last().map(|own| &own.id);
        let newest_first = self.changes.iter().rev();
        let mut since = newest_first.take_while(|change| Some(&change.id) != last);
        let later = since.clone().find(|later| {
            component(later) == Some(Kubernetes)
                && later.from != later.to
                && self.has_kubernetes_of(later)
        });
        if let Some(later) = later.filter(|_| reverted.is_none()) {
            return Err(Refusal::Replaced(later.name.clone()));
        }
        let from = parse(attempts[0].from.as_deref());
        let from = from.or(lowest.filter(|_| !has_begun));
        let version = reverted.or(from).ok_or(Refusal::Unrecorded)?;
        match version.cmp(&to) {
            std::cmp::Ordering::Greater => return Err(Refusal::IsReturn),
            std::cmp::Ordering::Equal => return Err(Refusal::CatchUp),
            std::cmp::Ordering::Less => {}
        }
        let newest = highest.as_ref().max(Some(&to));
        if has_begun && newest.is_some_and(|v| v.minor() > version.minor()) {
            return Err(Refusal::KubernetesMinor);
        }
        // The status of a machine has no version of its controllers, and lags behind a restart.
        let is_returned = since.any(|change| {
            change.type_ == ChangeType::KubernetesUpgrade
                && change.result == Some(ChangeResult::Complete)
                && parse(change.to.as_deref()).is_some_and(|reached| reached <= version)
        });
        let is_needed = has_begun && (!is_returned || highest.as_ref() > Some(&version));
        let mut part = self.return_kubernetes(version, is_needed);
        (part.undoes, part.has_reached_machines) = (Some(attempts[0].name.clone()), has_begun);
        Ok(part)
    }

    /// Whether the change has reached a machine, and some machine still has its version.
    pub(super) fn has_kubernetes_of(&self, change: &ChangeRecord) -> bool {
        let to = parse(change.to.as_deref());
        let highest = self.range(Kubernetes).map(|all| all.1);
        to.is_some() && (to == highest || (change.result.is_none() && !change.machines.is_empty()))
    }

    fn return_kubernetes(&self, version: Version, is_needed: bool) -> Part {
        let (off, on): (Vec<_>, Vec<_>) = self.members.iter().partition(|m| is_off(m));
        let is_ahead =
            |m: &&&ichor_api::TalosMachine| running::kubernetes(m).is_ok_and(|own| own.1 > version);
        let staying = off.into_iter().filter(is_ahead).map(|m| Stay {
            name: name(m).to_owned(),
            component: Kubernetes,
            cause: StayCause::PoweredOff,
        });
        // A control plane may have new components that its status does not show yet.
        let machines = on
            .into_iter()
            .filter(|m| m.is_control_plane() || is_ahead(m));
        let machines = machines.map(|m| Returning {
            name: name(m).to_owned(),
            image: None,
            boots_first: None,
        });
        Part {
            staying: staying.collect(),
            returns: is_needed.then(|| Return {
                machines: machines.collect(),
                version: version.clone(),
            }),
            version: Some(version),
            has_reached_machines: is_needed,
            ..Part::default()
        }
    }
}
