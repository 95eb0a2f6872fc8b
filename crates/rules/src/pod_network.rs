//! Which connections show whether the pod network of one Node works.

use std::net::SocketAddr;

use ichor_api::recovery::PodEndpoint;
use k8s_openapi::api::core::v1::Pod;

use crate::drain::is_agent_app;
use crate::drain::workloads::node_of;

/// The shipped NetworkPolicy lets the agent connect to both ports. A pod that does not listen
/// refuses the connection, which shows the path just as well.
const AGENT_PORT: u16 = 8080;
const DNS_PORT: u16 = 53;

/// Where to connect to a pod, if it is running in the pod network.
pub fn endpoint(pod: &Pod) -> Option<PodEndpoint> {
    let (metadata, status) = (&pod.metadata, pod.status.as_ref()?);
    if pod.spec.as_ref()?.host_network == Some(true)
        || metadata.deletion_timestamp.is_some()
        || status.phase.as_deref() != Some("Running")
    {
        return None;
    }
    let port = if is_agent_app(pod) {
        AGENT_PORT
    } else {
        DNS_PORT
    };
    Some(PodEndpoint {
        namespace: metadata.namespace.clone()?,
        name: metadata.name.clone()?,
        node: node_of(pod)?.to_owned(),
        address: SocketAddr::new(status.pod_ip.as_ref()?.parse().ok()?, port).to_string(),
    })
}

/// Those of the `reachable` pods to which a connection from the Node `source` enters or leaves the
/// Node `changed`. They include the pod of the leader at that time, so a new leader has a path too.
pub fn paths<'e>(
    reachable: &'e [PodEndpoint],
    source: &str,
    changed: &str,
) -> Vec<&'e PodEndpoint> {
    let crosses = |pod: &&PodEndpoint| (pod.node == changed) != (source == changed);
    reachable.iter().filter(crosses).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn on(node: &str, host_network: bool) -> Option<PodEndpoint> {
        let pod = json!({
            "metadata": {"name": "dns", "namespace": "kube-system"},
            "spec": {"nodeName": node, "hostNetwork": host_network, "containers": []},
            "status": {"phase": "Running", "podIP": "fd00::2"},
        });
        endpoint(&serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn only_a_pod_in_the_pod_network_has_an_endpoint() {
        assert_eq!(on("a", false).unwrap().address, "[fd00::2]:53");
        assert_eq!(on("a", true), None);
    }

    #[test]
    fn a_path_has_exactly_one_end_on_the_changed_node() {
        let reachable = ["a", "b", "c"].map(|node| on(node, false).unwrap());
        for (source, changed, expected) in [
            ("a", "a", "bc"),
            ("a", "b", "b"),
            ("a", "d", ""),
            ("d", "a", "a"),
        ] {
            let ends: String = paths(&reachable, source, changed)
                .iter()
                .map(|pod| pod.node.as_str())
                .collect();
            assert_eq!(ends, expected);
        }
    }
}
