//! Advice for a TalosCluster's conditions, its credentials and the machines that it left unwiped.

use ichor_api::cluster::{AbandonedRemoval, DeletionPolicy, Mode, NotWiped};
use ichor_api::conditions::{
    BlockedReason as Reason, ClusterReason, READY, TransitioningReason, UpgradeReason,
};
use ichor_api::{ConditionStatus, MachineRole, TalosCluster, names};
use ichor_rules::{mode, roles};
use ichor_text::shell::Command;
use serde_json::json;

use super::{AUTOMATIC, Advice, Advisor, pending, talosctl, wipe};

/// Whether the cluster is Ready, which shows that its machines accept its talosconfig.
pub fn is_ready(cluster: &TalosCluster) -> bool {
    let ready = cluster.condition(READY);
    ready.is_some_and(|ready| ready.status == ConditionStatus::True)
}

/// The shell lines that create a talosconfig for `mode` and store it in the Secret that the agent reads.
pub fn new_talosconfig(
    mode: Mode,
    namespace: &str,
    secret: &str,
    control_planes: &[&str],
    flags: &str,
) -> Vec<String> {
    let address = control_planes.first().unwrap_or(&"CONTROL-PLANE");
    // The default file name would overwrite the administrator's own talosconfig.
    let issue = talosctl(address, "config new")
        .flag("--roles", roles::needed_for(mode).join(","))
        .words("--crt-ttl 43800h ichor.talosconfig");
    let [create, label] = store_talosconfig(namespace, secret, "ichor.talosconfig", flags);
    vec![
        format!("{issue} &&"),
        create,
        label + " &&",
        "rm ichor.talosconfig".to_owned(),
    ]
}

/// The shell lines that store `file` in the agent's Secret. `kubectl apply` can remove its label.
pub fn store_talosconfig(namespace: &str, secret: &str, file: &str, flags: &str) -> [String; 2] {
    let create = Command::new("kubectl create secret generic")
        .arg(secret)
        .namespace(namespace)
        .arg(format_args!("--from-file=talosconfig={file}"))
        .words("--dry-run=client -o yaml");
    let label = Command::new("kubectl label")
        .object("secret", secret)
        .namespace(namespace)
        .words("--overwrite")
        .arg(format_args!("{}=talos", names::CREDENTIALS));
    [
        format!("{create}{flags} | kubectl apply -f -{flags} &&"),
        format!("{label}{flags}"),
    ]
}

