//! Warns if a machine could not be rebuilt, or would then differ from its patches.

use ichor_api::names;
use ichor_diagnosis::advice::is_from_git;
use ichor_text::shell::Command;

use super::{Check, Found, State, check, passed, warning};
use crate::client::resources::{name_of, namespace_of};
use crate::plan::bases::JoinSecret;
use crate::view::config::base;

const COPY: &str = "join-secret.backup.yaml";

pub(super) fn checks(found: &Found, secret: &JoinSecret) -> Vec<Check> {
    let title = format!("join Secret {}/{}", secret.namespace, secret.name);
    let audit = match &secret.audit {
        Ok(audit) => audit,
        Err(cause) => {
            let cause = cause.lines().next().unwrap_or_default();
            let message = format!("not compared with the patches: {cause}");
            return vec![warning(title, message)];
        }
    };
    let get = Command::new("kubectl get secret").arg(&secret.name);
    let get = found.command(get.namespace(&secret.namespace).words("-o yaml"));
    // Cleaning can remove settings that exist nowhere else, such as disk encryption.
    let clean = format!(
        "(umask 077; set -C; {get} >{COPY}) && {} | {}",
        base::clean(audit, COPY),
        found.kubectl("replace -f -")
    );
    let stale = base::stale(audit, "this Secret").map(|message| (message, clean));
    let warnings = stale.into_iter().chain(base::disks(audit));
    let mut checks: Vec<_> = warnings
        .map(|(message, command)| warning(&title, message).with_commands([command]))
        .collect();
    if checks.is_empty() {
        checks.push(passed(title, "matches the patches"));
    }
    checks
}

/// A warning for each cluster whose machines could not join again with a new disk.
pub(super) fn rebuilds(found: &Found) -> impl Iterator<Item = Check> {
    found.clusters().filter_map(|cluster| {
        let (name, namespace) = (name_of(&cluster.metadata), namespace_of(&cluster.metadata));
        let (secret, cause) = match &cluster.spec.talos.config_secret_ref {
            Some(secret) => (secret.name.as_str(), found.evidence.unusable_bases.get(&(namespace.to_owned(), name.to_owned()))?.as_str()),
            None => ("talos-base", "spec.talos.configSecretRef is not set"),
        };
        let here = |command: Command| found.command(command.namespace(namespace));
        let create = Command::new("kubectl create secret generic").arg(secret).words("--from-file base --dry-run=client -o yaml");
        let label = Command::new("kubectl label secret").arg(secret).arg(format_args!("{}=configuration", names::CREDENTIALS));
        let mut commands = vec![format!("{} | {}", here(create), found.kubectl("apply --server-side -f -")), here(label.words("--overwrite"))];
        let mut hint = "Put the cluster's controlplane.yaml and worker.yaml, with its current CAs, in a directory named base, then run:".to_owned();
        match cluster.spec.talos.config_secret_ref {
            Some(_) => {}
            None if is_from_git(cluster) => hint = format!("Set spec.talos.configSecretRef.name to {secret} in Git. {hint}"),
            None => {
                let patch = serde_json::json!({"spec": {"talos": {"configSecretRef": {"name": secret}}}});
                commands.push(here(Command::new("kubectl patch tcl").arg(name).merge_patch(&patch)));
            }
        }
        let message = format!("a machine with a failed disk could not be rebuilt, because {cause}");
        Some(Check { commands, ..check(format!("join Secret of {name} in {namespace}"), State::Warning, message).with_hint(&hint) })
    })
}
