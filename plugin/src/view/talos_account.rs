//! Talos ServiceAccounts, for which Talos issues and renews a talosconfig.

use ichor_api::cluster::Mode;
use ichor_diagnosis::advice::talosctl;
use ichor_rules::roles::needed_for;
use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::{Value, json};

/// Why Talos does not issue a talosconfig, and how to fix that.
#[derive(Debug)]
pub struct Rejection {
    /// The cause, and the consequences of the commands.
    pub message: String,
    /// Lines for a shell.
    pub commands: Vec<String>,
}

/// The failure that Talos recorded on `account`, if any.
pub fn rejection(account: &Value, control_planes: &[&str], flags: &str) -> Option<Rejection> {
    let reason = account["status"]["failureReason"]
        .as_str()
        .filter(|reason| !reason.is_empty())?;
    let name = account["metadata"]["name"].as_str()?;
    let namespace = account["metadata"]["namespace"].as_str()?;
    let kubectl = |verb| {
        Command::new("kubectl")
            .words(verb)
            .object("serviceaccounts.talos.dev", name)
            .namespace(namespace)
            .to_string()
            + flags
    };
    let cause = format!(
        "Talos does not issue or renew the talosconfig ({})",
        printable(reason)
    );
    if !reason.contains("not allowed") {
        return Some(Rejection {
            message: cause,
            commands: vec![kubectl("describe")],
        });
    }
    let asked = account["spec"]["roles"].as_array();
    let mode = if asked.is_some_and(|asked| !asked.contains(&json!("os:admin"))) {
        Mode::Observe
    } else {
        Mode::Manage
    };
    let granted = match mode {
        Mode::Manage => "os:admin, which is root on all machines",
        Mode::Observe => "os:etcd:backup, which can copy all of etcd",
    };
    let mut field =
        json!({"allowedRoles": needed_for(mode), "allowedKubernetesNamespaces": [namespace]});
    let mut document = field.clone();
    field["enabled"] = json!(true);
    let field = json!({"machine": {"features": {"kubernetesTalosAPIAccess": field}}});
    document["apiVersion"] = json!("v1alpha1");
    document["kind"] = json!("KubeTalosAPIAccessConfig");
    let patch = |patch: Value| {
        talosctl(&control_planes.join(","), "patch machineconfig").flag("--patch", patch)
    };
    let delete = kubectl("delete");
    Some(Rejection {
        message: format!(
            "{cause}.\n\
             Warning: the patch below also gives {granted}, to every namespace that is already allowed.\n\
             To use a Secret instead, run \"{delete}\", then \"kubectl ichor doctor{flags}\".\n\
             Talos accepts only the form of the patch that the machine configuration already uses:"
        ),
        commands: vec![format!("{} ||", patch(field)), patch(document).into()],
    })
}
