//! Evaluates Talos' ingress firewall. Talos keeps established connections, so a trial cannot.
//!
//! All of a machine's firewall changes are withheld if a port newly closes to every known address of a peer: its
//! `spec.address`, its etcd peer URLs and its Node's addresses. If one address keeps access, or KubeSpan is enabled,
//! the agent only warns. `config plan` and `approve` know only the rules in patches, and no Node addresses.

use std::fmt;
use std::net::IpAddr;

use ichor_api::TalosMachine;
use ichor_api::machine::EntryState;
use ichor_text::abridged;
use ipnet::IpNet;
use serde_json::Value;

use super::{Check, Host, Surroundings, items};
use crate::config::Config;
use crate::record::{codec, owned_value};
use crate::risk::covers;
use crate::schema::LEGACY;
use crate::{Entry, Wanted, is_of, on_record};

const RULE: &str = "NetworkRuleConfig";
const DEFAULT_ACTION: &str = "NetworkDefaultActionConfig";

/// The default port of the API server.
const API_SERVER: u64 = 6443;

/// Each service with its TCP ports, and what happens without them.
const SERVICES: [(Check, &[u64], &str); 5] = [
    (
        Check::Etcd,
        &[2379, 2380],
        "an etcd member could not rejoin after a restart",
    ),
    (
        Check::Trustd,
        &[50001],
        "a worker could not get its Talos API certificate",
    ),
    (
        Check::Kubelet,
        &[10250],
        "kubectl logs and kubectl exec would fail",
    ),
    (
        Check::ApiServer,
        &[API_SERVER],
        "kubelets and pods there could not connect to this API server again",
    ),
    (
        Check::Apid,
        &[50000],
        "neither talosctl nor an agent on that control plane could reach this machine",
    ),
];

/// Whether a kind, or the title of an entry, belongs to the firewall.
pub fn is_part(name: &str) -> bool {
    matches!(name.split(' ').next(), Some(RULE | DEFAULT_ACTION))
}

/// The rules of one machine. The default admits everything.
#[derive(Debug, Default, PartialEq)]
pub struct Firewall {
    blocks: bool,
    rules: Vec<Value>,
    /// Traffic through KubeSpan passes no rule.
    has_kubespan: bool,
    api_port: Option<u64>,
}

/// Why a closed port may do no harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    KubeSpan,
    OtherAddress,
    NoAddress,
}

/// A service that a change closes to some peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closure {
    /// The service.
    pub check: Check,
    ports: Vec<String>,
    peers: Vec<String>,
    consequence: &'static str,
    doubt: Option<Doubt>,
}

impl Closure {
    /// Whether the change closes the service to every known address of a peer.
    pub fn is_certain(&self) -> bool {
        self.doubt.is_none()
    }
}

impl fmt::Display for Closure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.ports.len() == 1 {
            "port"
        } else {
            "ports"
        };
        let ports = format!("TCP {noun} {}", self.ports.join(" and "));
        let peers = abridged(&self.peers, 3);
        let cause = match self.doubt {
            None => format!("would close {ports} to {peers}, so"),
            Some(Doubt::KubeSpan) => {
                format!("closes {ports} to {peers}. If their traffic bypasses KubeSpan,")
            }
            Some(Doubt::OtherAddress) => {
                format!("closes {ports} to some addresses of {peers}. If one of them is in use,")
            }
            Some(Doubt::NoAddress) => {
                format!("limits {ports}, and no IP address of {peers} is known. Without access,")
            }
        };
        write!(f, "the firewall {cause} {}", self.consequence)
    }
}

impl Firewall {
    pub(crate) fn of(config: &Config) -> Self {
        let rules = config.iter().filter(|(entry, _)| entry.map == RULE);
        let kubespan = config.field("KubeSpanConfig", "enabled");
        let kubespan = kubespan.or(config.field(LEGACY, "machine.network.kubespan.enabled"));
        let api_port = config.field("KubeAPIServerConfig", "apiPort");
        let api_port = api_port.or(config.field(LEGACY, "cluster.controlPlane.localAPIServerPort"));
        Self {
            blocks: config
                .field(DEFAULT_ACTION, "ingress")
                .is_some_and(|a| a == "block"),
            rules: rules.map(|(_, rule)| rule.clone()).collect(),
            has_kubespan: kubespan.is_some_and(|enabled| enabled == true),
            api_port: api_port.and_then(Value::as_u64).filter(|port| *port != 0),
        }
    }

    /// The part of the firewall that the patches in the machine's record have set.
    pub fn recorded(machine: &TalosMachine) -> Option<Self> {
        let running = on_record(machine)
            .iter()
            .filter(|entry| entry.state != EntryState::Failed);
        let values = running.filter_map(|entry| Some((Entry::of(entry), owned_value(entry)?)));
        Self::patched(machine, values)
    }

    /// The part of the firewall that `wanted` sets. `None` if a Secret holds some of it.
    pub fn wanted(machine: &TalosMachine, wanted: &Wanted) -> Option<Self> {
        let values = wanted
            .iter()
            .map(|(entry, (value, _))| (entry.clone(), value.as_str()));
        Self::patched(machine, values)
    }

