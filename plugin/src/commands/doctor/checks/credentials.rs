//! Checks that the agent can read and use the talosconfig of each cluster.

use std::time::Duration;

use ichor_api::TalosCluster;
use ichor_api::cluster::Mode;
use ichor_api::common::find_condition;
use ichor_api::conditions::{ClusterReason, READY};
use ichor_diagnosis::age::{Clock, seconds_between};
use ichor_diagnosis::{ETCD_STALE_AFTER, advice};
use ichor_rules::roles::{Ability, needed_for};
use ichor_text::shell::Command;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::{
    Check, Found, RELOAD, RESTART, Seen, State, check, election, is_recent, lasts, passed,
    starting, warning, wrong,
};
use crate::client::resources::{name_of, namespace_of};
use crate::view::talos_account;

/// How long Talos may keep a ServiceAccount's failure after its configuration was patched.
const TALOS_RESYNC: Duration = Duration::from_secs(10);

const RENEW: &str = "Renew the talosconfig before it expires. A Talos ServiceAccount would renew itself; these commands create a talosconfig that lasts five years";

pub(super) fn namespaces(found: &Found) -> Vec<Check> {
    let of = |(namespace, listed): (&String, &Seen<()>)| {
        let name = format!("namespace {namespace}");
        match listed {
            Ok(Some(())) => passed(name, "the agent has permission to read Secrets"),
            Ok(None) => {
                let init = Command::new("kubectl ichor init --only-namespace --apply");
                let message = "the agent has no permission to read Secrets in this namespace";
                wrong(name, message, found.command(init.namespace(namespace)))
            }
            Err(why) => check(name, State::Unknown, why),
        }
    };
    found.listed.iter().map(of).collect()
}

pub(super) fn clusters(found: &Found, clock: Clock) -> Vec<Check> {
    let clusters = match &found.clusters {
        Ok(clusters) => clusters.iter().flatten(),
        Err(why) => return vec![check("clusters", State::Unknown, why)],
    };
    // If the agent cannot read the talosconfig, the namespace check reports that.
    let listed = |c: &&TalosCluster| found.listed.get(namespace_of(&c.metadata)) != Some(&Ok(None));
    let check = |cluster| talosconfig(found, cluster, clock);
    clusters.filter(listed).map(check).collect()
}

/// Whether the agent reports the cluster's talosconfig as unusable or about to expire.
pub fn needs_credentials(cluster: &TalosCluster, clock: Clock) -> bool {
    cluster.status.as_ref().is_some_and(|status| {
        let invalid = ClusterReason::CredentialsInvalid;
        let expiry = status.talosconfig_expires_at.as_ref();
        find_condition(&status.conditions, READY).is_some_and(|c| c.reason == invalid)
            || expiry.is_some_and(|at| lasts(at.0.as_second(), clock).0 == State::Wrong)
    })
}

/// Whether a talosconfig that expires `at` should be renewed. `IchorTalosconfigRenewalDue` uses the
/// same 30 days.
fn is_due(at: &Time, clock: Clock) -> bool {
    -seconds_between(at, clock.now) < 30 * super::DAY
}

/// Why the roles of the talosconfig are not enough for the cluster's spec, if they are not.
fn missing_role(cluster: &TalosCluster) -> Option<&'static str> {
    if !cluster.is_observed() && Ability::Manage.is_denied_in(cluster) {
        Some("Manage mode needs the role os:admin")
    } else if Ability::Read.is_denied_in(cluster) {
        Some("health reports need the role os:reader")
    } else if cluster.spec.backup.is_some() && Ability::BackUp.is_denied_in(cluster) {
        Some("backups need the role os:etcd:backup")
    } else {
        None
    }
}

/// What `roles` allow, and what `Manage` mode would need in addition.
fn abilities(roles: &[String]) -> String {
    let allows = |ability: Ability| ability.is_granted_by(roles);
    let manage = "Previews and Manage mode need os:admin. To grant it, when you are ready:";
    let allowed = match (allows(Ability::Manage), allows(Ability::BackUp)) {
        (true, _) => "everything, including changes to machines.".to_owned(),
        (false, true) => format!("health reports and backups. {manage}"),
        (false, false) => format!("health reports. Backups need os:etcd:backup. {manage}"),
    };
    format!("Its roles ({}) allow {allowed}", roles.join(", "))
}

