//! Carries Talos API access for pods over to a control plane that joins.
//!
//! Any control plane may be the one that renews Talos ServiceAccounts, and it applies its own
//! allow lists. One that joins from an older configuration would let the talosconfigs expire.
//!
//! Every allowed namespace may use every allowed role, so merging two grants can create access
//! that neither gives. Only the grant that all current etcd members share is copied. No field of
//! a Kubernetes object contributes to it, and no single machine can extend it.
//! A configuration that disables access explicitly, with `enabled: false` or an empty list, is unchanged.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use ichor_api::TalosMachine;
use ichor_machine_config::patch_text::documents;
use ichor_rules::etcd::Members;
use ichor_talos::CallError;
use ichor_talos::config::TalosConfig;
use ichor_yaml_edit::File;
use serde_json::{Value, json};

use crate::runtime::context::Context;

const KIND: &str = "KubeTalosAPIAccessConfig";
const FIELD: [&str; 3] = ["machine", "features", "kubernetesTalosAPIAccess"];
const ROLES: &str = "allowedRoles";
const NAMESPACES: &str = "allowedKubernetesNamespaces";

/// Why access cannot be carried over. Never quotes a configuration, which contains keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "cannot read the kubernetesTalosAPIAccess setting of etcd member {0}: the member has no TalosMachine"
    )]
    NoMachine(String),
    #[error("cannot read the kubernetesTalosAPIAccess setting of control plane {0}: {1}")]
    Read(String, CallError),
    #[error(
        "cannot compare the control planes' kubernetesTalosAPIAccess settings: a control plane's configuration is not valid YAML"
    )]
    Parse,
    #[error(
        "cannot add the other control planes' Talos API access to this configuration. Set machine.features.kubernetesTalosAPIAccess in the configuration Secret"
    )]
    Edit,
    #[error(
        "cannot copy the other control planes' Talos API access, because it has a field that this release of Ichor does not know. Give the configuration Secret the same access"
    )]
    UnknownField,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Grant {
    roles: BTreeSet<String>,
    namespaces: BTreeSet<String>,
    /// Written as a document, not as the v1alpha1 field.
    document: bool,
    /// Has a field of a newer Talos, which may restrict the access.
    has_unknown_field: bool,
}

impl Grant {
    /// `None`: the configuration does not mention Talos API access.
    fn parse(configuration: &str) -> Result<Option<Self>, Error> {
        let all = documents(configuration).map_err(|_| Error::Parse)?;
        Ok(all.iter().find_map(|(_, root)| {
            let document = root["kind"] == KIND;
            let access = if document {
                root
            } else {
                FIELD.iter().fold(root, |value, key| &value[key])
            };
            let mut keys = access.as_object()?.keys();
            let known = ["apiVersion", "kind", "enabled", ROLES, NAMESPACES];
            if !document && access["enabled"] != true {
                return Some(Self::default());
            }
            let list = |key: &str| {
                let items = access[key].as_array().into_iter().flatten();
                items.filter_map(Value::as_str).map(str::to_owned).collect()
            };
            Some(Self {
                roles: list(ROLES),
                namespaces: list(NAMESPACES),
                document,
                has_unknown_field: keys.any(|key| !known.contains(&key.as_str())),
            })
        }))
    }

    fn is_empty(&self) -> bool {
        self.roles.is_empty() || self.namespaces.is_empty()
    }

    fn covers(&self, other: &Self) -> bool {
        self.roles.is_superset(&other.roles) && self.namespaces.is_superset(&other.namespaces)
    }

    fn intersect(self, other: Self) -> Self {
        Self {
            roles: &self.roles & &other.roles,
            namespaces: &self.namespaces & &other.namespaces,
            document: self.document && other.document,
            has_unknown_field: self.has_unknown_field || other.has_unknown_field,
        }
    }
}

/// `configuration` with the access that all of `members` grant.
pub(crate) async fn inherit(
    ctx: &Context,
    credentials: &TalosConfig,
    members: &Members,
    machines: &[TalosMachine],
    configuration: &str,
) -> Result<String, Error> {
    let peers = members.all.iter().map(async |member| {
        let name = &member.listed.name;
        let machine = machines.iter().find(|m| m.metadata.name == member.machine);
        let machine = machine.ok_or_else(|| Error::NoMachine(name.clone()))?;
        let failed = |error| Error::Read(name.clone(), error);
        let client = ctx.connect(credentials, &machine.spec.address);
        client
            .map_err(failed)?
            .configuration()
            .await
            .map_err(failed)
    });
    carry_over(configuration, &try_join_all(peers).await?)
}

