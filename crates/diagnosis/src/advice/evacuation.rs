//! Advice for moving the data that blocks a wipe.

use ichor_api::TalosCluster;
use ichor_api::storage::DriverMode;
use ichor_rules::evacuation::Evacuation;
use ichor_text::printable;
use ichor_text::shell::Command;
use serde_json::json;

use super::{Advice, edit};
use crate::Given;
use crate::objects::namespace_of;

impl Advice {
    /// Puts the ways to move the data before this advice, which accepts its loss.
    #[must_use]
    pub fn after_evacuations(
        self,
        evacuations: &[Evacuation],
        cluster: Option<&TalosCluster>,
        given: &Given,
    ) -> Self {
        let (mut steps, mut reverses) = (Vec::new(), Vec::new());
        for evacuation in evacuations {
            match evacuation {
                Evacuation::Longhorn { namespace, node } => {
                    let run = |text, evicts: bool| {
                        let spec = json!({"spec": {"allowScheduling": !evicts, "evictionRequested": evicts}});
                        Self::run(
                            text,
                            Command::new("kubectl patch")
                                .object("nodes.longhorn.io", node)
                                .merge_patch(&spec),
                            &given.named(namespace),
                        )
                    };
                    steps.push(run("Let Longhorn move the replicas to other Nodes. Afterward, a removal that has begun continues, or you can run the command again:", true));
                    reverses.push(run("To let Longhorn use the Node again:", false));
                }
                Evacuation::Ceph { namespace, osds } => {
                    // Rook's plugin passes everything after `ceph` on, so the flags come first.
                    let run = |text, words: &str| {
                        let ids: Vec<_> = osds.iter().map(u32::to_string).collect();
                        Self::run(
                            text,
                            Command::new("kubectl rook-ceph"),
                            &format!("{} {words} {}", given.named(namespace), ids.join(" ")),
                        )
                    };
                    steps.push(run("Let Ceph move the data. The other hosts must fit all copies of every pool, including the manager's pool:", "ceph osd out"));
                    steps.push(run("Once the OSDs are empty, stop and purge them with Rook, so that they no longer block the removal. To check whether they are empty:", "ceph osd safe-to-destroy"));
                    reverses.push(run(
                        "To move the data back, before the purge:",
                        "ceph osd in",
                    ));
                }
                Evacuation::LonghornRebuild { namespace } => steps.push(Self::run(
                    "Wait until Longhorn has copied the data. To see the state of its volumes:",
                    Command::new("kubectl get volumes.longhorn.io"),
                    &given.named(namespace),
                )),
                Evacuation::CephRepair { namespace } => steps.push(Self::run(
                    "Ceph needs enough healthy daemons on other machines first. To see its current problems:",
                    Command::new("kubectl rook-ceph"),
                    &format!("{} ceph health detail", given.named(namespace)),
                )),
                Evacuation::CephMonitors => steps.push(Self::note(
                    "Set spec.mon.count of the CephCluster to 3, and wait until Rook has started monitors on other Nodes.",
                )),
                Evacuation::CephHosts => steps.push(Self::note(
                    "To keep the redundancy of Ceph's pools, first add a Node with an OSD.",
                )),
                Evacuation::UnknownDriver(driver) => steps.extend(cluster.map(|cluster| {
                    let text = format!(
                        "If that driver stores data outside the cluster, add \"{}: External\" to spec.storage.drivers",
                        printable(driver)
                    );
                    let spec = json!({"storage": {"drivers": {driver: DriverMode::External}}});
                    let here = given.at(namespace_of(&cluster.metadata));
                    edit(("tcl", cluster), &text, &spec, &here).risky()
                })),
                Evacuation::Nowhere => steps.push(Self::note(
                    "No other Node can take the data. Add a Node with a disk, or change the layout so that the data spans several Nodes.",
                )),
            }
        }
        let Some(last) = steps.pop() else { return self };
        reverses.extend(self.choices());
        Self {
            steps,
            alternatives: reverses,
            ..last
        }
    }
}
