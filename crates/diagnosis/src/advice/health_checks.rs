//! Advice for a health check that does not pass.

use ichor_api::rollout::HealthCheck;
use ichor_text::shell::Command;

use super::{Advice, Advisor};

impl Advisor<'_> {
    /// Advice to look at the objects of the first failing check.
    pub(super) fn show_checks(&self, text: &str) -> Advice {
        let failing = self.group.cluster.and_then(|cluster| {
            let first = cluster.failed_health_checks().first()?;
            let mut checks = cluster.rollout().health_checks.iter();
            checks.find(|check| check.digest() == first.digest)
        });
        if let Some(check) = failing {
            let (place, flags) = self.in_managed_cluster();
            let text = format!("{text} To inspect its objects{place}:");
            return Advice::run(text, inspect(check), &flags);
        }
        let get = Command::new("kubectl get tcl").arg(self.group.name);
        self.run(
            format!("{text} To see the checks:"),
            get.flag("-o", "jsonpath={.spec.rollout.healthChecks}"),
        )
    }
}

fn inspect(check: &HealthCheck) -> Command {
    let resource = format!("{}.{}", check.kind.to_lowercase(), check.group_version().0);
    let mut command = Command::new("kubectl get").arg(resource.trim_end_matches('.'));
    if let Some(name) = &check.name {
        command = command.flag("--field-selector", format_args!("metadata.name={name}"));
    }
    if let Some(selector) = &check.selector {
        command = command.flag("-l", selector);
    }
    match &check.namespace {
        Some(namespace) => command.namespace(namespace).words("-o yaml"),
        None => command.words("-A -o yaml"),
    }
}
