//! Decides, without I/O, whether the control planes can run a snapshot.

use ichor_backup::contents::{Contents, Member, Objects};
use ichor_backup::encryption_at_rest::Keys;
use ichor_rules::etcd::database::Quota;
use ichor_talos::proto::specs::VolumeType;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;

use super::error::Refusal;
use super::members::host;
use super::survey::Machine;
use crate::probe::authority::Authority;

/// The values of an etcd flag in one configuration.
fn etcd_flag<'a>(documents: &'a [Value], name: &'a str) -> impl Iterator<Item = String> + 'a {
    let values = documents.iter().filter_map(move |d| {
        // A newer Talos configures etcd in documents.
        let is_etcd = d["kind"].as_str().is_some_and(|k| k.starts_with("Etcd"));
        let section = if is_etcd { d } else { &d["cluster"]["etcd"] };
        section["extraArgs"].get(name)
    });
    values.map(|value| {
        let value = value
            .as_array()
            .and_then(|list| list.last())
            .unwrap_or(value);
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    })
}

/// Refuses settings with which a wiped machine would start a cluster of its own.
pub(super) fn configuration(machine: &Machine) -> Result<(), Refusal> {
    for documents in &machine.configurations {
        let is_set =
            |flag| etcd_flag(documents, flag).any(|value| value != "false" && value != "existing");
        let problem = if documents.iter().any(|d| d["machine"]["type"] == "init") {
            "a machine of type init ignores the snapshot. Change machine.type to controlplane"
        } else if [
            "force-new-cluster",
            "initial-cluster",
            "initial-cluster-state",
        ]
        .into_iter()
        .any(is_set)
        {
            "it would form a cluster of its own. Remove force-new-cluster, initial-cluster and initial-cluster-state from cluster.etcd.extraArgs"
        } else {
            continue;
        };
        return Err(Refusal::Unsuitable(machine.name.clone(), problem));
    }
    Ok(())
}

/// Returns etcd's quota, if `bytes` of data fit into it.
pub(super) fn quota(machine: &Machine, bytes: u64) -> Result<u64, Refusal> {
    let [running, next] = machine.configurations.each_ref().map(|documents| {
        let quota = Quota::from_argument(etcd_flag(documents, Quota::ARGUMENT).next().as_deref());
        quota.bytes().map_or(u64::MAX, i64::unsigned_abs)
    });
    Some(running.min(next))
        .filter(|quota| bytes < *quota)
        .ok_or_else(|| Refusal::Quota(machine.name.clone(), bytes))
}

/// The smallest partition that holds etcd's data.
pub(super) fn partition(machine: &Machine) -> Result<&'static str, Refusal> {
    let volume = |id: &str| machine.volumes.iter().find(|volume| volume.id == id);
    let is_dedicated = volume("ETCD").is_some_and(|volume| volume.kind != VolumeType::Directory);
    let name = if is_dedicated { "ETCD" } else { "EPHEMERAL" };
    if volume(name).is_some_and(|volume| !volume.location.is_empty()) {
        return Ok(name);
    }
    let problem =
        "etcd's data is not on a partition that Talos can wipe. Check: talosctl get volumestatus";
    Err(Refusal::Unsuitable(machine.name.clone(), problem))
}

/// etcd reads databases of its own minor version and of the previous one.
pub(super) fn version(machine: &Machine, storage_version: Option<&str>) -> Result<(), Refusal> {
    let minor = |version: &str| {
        version
            .trim_start_matches('v')
            .strip_prefix("3.")?
            .split('.')
            .next()?
            .parse::<u32>()
            .ok()
    };
    let stored = storage_version.unwrap_or("3.5.0");
    let image = machine.etcd_image.as_deref().unwrap_or("unknown");
    let tag = image
        .split('@')
        .next()
        .and_then(|name| name.rsplit(':').next());
    let versions = tag.and_then(minor).zip(minor(stored));
    if versions.is_some_and(|(running, stored)| matches!(running.checked_sub(stored), Some(0 | 1)))
    {
        return Ok(());
    }
    Err(Refusal::Version {
        machine: machine.name.clone(),
        stored: stored.to_owned(),
        image: image.to_owned(),
    })
}

pub(super) fn encryption(machine: &Machine, contents: &Contents) -> Result<(), Refusal> {
    let mut keys = machine
        .configurations
        .iter()
        .map(|documents| Keys::of_machine(documents));
    keys.try_for_each(|keys| contents.check_encryption(&keys))
        .map_err(|error| Refusal::Encryption(machine.name.clone(), error))
}

fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).flatten().collect()
}

/// The Kubernetes CA in a machine configuration.
fn authority(documents: &[Value]) -> Option<CertificateDer<'static>> {
    certificates(&Authority::of(documents).issuing?)
        .into_iter()
        .next()
}

/// Uses the best available evidence: the Kubernetes CA, the UID of `kube-system` on the
/// survivors, or the members' addresses.
pub(super) fn identity(
    machines: &[Machine],
    source: &Objects,
    members: &[Member],
    survivors: &[Objects],
) -> Result<(), Refusal> {
    let trusted = certificates(source.authorities.as_bytes());
    let configurations = machines
        .iter()
        .flat_map(|m| std::iter::repeat(&m.name).zip(&m.configurations));
    let authorities: Vec<_> = configurations
        .filter_map(|(name, documents)| Some((name, authority(documents)?)))
        .collect();
    let uids: Vec<_> = survivors
        .iter()
        .filter_map(|objects| objects.cluster_uid.as_ref())
        .collect();
    let problem = if !trusted.is_empty() && !authorities.is_empty() {
        let other = authorities
            .iter()
            .find(|(_, authority)| !trusted.contains(authority));
        other.map(|(name, _)| format!("{name} has a different Kubernetes CA"))
    } else if uids.is_empty() {
        let mut urls = members.iter().flat_map(|member| &member.peer_urls);
        let is_known = urls.any(|url| machines.iter().any(|m| host(&m.address) == host(url)));
        (!is_known).then(|| "its Kubernetes CA cannot be compared, and none of its members has an address in --nodes".to_owned())
    } else {
        let is_known = source.cluster_uid.iter().any(|uid| uids.contains(&uid));
        (!is_known).then(|| "its namespace kube-system has a different UID".to_owned())
    };
    problem.map(Refusal::OtherCluster).map_or(Ok(()), Err)
}
