//! Generates configuration patches, over a third of them harmful.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use self::End::{Denied, GoesBack, Runs};

/// The expected outcome, the text that a failure message must contain, and the patch.
pub type Template = (End, &'static str, &'static str);

/// The expected outcome of a patch.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum End {
    /// The patch is applied to its machines.
    Runs,
    /// One machine tries the patch and reverts it.
    GoesBack,
    /// Admission denies the patch.
    Denied,
}

/// `@` is replaced with the patch's name and `#` with a unique number. The last two documents have
/// no name, so machines try them one at a time. Only a few machines use them.
pub const ON_WORKERS: [Template; 17] = [
    (Runs, "", "machine: {sysctls: {net.@: #}}"),
    (Runs, "", "machine: {sysctls: {net.@: #, vm.#: 1}}"),
    (Runs, "", "machine: {nodeLabels: {@: a#}}"),
    (Runs, "", "machine: {certSANs: [@-#.example]}"),
    (
        Runs,
        "",
        "machine: {kubelet: {extraConfig: {evictionHard: {@: #}}}}",
    ),
    (Runs, "", "{kind: LinkConfig, name: @, mtu: #}"),
    (
        GoesBack,
        "LinkConfig @",
        "{kind: LinkConfig, name: @, mtu: #, routes: [{gateway: 203.0.113.1}]}",
    ),
    (
        GoesBack,
        "VLANConfig @",
        "{kind: VLANConfig, name: @, vlanID: #, routes: [{gateway: 203.0.113.1}]}",
    ),
    (
        Denied,
        "machine.instal",
        "machine: {instal: {disk: /dev/#}}",
    ),
    (
        Denied,
        "SideroLinkConfig",
        "{kind: SideroLinkConfig, apiUrl: host-#.example}",
    ),
    (
        Denied,
        "type",
        "machine: {type: controlplane, sysctls: {vm.#: 1}}",
    ),
    (Denied, "token", "machine: {token: #}"),
    (Denied, "", "[{op: replace, path: /machine/type, value: #}]"),
    (Denied, "", "#: {{"),
    (Denied, "", "#"),
    (
        GoesBack,
        "ResolverConfig",
        "{kind: ResolverConfig, nameservers: [{address: 203.0.113.1}], searchDomains: {domains: [#]}}",
    ),
    (
        GoesBack,
        "TimeSyncConfig",
        "{kind: TimeSyncConfig, ntp: {servers: [#.invalid]}}",
    ),
];

/// Like [`ON_WORKERS`].
pub const ON_CONTROL_PLANES: [Template; 8] = [
    (Runs, "", "machine: {sysctls: {vm.#: 1}}"),
    (
        Runs,
        "",
        "cluster: {apiServer: {extraArgs: {max-requests-inflight: #}}}",
    ),
    (
        Runs,
        "",
        "cluster: {etcd: {extraArgs: {snapshot-count: #}}}",
    ),
    (
        GoesBack,
        "no-such-argument",
        "cluster: {apiServer: {extraArgs: {no-such-argument: #}}}",
    ),
    (
        GoesBack,
        "node-monitor-period",
        "cluster: {controllerManager: {extraArgs: {node-monitor-period: never#}}}",
    ),
    (
        GoesBack,
        "LinkConfig @",
        "{kind: LinkConfig, name: @, mtu: #, routes: [{gateway: 203.0.113.1}]}",
    ),
    (
        Denied,
        "initial-cluster",
        "cluster: {etcd: {extraArgs: {initial-cluster: #}}}",
    ),
    (Denied, "ca", "cluster: {ca: {crt: #}}"),
];

/// Chooses `count` simultaneous changes for `target`, which is `cp` or the name of a worker.
pub fn round(target: &str, count: usize, random: &mut StdRng) -> Vec<&'static Template> {
    let templates: &[_] = match target {
        "cp" => &ON_CONTROL_PLANES,
        "worker-1" | "worker-6" => &ON_WORKERS,
        _ => &ON_WORKERS[..15],
    };
    // Changes in the same trial are reverted together, so each round has only one such change.
    let is_tried = |(end, _, text): &&Template| *end != Denied && !text.starts_with("machine:");
    let (tried, others): (Vec<_>, Vec<_>) = templates.iter().partition(is_tried);
    let mut all = vec![*tried.choose(random).unwrap()];
    all.extend((1..count).map(|_| *others.choose(random).unwrap()));
    all
}

/// Replaces the placeholders in a text of a [`Template`].
pub fn fill(text: &str, patch_name: &str, number: usize) -> String {
    text.replace('@', patch_name)
        .replace('#', &(1000 + number).to_string())
        .replace("{kind", "{apiVersion: v1alpha1, kind")
}