impl Advisor<'_> {
    pub(super) fn cluster(&self, reason: ichor_api::reason::Reason) -> Advice {
        let role = MachineRole::ControlPlane;
        match ClusterReason::of(reason) {
            Some(reason) => self.unhealthy_cluster(reason),
            None if let Some(reason) = UpgradeReason::of(reason) => self.upgrade(reason),
            None if reason == ichor_api::reason::Reason::OverrideReverted => self.run(
                "Merge the pull request, or pause the sync and repeat the override. To see the pull request and the pause command:",
                Command::new("kubectl ichor override list"),
            ),
            None if reason == ichor_api::reason::Reason::ControlPlaneMissing => self.add(role),
            None if TransitioningReason::of(reason).is_none() => Advice::note(AUTOMATIC),
            None if pending(role, self.group).is_some() => self.add(role),
            None if let Some(choices) = self.surplus() => choices,
            None => Advice::note(
                "Worker removals and reboots wait until the number of control planes is odd and all of them are etcd voters.",
            ),
        }
    }

    fn unhealthy_cluster(&self, reason: ClusterReason) -> Advice {
        let (name, cluster) = (self.group.name, self.group.cluster);
        let orphan = Command::new("kubectl patch tcl")
            .arg(name)
            .words("--type=merge")
            .flag("-p", json!({"spec": {"deletionPolicy": "Orphan"}}));
        let allow = self.annotate_cluster(names::ALLOW_DELETE, "true");
        let would_reset = cluster.is_some_and(|c| c.spec.deletion_policy == DeletionPolicy::Reset);
        let is_deleted = cluster.is_some_and(TalosCluster::is_being_deleted);
        match reason {
            ClusterReason::EtcdUnhealthy => self.etcd(Reason::EtcdUnhealthy, None),
            ClusterReason::EtcdUnreachable if !self.lacks_quorum() => {
                self.etcd(Reason::EtcdUnreachable, None)
            }
            ClusterReason::EtcdUnreachable | ClusterReason::QuorumLost => {
                self.etcd(Reason::QuorumLost, None)
            }
            ClusterReason::MultipleEtcdClusters => self.multiple_clusters(),
            ClusterReason::UnknownMember => self.unknown_member(),
            ClusterReason::CredentialsInvalid if is_deleted => self.run(
                "Renew the cluster's kubeconfig. Or finish the deletion without wiping the machines:",
                orphan,
            ),
            ClusterReason::CredentialsInvalid => self.credentials(),
            ClusterReason::DuplicateCluster if would_reset => self.run(
                format!("If TalosCluster {name} is the duplicate, first make sure that deleting it wipes no machines:"),
                orphan,
            ),
            ClusterReason::DuplicateCluster => self
                .run(
                    format!("If TalosCluster {name} is the duplicate, delete it. The machines are not changed:"),
                    allow,
                )
                .and(Command::new("kubectl delete tcl").arg(name), &self.here),
            ClusterReason::OwnCluster | ClusterReason::ObserveMode => self.run(
                "To finish the deletion without wiping the machines:",
                orphan,
            ),
            ClusterReason::KubernetesUnreachable => self.run(
                "The deletion continues when the Kubernetes API is reachable. To finish it without wiping the machines:",
                orphan,
            ),
            ClusterReason::Held => self.run(
                format!("To confirm the deletion of TalosCluster {name}:"),
                allow,
            ),
            ClusterReason::NoMachines => match pending(MachineRole::ControlPlane, self.group) {
                Some(machine) => self.approve(machine),
                None => self.declare("Create a TalosMachine for each Node"),
            },
            ClusterReason::TearingDown
            | ClusterReason::AllHealthy
            | ClusterReason::AbandonedRemoval
            | ClusterReason::NotWipedSeenAgain => Advice::note(AUTOMATIC),
        }
    }

    /// How to leave `Observe` mode.
    pub(super) fn manage(&self) -> Advice {
        if self.group.cluster.and_then(mode::unknown_effect).is_some() {
            return self.doctor(
                "Previews and Manage mode need a talosconfig with the role os:admin. To see what the agent has:",
            );
        }
        self.run(
            "To let Ichor change machines, set spec.mode to Manage in Git or, without Git, run:",
            mode::manage_command(self.group.name),
        )
    }

    /// Warns that `Observe` mode refuses the command of `advice`, if it does.
    pub(super) fn in_mode(&self, mut advice: Advice) -> Advice {
        const DISRUPTIVE: [&str; 6] = ["reboot", "remove", "replace", "reset", "rollback", "undo"];
        let command = advice.command.as_deref().unwrap_or_default();
        let verb = command
            .strip_prefix("kubectl ichor ")
            .and_then(|rest| rest.split(' ').next());
        if self.group.cluster.is_some_and(TalosCluster::is_observed)
            && verb.is_some_and(|verb| DISRUPTIVE.contains(&verb))
        {
            let note = "In Observe mode, Ichor refuses to change a machine. Use talosctl, or set spec.mode to Manage first.";
            advice.steps.insert(0, Advice::note(note));
        }
        advice
    }

    pub(super) fn credentials(&self) -> Advice {
        self.doctor("After a rotation of the Talos CA, the agent needs a talosconfig from the new CA. To see the commands that renew the talosconfig:")
    }

    pub(super) fn not_wiped(&self, entry: &NotWiped) -> Advice {
        let name = &entry.machine;
        if entry.seen_again_at.is_some() {
            return wipe(format!("Wipe {name}:"), &entry.address);
        }
        self.run(
            format!("If {name} comes back online, Ichor shows how to wipe it. If its disk was destroyed, clear this record:"),
            self.annotate_cluster(names::FORGET, &entry.hardware_uuid),
        )
    }

    pub(super) fn abandoned(&self, entry: &AbandonedRemoval) -> Advice {
        let name = &entry.machine;
        if let Some(address) = &entry.address {
            return wipe(
                format!("Check that {name} is not an etcd member, then wipe it:"),
                address,
            );
        }
        let id = entry.hardware_uuid.as_deref().unwrap_or(&entry.uid);
        self.run(
            format!("Remove and wipe {name} manually, then clear this record:"),
            self.annotate_cluster(names::FORGET, id),
        )
    }

    fn annotate_cluster(&self, key: &str, value: &str) -> Command {
        Command::new("kubectl annotate tcl")
            .arg(self.group.name)
            .arg(format_args!("{key}={value}"))
            .words("--overwrite")
    }
}