fn carry_over(configuration: &str, peers: &[String]) -> Result<String, Error> {
    let mut grants = Vec::new();
    for peer in peers {
        grants.push(Grant::parse(peer)?.unwrap_or_default());
    }
    let shared = grants.into_iter().reduce(Grant::intersect);
    let Some(shared) = shared.filter(|shared| !shared.is_empty()) else {
        return Ok(configuration.to_owned());
    };
    match Grant::parse(configuration)? {
        // An empty grant turns access off explicitly.
        Some(own) if own.is_empty() || own.covers(&shared) => Ok(configuration.to_owned()),
        own if own.iter().chain([&shared]).any(|own| own.has_unknown_field) => {
            Err(Error::UnknownField)
        }
        own => write(configuration, own.as_ref(), &shared).ok_or(Error::Edit),
    }
}

/// Replaces `own` with `grant` in the same form: Talos rejects a configuration that has both forms.
fn write(configuration: &str, own: Option<&Grant>, grant: &Grant) -> Option<String> {
    let file = File::read(configuration)?;
    // Talos 1.13 knows neither of these documents.
    let supports_document = file.find(Some("KubeAPIServerConfig")).is_some();
    let mut access = json!({ROLES: grant.roles, NAMESPACES: grant.namespaces});
    if own.map_or(grant.document && supports_document, |own| own.document) {
        access["apiVersion"] = json!("v1alpha1");
        access["kind"] = json!(KIND);
        return Some(file.with_document(file.find(Some(KIND)), &access));
    }
    access["enabled"] = json!(true);
    let main = file.find(None)?;
    match own {
        Some(_) => File::read(&file.unset(main, &FIELD)?)?.set(main, &FIELD, &access),
        None => file.set(main, &FIELD, &access),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: &str = "version: v1alpha1\nmachine:\n    type: controlplane # kept\n";

    fn field(roles: &str, namespaces: &str) -> String {
        format!(
            "{BASE}    features:\n        kubernetesTalosAPIAccess:\n            enabled: true\n            {ROLES}: [{roles}]\n            {NAMESPACES}: [{namespaces}]\n"
        )
    }

    fn document(roles: &str, namespaces: &str) -> String {
        format!(
            "{BASE}---\napiVersion: v1alpha1\nkind: {KIND}\n{ROLES}: [{roles}]\n{NAMESPACES}: [{namespaces}]\n"
        )
    }

    #[track_caller]
    fn assert_joins_with(own: &str, peers: &[String], expected: &str) {
        let values = |text: &str| -> Vec<Value> {
            documents(text)
                .unwrap()
                .into_iter()
                .map(|(_, value)| value)
                .collect()
        };
        let result = carry_over(own, peers).unwrap();
        assert_eq!(values(&result), values(expected));
        assert!(result.starts_with(BASE), "{result}");
    }

    #[test]
    fn access_is_copied_in_a_form_that_the_configuration_supports() {
        for form in [field, document] {
            let peers = [form("os:admin", "ichor")];
            assert_joins_with(BASE, &peers, &field("os:admin", "ichor"));
            let recent = "---\napiVersion: v1alpha1\nkind: KubeAPIServerConfig\n";
            let result = carry_over(&format!("{BASE}{recent}"), &peers).unwrap();
            assert_eq!(
                Grant::parse(&result).unwrap(),
                Grant::parse(&peers[0]).unwrap()
            );
        }
    }

    #[test]
    fn grants_are_never_merged() {
        for form in [field, document] {
            let peers = [
                field("os:admin", "ichor, one"),
                document("os:admin, os:operator", "ichor"),
            ];
            let own = form("os:reader", "kube-system");
            assert_joins_with(&own, &peers, &form("os:admin", "ichor"));
        }
    }

    #[test]
    fn a_grant_with_an_unknown_field_is_neither_replaced_nor_copied() {
        let [own, peer] = ["os:reader", "os:admin"].map(|role| document(role, "ichor"));
        let extended = |text: &str| format!("{text}futureLimit: 1\n");
        for (own, peer) in [(extended(&own), peer.clone()), (own, extended(&peer))] {
            assert!(matches!(
                carry_over(&own, &[peer]),
                Err(Error::UnknownField)
            ));
        }
        let same = extended(&peer);
        assert_eq!(
            carry_over(&same, std::slice::from_ref(&same)).unwrap(),
            same
        );
    }

    #[test]
    fn access_that_a_peer_denies_is_not_copied() {
        let granted = field("os:admin", "ichor");
        for peer in [
            BASE.to_owned(),
            granted.replace("true", "false"),
            field("os:admin", "other"),
        ] {
            assert_eq!(carry_over(BASE, &[granted.clone(), peer]).unwrap(), BASE);
        }
        let unreadable = carry_over(BASE, &[granted, "a: [".to_owned()]);
        assert!(matches!(unreadable, Err(Error::Parse)));
    }

    #[test]
    fn a_configuration_that_disables_or_already_grants_access_is_unchanged() {
        let peers = [field("os:admin", "ichor")];
        for own in [
            peers[0].replace("true", "false"),
            document("", ""),
            document("os:admin", "backup, ichor"),
        ] {
            assert_eq!(carry_over(&own, &peers).unwrap(), own);
        }
    }
}