    fn patched<'v>(
        machine: &TalosMachine,
        values: impl Iterator<Item = (Entry, &'v str)>,
    ) -> Option<Self> {
        let is_read = |entry: &Entry| {
            is_part(&entry.map)
                || covers(
                    "KubeSpanConfig machine.network.kubespan KubeAPIServerConfig cluster.controlPlane",
                    &entry.map,
                )
        };
        let mut config = Config::blank();
        for (entry, value) in values.filter(|(entry, _)| is_read(entry)) {
            let recorded = on_record(machine).iter().find(|old| is_of(old, &entry));
            let original = recorded.and_then(|old| old.before.as_deref());
            if codec::is_sealed(value) || original.is_some_and(codec::is_sealed) {
                return None;
            }
            let base = codec::merged(&entry, None, original);
            config.set(&entry, codec::merged(&entry, base, Some(value)));
        }
        Some(Self::of(&config))
    }

    fn rules_for(&self, port: u64) -> impl Iterator<Item = &Value> {
        let has_port = move |range: &Value| {
            let text = range
                .as_str()
                .map_or_else(|| range.to_string(), str::to_owned);
            let mut ends = text.split('-').filter_map(|end| end.trim().parse().ok());
            ends.next()
                .is_some_and(|low: u64| (low..=ends.next().unwrap_or(low)).contains(&port))
        };
        self.rules.iter().filter(move |rule| {
            let selector = &rule["portSelector"];
            let protocol = selector["protocol"].as_str().unwrap_or_default();
            protocol.eq_ignore_ascii_case("tcp") && items(&selector["ports"]).any(has_port)
        })
    }

    fn admits(&self, port: u64, source: IpAddr) -> bool {
        // Talos subtracts each `except` from all subnets of the rule.
        let has = |rule: &Value, field: &str| {
            let mut subnets = items(&rule["ingress"]).filter_map(|item| item[field].as_str());
            subnets.any(|subnet| subnet.parse().is_ok_and(|net: IpNet| net.contains(&source)))
        };
        let matches = |rule: &Value| has(rule, "subnet") && !has(rule, "except");
        if self.blocks {
            self.rules_for(port).any(matches)
        } else {
            self.rules_for(port).all(matches)
        }
    }

    /// Whether `peer` loses some access to `port` that it had `before`.
    fn narrows(&self, before: &Self, port: u64, peer: &Host) -> bool {
        if peer.addresses.is_empty() {
            let is_limited = self.blocks || self.rules_for(port).next().is_some();
            let is_same =
                self.blocks == before.blocks && self.rules_for(port).eq(before.rules_for(port));
            return is_limited && !is_same;
        }
        let mut addresses = peer.addresses.iter();
        addresses.any(|&address| before.admits(port, address) && !self.admits(port, address))
    }

    fn doubt(&self, port: u64, peer: &Host) -> Option<Doubt> {
        if self.has_kubespan {
            Some(Doubt::KubeSpan)
        } else if peer.addresses.iter().any(|&a| self.admits(port, a)) {
            Some(Doubt::OtherAddress)
        } else {
            let has_rule = self.rules_for(port).next().is_some();
            (peer.addresses.is_empty() && has_rule).then_some(Doubt::NoAddress)
        }
    }

    /// The services that peers lose if these rules replace those `before`.
    pub fn closures(&self, before: &Self, around: &Surroundings) -> Vec<Closure> {
        let each = SERVICES
            .into_iter()
            .filter_map(|(check, ports, consequence)| {
                let is_client = |peer: &&Host| match check {
                    Check::Kubelet | Check::Apid => peer.is_control_plane,
                    Check::ApiServer => around.host.is_control_plane,
                    _ => {
                        around.host.is_control_plane
                            && peer.is_control_plane == (check == Check::Etcd)
                    }
                };
                let configured = self.api_port.filter(|_| check == Check::ApiServer);
                let ports = configured.as_ref().map_or(ports, std::slice::from_ref);
                let clients = around.peers.iter().filter(is_client);
                let mut closed: Vec<_> = clients
                    .flat_map(|peer| ports.iter().map(move |&port| (port, peer)))
                    .filter(|&(port, peer)| self.narrows(before, port, peer))
                    .collect();
                let doubt = closed
                    .iter()
                    .map(|&(port, peer)| self.doubt(port, peer))
                    .min()?;
                closed.retain(|&(port, peer)| self.doubt(port, peer) == doubt);
                let ports = ports
                    .iter()
                    .filter(|port| closed.iter().any(|c| c.0 == **port));
                let mut peers: Vec<_> = closed.iter().map(|(_, peer)| peer.name.clone()).collect();
                peers.dedup();
                Some(Closure {
                    check,
                    ports: ports.map(u64::to_string).collect(),
                    peers,
                    consequence,
                    doubt,
                })
            });
        each.collect()
    }
}

/// Why a machine's firewall changes are held, if one of `closures` is certain.
pub fn refusal(closures: &[Closure]) -> Option<String> {
    let certain = closures.iter().filter(|closure| closure.is_certain());
    let (causes, names): (Vec<_>, Vec<_>) =
        certain.map(|c| (c.to_string(), c.check.name())).unzip();
    names.first()?;
    Some(format!(
        "{}. Correct the rules. If these machines connect from other addresses, add this to a patch of the machine: spec.allow: [{}]",
        causes.join("; "),
        names.join(", ")
    ))
}