fn talosconfig(found: &Found, cluster: &TalosCluster, clock: Clock) -> Check {
    let (namespace, name) = (namespace_of(&cluster.metadata), name_of(&cluster.metadata));
    let title = format!("talosconfig of {name} in {namespace}");
    let status = cluster.status.clone().unwrap_or_default();
    let refused = find_condition(&status.conditions, READY)
        .filter(|ready| ready.reason == ClusterReason::CredentialsInvalid);
    let secret = &cluster.spec.talos.credentials_secret_ref.name;
    let account = super::items(&found.talos_accounts).iter().find(|account| {
        let metadata = &account["metadata"];
        metadata["namespace"] == namespace && metadata["name"] == secret.as_str()
    });
    let machines = found.machines().filter(|machine| {
        namespace_of(&machine.metadata) == namespace
            && machine.spec.cluster_ref.name == name
            && machine.is_control_plane()
            && machine.spec.approved
    });
    let control_planes: Vec<_> = machines.map(|m| m.spec.address.as_str()).collect();
    let flags = found.given.flags();
    // Reported even while the talosconfig is valid: it expires within hours.
    if let Some(rejection) =
        account.and_then(|a| talos_account::rejection(a, &control_planes, &flags))
    {
        return Check {
            commands: rejection.commands,
            recheck: TALOS_RESYNC,
            message: rejection.message,
            ..check(title, State::Wrong, "")
        };
    }
    let (roles, missing) = (&status.talosconfig_roles, missing_role(cluster));
    let (state, message) = match (refused, &status.talosconfig_expires_at) {
        (Some(refused), _) => (State::Wrong, refused.message.clone()),
        _ if let Some(missing) = missing => (
            State::Wrong,
            format!("{missing}, but it has only {}", roles.join(", ")),
        ),
        (None, None) => return check(title, State::Unknown, "not yet read by the agent"),
        (None, Some(at)) => match lasts(at.0.as_second(), clock) {
            // Talos renews the talosconfigs that it generates, which are valid for only hours.
            (_, message) if account.is_some() && at.0 > clock.now => (State::Ok, message),
            (State::Ok, message) if is_due(at, clock) => (State::Warning, message),
            other => other,
        },
    };
    // Observe mode can be temporary, as during a CA rotation, so a renewal keeps os:admin.
    let renewed = if Ability::Manage.is_granted_by(roles) {
        Mode::Manage
    } else {
        cluster.spec.mode.unwrap_or_default()
    };
    let on_account = |verb| {
        let command = Command::new(verb).object("serviceaccounts.talos.dev", secret);
        command.namespace(namespace)
    };
    let request_roles = |mode| {
        if account.is_none() {
            advice::new_talosconfig(mode, namespace, secret, &control_planes, &flags)
        } else {
            let patch = json!({"spec": {"roles": needed_for(mode)}});
            vec![found.command(on_account("kubectl patch").merge_patch(&patch))]
        }
    };
    if state == State::Wrong {
        let key = (namespace.to_owned(), secret.clone());
        if is_recent(found.evidence.secrets.get(&key), RELOAD, clock) {
            let cause = "was just written, and the agent has not accepted it yet";
            return starting(title, format!("Secret {secret} {cause}"));
        }
        let commands = if account.is_none() || missing.is_some() {
            request_roles(renewed)
        } else {
            vec![found.command(on_account("kubectl describe"))]
        };
        return Check {
            commands,
            recheck: account.map_or(Duration::ZERO, |_| TALOS_RESYNC),
            ..check(title, state, message)
        };
    }
    match status.etcd.and_then(|etcd| etcd.observed_at) {
        Some(at) if seconds_between(&at, clock.now) > ETCD_STALE_AFTER => {
            let told = format!(
                "{message}, but the agent last updated the cluster's status {}",
                clock.ago(&at)
            );
            match election::vacant_since(found, clock) {
                // The agent's own check reports the cause.
                Some(_) => check(title, State::Unknown, told),
                None => wrong(title, told, found.kubectl(RESTART)),
            }
        }
        _ if state == State::Warning => warning(title, message)
            .with_commands(request_roles(renewed))
            .with_hint(RENEW),
        _ if roles.is_empty() => check(title, state, message),
        _ if Ability::Manage.is_granted_by(roles) => {
            check(title, state, message).with_hint(&abilities(roles))
        }
        _ => check(title, state, message)
            .with_hint(&abilities(roles))
            .with_commands(request_roles(Mode::Manage)),
    }
}
