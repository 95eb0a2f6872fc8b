//! Converts talhelper's own fields to the Talos settings that it generates for a Talos version.
//!
//! Before Talos 1.14, `nodeLabels` replaces a control plane's default label
//! `node.kubernetes.io/exclude-from-external-load-balancers`, so the patch deletes that label. Releases of talhelper
//! that were built with a prerelease of Talos 1.14 drop `additionalApiServerCertSans` for that version. The import
//! keeps those names, and `--against` reports the difference.

use ichor_api::MachineRole;

use super::links;
use crate::problem::Problem;
use crate::project::Content;
use crate::tree::{Node, deletion, document, map, plain, quoted};

const LOAD_BALANCERS: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

pub struct Patch {
    pub has_network_documents: bool,
    has_kubernetes_documents: bool,
    main: Node,
    documents: Vec<Node>,
}

impl From<Patch> for Content {
    fn from(mut patch: Patch) -> Self {
        patch.documents.insert(0, patch.main);
        patch.documents.into()
    }
}

pub fn list(value: &Node) -> Result<&[Node], Problem> {
    match value {
        Node::List(_) | Node::Null => Ok(value.elements()),
        _ => Err(Problem::Expected("a list")),
    }
}

impl Patch {
    pub fn new(minor: u32) -> Self {
        Self {
            has_network_documents: minor >= 12,
            has_kubernetes_documents: minor >= 14,
            main: Node::Null,
            documents: Vec::new(),
        }
    }

    /// Sets a field of the only document of a kind.
    pub fn put(&mut self, kind: &str, path: &str, value: &Node) {
        match self
            .documents
            .iter_mut()
            .find(|document| document.at("kind").string() == kind)
        {
            Some(document) => document.put(path, value),
            None if value.is_blank() => {}
            None => self.documents.push(document(kind, [(path, value)])),
        }
    }

    /// Adds one document for each item, with the fields that talhelper copies.
    fn named(&mut self, kind: &str, items: &Node, fields: &[&str]) -> Result<(), Problem> {
        for item in list(items)? {
            let fields = ["name"]
                .iter()
                .chain(fields)
                .map(|field| (*field, item.at(field)));
            self.documents.push(document(kind, fields));
        }
        Ok(())
    }

    pub fn hostname(&mut self, name: &Node) {
        if self.has_network_documents {
            self.documents.push(document(
                "HostnameConfig",
                [("auto", &quoted("off")), ("hostname", name)],
            ));
        } else {
            self.main.put("machine.network.hostname", name);
        }
    }

    pub fn cluster_field(
        &mut self,
        field: &str,
        value: &Node,
        role: MachineRole,
    ) -> Result<(), Problem> {
        let is_worker = role == MachineRole::Worker;
        match field {
            "additionalMachineCertSans" => self.main.put("machine.certSANs", value),
            "additionalApiServerCertSans" | "inlineManifests" | "cniConfig" if is_worker => {}
            "additionalApiServerCertSans" if self.has_kubernetes_documents => {
                self.put("KubeAPIServerConfig", "certExtraSANs", value);
            }
            "additionalApiServerCertSans" => self.main.put("cluster.apiServer.certSANs", value),
            "allowSchedulingOnControlPlanes" | "allowSchedulingOnMasters" => {
                if value.is_true() && !is_worker {
                    self.main
                        .put("cluster.allowSchedulingOnControlPlanes", &plain(true));
                }
            }
            "inlineManifests" => self.main.put("cluster.inlineManifests", value),
            "domain" => self.network("dnsDomain", value),
            "clusterPodNets" => self.network("podSubnets", value),
            "clusterSvcNets" => self.network("serviceSubnets", value),
            "cniConfig" if self.has_kubernetes_documents && value.is_set() => self.cni(value),
            "cniConfig" => self.main.put("cluster.network.cni", value),
            _ => return Err(Problem::UnknownField),
        }
        Ok(())
    }

    fn network(&mut self, field: &str, value: &Node) {
        if self.has_kubernetes_documents {
            self.put("KubeNetworkConfig", field, value);
        } else {
            self.main.put(&format!("cluster.network.{field}"), value);
        }
    }

    fn cni(&mut self, cni: &Node) {
        let name = cni.at("name").string();
        if name == "flannel" {
            for field in ["extraArgs", "kubeNetworkPoliciesEnabled"] {
                self.put("KubeFlannelCNIConfig", field, cni.at("flannel").at(field));
            }
        } else {
            self.put("KubeFlannelCNIConfig", "$patch", &quoted("delete"));
        }
        if name == "custom" {
            self.main.put("cluster.extraManifests", cni.at("urls"));
        }
    }

    pub fn node_field(
        &mut self,
        field: &str,
        value: &Node,
        role: MachineRole,
    ) -> Result<(), Problem> {
        let has_default_label = role == MachineRole::ControlPlane && !self.has_kubernetes_documents;
        match field {
            // talhelper replaces the generated labels.
            "nodeLabels" if has_default_label && matches!(value, Node::Map(_)) => {
                let mut labels = value.clone();
                if labels.get(LOAD_BALANCERS).is_none() {
                    *labels.slot(LOAD_BALANCERS) = deletion();
                }
                self.main.put("machine.nodeLabels", &labels);
            }
            "nodeLabels" | "nodeAnnotations" | "nodeTaints" | "certSANs" => {
                self.main.put(&format!("machine.{field}"), value);
            }
            "installDisk" => self.main.put("machine.install.disk", value),
            "installDiskSelector" => self.main.put("machine.install.diskSelector", value),
            "machineDisks" => self.main.put("machine.disks", value),
            "machineFiles" => self.main.put("machine.files", value),
            "kernelModules" => self.main.put("machine.kernel.modules", value),
            "disableSearchDomain" if !value.is_true() => {}
            "disableSearchDomain" if self.has_network_documents => self.put(
                "ResolverConfig",
                "searchDomains.disableDefault",
                &plain(true),
            ),
            "nameservers" if self.has_network_documents => {
                let servers = list(value)?
                    .iter()
                    .map(|address| map([("address", address)]));
                self.put(
                    "ResolverConfig",
                    "nameservers",
                    &Node::List(servers.collect()),
                );
            }
            "disableSearchDomain" | "nameservers" => {
                self.main.put(&format!("machine.network.{field}"), value);
            }
            "networkInterfaces" if self.has_network_documents => {
                self.documents.extend(links::documents(list(value)?)?);
            }
            "networkInterfaces" => self.main.put("machine.network.interfaces", value),
            "ingressFirewall" => {
                self.named(
                    "NetworkRuleConfig",
                    value.at("rules"),
                    &["portSelector", "ingress"],
                )?;
                self.put(
                    "NetworkDefaultActionConfig",
                    "ingress",
                    value.at("defaultAction"),
                );
            }
            "extensionServices" => self.named(
                "ExtensionServiceConfig",
                value,
                &["configFiles", "environment"],
            )?,
            "volumes" => self.named("VolumeConfig", value, &["provisioning", "encryption"])?,
            "userVolumes" => self.named(
                "UserVolumeConfig",
                value,
                &["volumeType", "provisioning", "filesystem", "encryption"],
            )?,
            _ => return Err(Problem::UnknownField),
        }
        Ok(())
    }
}
