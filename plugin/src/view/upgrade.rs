//! Renders upgrade plans.

use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::Component;
use ichor_rules::drain::workloads::Interruption;
use ichor_text::{abridged, count};
use ichor_upgrade::Hop;

use crate::plan::upgrade::{ApiInterruption, Preview, SHOWN, is_failure};
use crate::ui::format::escaped;

impl Preview {
    /// The verdict, the blockers and the steps.
    pub fn lines(&self, wide: bool) -> Vec<String> {
        let (name, plan) = (&self.cluster, &self.plan);
        let off = (!plan.powered_off.is_empty()).then(|| {
            format!(
                "These machines are PoweredOff, and catch up when they return: {}.",
                abridged(&plan.powered_off, SHOWN)
            )
        });
        if plan.is_up_to_date() {
            let result = match &self.not_checked {
                Some(subject) => vec![
                    format!("{name} runs the requested versions."),
                    format!(
                        "Not checked: {subject}. Repeat this plan before you leave Observe mode."
                    ),
                ],
                None => vec![format!("{name} is up to date.")],
            };
            return escaped(result.into_iter().chain(off));
        }
        let shown = if wide { usize::MAX } else { SHOWN };
        let mut steps = Vec::new();
        if !plan.staged_reboots.is_empty() {
            steps.push((
                "Reboot to apply the staged configuration".to_owned(),
                vec![abridged(&plan.staged_reboots, shown)],
            ));
        }
        let extensions = self.extensions.as_deref();
        steps.extend(plan.hops.iter().map(|hop| step(hop, extensions, shown)));
        let extent = format!(
            "{}, with {}",
            count(steps.len(), "step"),
            count(self.reboots, "reboot")
        );
        let is_independent = |component: &Component| match component {
            Component::Talos => plan.talos_is_independent,
            Component::Kubernetes => plan.kubernetes_is_independent,
        };
        let first = Component::ALL.into_iter().find(is_independent);
        let verdict = if let Some(first) = first.filter(|_| self.holds.is_empty()) {
            format!(
                "The upgrade of {name} is blocked after its {first} patch release, which is installed first."
            )
        } else if self.is_blocked() {
            format!("The upgrade of {name} is blocked.")
        } else if !self.obstacles.is_empty() {
            format!("The upgrade of {name} cannot finish until these problems are fixed:")
        } else if !self.waits.is_empty() {
            format!("The upgrade of {name} has {extent}, and cannot start yet:")
        } else {
            format!("{name} can be upgraded in {extent}.")
        };
        let mut lines = vec![verdict];
        let is_new = |wait: &&Obstacle| {
            is_failure(wait) || self.obstacles.iter().all(|o| o.reason != wait.reason)
        };
        let obstacles = self
            .obstacles
            .iter()
            .chain(self.waits.iter().filter(is_new));
        let describe = |o: &Obstacle| format!("{}: {}", o.reason, o.message);
        for causes in [
            plan.blockers.iter().map(describe).collect::<Vec<_>>(),
            self.holds.clone(),
            obstacles.map(describe).collect::<Vec<_>>(),
        ] {
            lines.extend(causes.iter().take(shown).map(|cause| format!("  {cause}")));
            if let more @ 1.. = causes.len().saturating_sub(shown) {
                lines.push(format!(
                    "  and {more} more, which plan upgrade -o wide lists"
                ));
            }
        }
        lines.extend_from_slice(&self.timing);
        for (index, (title, details)) in steps.iter().enumerate() {
            lines.extend([String::new(), format!("{}. {title}", index + 1)]);
            lines.extend(details.iter().map(|line| format!("   {line}")));
        }
        let interrupted = self.interrupted(shown);
        if !interrupted.is_empty() {
            lines.extend([String::new(), "The upgrade interrupts:".to_owned()]);
            lines.extend(interrupted.iter().map(|line| format!("  {line}")));
        }
        lines.extend((!self.notes.is_empty()).then(String::new));
        lines.extend(off.iter().chain(&self.notes).cloned());
        escaped(lines)
    }

    fn interrupted(&self, shown: usize) -> Vec<String> {
        let api = self.api_interruption.map(|cause| match cause {
            ApiInterruption::SoleControlPlane => "The Kubernetes API, whenever the only control plane restarts it",
            ApiInterruption::HandoverDisabled => "The Kubernetes API at its virtual IP, for about 45 seconds. To avoid that, set spec.rollout.moveVirtualIP to true",
            ApiInterruption::HandoverUnsupported => "The Kubernetes API at its virtual IP, for about 45 seconds, because Ichor cannot move that address",
        });
        let workloads = self.interruptions.iter().map(|(kind, names)| {
            let title = match kind {
                Interruption::SingleReplica => "Workloads with one Ready replica",
                Interruption::Job => "Jobs, which fail if they have no retries left",
                Interruption::Switchover => "Databases, for a switchover",
            };
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            format!("{title}: {}", abridged(&names, shown))
        });
        let api = api.map(str::to_owned);
        api.into_iter().chain(workloads).collect()
    }
}

fn step(hop: &Hop, extensions: Option<&str>, shown: usize) -> (String, Vec<String>) {
    let title = match hop.component {
        component if hop.from != hop.to => format!("{component} {} to {}", hop.from, hop.to),
        Component::Talos if let Some(request) = extensions => format!("Extensions: {request}"),
        Component::Talos => format!("Talos {} from another installer", hop.to),
        Component::Kubernetes => format!("Finish the upgrade to Kubernetes {}", hop.to),
    };
    let images = crate::plan::grouped(hop.machines.iter().map(|machine| {
        let image = (machine.image.as_deref(), machine.configured.as_ref());
        (image, machine.name.as_str())
    }));
    let mut details = Vec::new();
    for ((image, configured), names) in images {
        details.push(abridged(&names, shown));
        details.extend(image.map(|image| format!("  {image}")));
        details.extend(configured.map(|difference| format!("  This image has {difference}.")));
    }
    if hop.backup {
        details.push(
            "Backup: before the first machine, and before the last control plane.".to_owned(),
        );
    }
    if let Some(point) = &hop.point_of_no_return {
        details.push(format!("Point of no return: {point}."));
    }
    (title, details)
}
