//! Gives the user the new credentials, and says where they belong.

use ichor_diagnosis::advice::store_talosconfig;
use ichor_text::shell::Command;
use serde_json::json;

use super::keys::Trust;
use super::stage::Stage;
use super::{Entry, Plan, RotateCaArgs};
use crate::workstation::cluster::Cluster;
use crate::workstation::error::Result;
use crate::workstation::output::line;
use crate::workstation::state::State;

const ADMIN: &str = "talosconfig";
const AGENT: &str = "ichor.talosconfig";
const BOTH: &str = "transition.talosconfig";
const AUTHORITY: &str = "ca.yaml";
const PREVIOUS_ADMIN: &str = "previous.talosconfig";
const PREVIOUS_AGENT: &str = "previous-ichor.talosconfig";
const PREVIOUS_AUTHORITY: &str = "previous-ca.yaml";
pub(super) const FILES: [&str; 7] = [
    ADMIN,
    AGENT,
    BOTH,
    AUTHORITY,
    PREVIOUS_ADMIN,
    PREVIOUS_AGENT,
    PREVIOUS_AUTHORITY,
];

pub(super) fn save(state: &State<Entry>, Plan { keys, .. }: &Plan, cluster: &str) -> Result<()> {
    for (file, client, trust) in [
        (ADMIN, Some(&keys.new_admin), Trust::New),
        (AGENT, Some(&keys.agent), Trust::New),
        (PREVIOUS_ADMIN, Some(&keys.previous_admin), Trust::Previous),
        (
            PREVIOUS_AGENT,
            keys.previous_agent.as_ref(),
            Trust::Previous,
        ),
    ] {
        if let Some(client) = client {
            state.save(file, &keys.talosconfig(&[(cluster, client)], trust))?;
        }
    }
    let both = [("previous", &keys.previous_admin), ("new", &keys.new_admin)];
    state.save(BOTH, &keys.talosconfig(&both, Trust::Both))?;
    for (file, authority) in [(AUTHORITY, &keys.new), (PREVIOUS_AUTHORITY, &keys.previous)] {
        state.save(file, &ichor_yaml_edit::manifest(&json!(authority)))?;
    }
    Ok(())
}

/// Prints the result, and the user's next steps.
pub(super) fn summarize(reached: Stage, plan: &Plan, cluster: &Cluster, args: &RotateCaArgs) {
    let (talos, state, flags) = (&cluster.object.spec.talos, &args.state, &cluster.flags);
    let manage = ichor_rules::mode::manage_command(&cluster.name).namespace(&cluster.namespace);
    match reached {
        Stage::Previous => {
            line(
                "The rotation is reverted: every machine uses only the previous CA. If you have installed the new credentials, restore the previous ones:",
            );
            let agent = plan.keys.previous_agent.as_ref().map(|_| PREVIOUS_AGENT);
            install(cluster, args, PREVIOUS_ADMIN, PREVIOUS_AUTHORITY, agent);
            line("4. Set Manage mode in Git or with:");
            line(format_args!("  {manage}{flags}"));
        }
        Stage::Accepting | Stage::Issuing => {
            line(
                "Every machine uses the new CA, and still accepts the previous one. Your new talosconfig lasts one year, and every other user needs a new one too. Next:",
            );
            install(cluster, args, ADMIN, AUTHORITY, Some(AGENT));
            let mut finish =
                Command::new("kubectl ichor rotate-ca --finish").flag("--state", state.display());
            if let Some(file) = &args.common.talosconfig {
                finish = finish.flag("--talosconfig", file.display());
            }
            if !args.offline.is_empty() {
                finish = finish.flag("--offline", args.offline.join(","));
            }
            line(
                "4. Revoke the previous CA. To undo the rotation instead, replace --finish with --revert.",
            );
            line(format_args!("  {finish}{flags}"));
        }
        Stage::New => {
            line("The rotation is complete: every machine rejects the previous certificate.");
            if let Some(secret) = &talos.config_secret_ref {
                line(format_args!(
                    "No machine can join until machine.ca in the Secret {} is the new CA.",
                    secret.name
                ));
            }
            if let Some(backups) = &plan.backups {
                line(format_args!(
                    "Ichor no longer lists or prunes the earlier backups, whose names start with {backups}"
                ));
            }
            line(format_args!(
                "{} contains the CA's key and an etcd snapshot. Delete it once you have stored the new files.",
                state.display()
            ));
            line("Take a backup, and then set Manage mode in Git or with:");
            line(format_args!("  {manage}{flags}"));
        }
    }
}

/// Prints the three steps that put these files of the state directory in place.
fn install(
    cluster: &Cluster,
    args: &RotateCaArgs,
    admin: &str,
    authority: &str,
    agent: Option<&str>,
) {
    let path = |name: &str| args.state.join(name).display().to_string();
    let talos = &cluster.object.spec.talos;
    let mut merge = Command::new("talosctl config merge").arg(path(admin));
    if let Some(file) = &args.common.talosconfig {
        merge = merge.flag("--talosconfig", file.display());
    }
    line(
        "1. Add the context to your talosconfig, and select it. Your other contexts stay unchanged.",
    );
    line(format_args!("  {merge}"));
    line(format_args!(
        "2. Copy {} to certs.os in your secrets.yaml.",
        path(authority)
    ));
    if let Some(secret) = &talos.config_secret_ref {
        line(format_args!(
            "   Copy it to machine.ca in the join Secret {} too, without the key for workers.",
            secret.name
        ));
    }
    let update = "3. Update the agent's Secret, unless a Talos ServiceAccount issues it.";
    let Some(agent) = agent else {
        let doctor = Command::new("kubectl ichor doctor").namespace(&cluster.namespace);
        line(format_args!(
            "{update} Its previous talosconfig was not saved. For the commands that issue one, run:"
        ));
        return line(format_args!("  {doctor}{}", cluster.flags));
    };
    line(format_args!(
        "{update} If Git or a secret store provides the Secret, update it there. Otherwise:"
    ));
    let secret = &talos.credentials_secret_ref.name;
    let flags = cluster.flags.to_string();
    for command in store_talosconfig(&cluster.namespace, secret, &path(agent), &flags) {
        line(format_args!("  {command}"));
    }
}
