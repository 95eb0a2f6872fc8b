//! Generates and parses the manifests in the test repository.

use std::fmt::Write as _;
use std::path::Path;

use ichor_git_hosts::Repository;
use serde_json::Value;

use super::{APPROVED, BRANCH, FILE, FOLDER};
use crate::bed::NodeInfo;
use crate::bed::objects::{CLUSTER, NAMESPACE};
use crate::error::{BedError, Result};

pub(super) const README: &str = "# infra\n\nWhat is merged here is deployed.\n";

/// A manifest file with one document per machine, including YAML comments.
pub(super) fn machines(nodes: &[NodeInfo]) -> String {
    let mut text = "# The workers of rack 7. Do not edit them in the cluster.\n".to_owned();
    for (index, node) in nodes.iter().enumerate() {
        let (approved, why) = if node.name == APPROVED {
            ("true", "runs since the spring")
        } else {
            ("false", "waits for its second power supply")
        };
        let separator = if index == 0 { "" } else { "---\n" };
        let _ = write!(
            text,
            "{separator}apiVersion: ichor.maesh.dev/v1alpha1\n\
             kind: TalosMachine\n\
             metadata:\n\
             \x20 name: {name}\n\
             \x20 namespace: {NAMESPACE}\n\
             spec:\n\
             \x20 clusterRef:\n\
             \x20   name: {CLUSTER}\n\
             \x20 role: {role}\n\
             \x20 approved: {approved} # {why}\n\
             \x20 address: {address}\n",
            name = node.name,
            role = node.role,
            address = node.address,
        );
    }
    text
}

/// The playground's TalosConfigPatch.
pub(super) fn patch() -> String {
    format!(
        r#"# Log collectors watch many files.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: inotify
  namespace: {NAMESPACE}
spec:
  clusterRef:
    name: {CLUSTER}
  target:
    role: worker
  patch: |
    machine:
      sysctls:
        fs.inotify.max_user_watches: "1048576"
"#
    )
}

/// The initial files of a repository with these machines.
pub(super) fn files(machines: &str) -> [(&str, &str); 2] {
    [(FILE, machines), ("README.md", README)]
}

/// Every document in the deployed folder of the deployed branch.
pub(super) fn deployed(repository: &Repository) -> Result<Vec<Value>> {
    let prefix = format!("{FOLDER}/");
    let mut all = Vec::new();
    for path in repository.files(BRANCH) {
        let is_yaml = Path::new(&path).extension().is_some_and(|e| e == "yaml");
        // The sync deploys every manifest, so a list of them has no effect.
        if path.starts_with(&prefix) && is_yaml && !path.ends_with("/kustomization.yaml") {
            let documents: Vec<Value> =
                serde_saphyr::from_multiple(&repository.text(BRANCH, &path))
                    .map_err(|e| BedError::Refused(format!("{path} in Git cannot be read: {e}")))?;
            all.extend(documents.into_iter().filter(|d| !d.is_null()));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test that cannot go on fails there")]

    use super::*;

    #[test]
    fn initial_repository_has_an_approved_and_a_pending_worker() {
        let node = |name: &str| NodeInfo {
            name: name.to_owned(),
            role: "worker",
            address: "127.0.0.9".to_owned(),
        };
        let text = machines(&[node("m1"), node("m2")]);
        let documents: Vec<Value> = serde_saphyr::from_multiple(&text).unwrap();
        let told: Vec<_> = documents
            .iter()
            .map(|d| {
                (
                    d["metadata"]["name"].as_str(),
                    d["spec"]["approved"].as_bool(),
                )
            })
            .collect();
        assert_eq!(told, [(Some("m1"), Some(true)), (Some("m2"), Some(false))]);
    }
}
