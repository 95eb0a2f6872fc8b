//! Asks whether DNS servers respond to the agent's pod.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::select_ok;

use crate::runtime::context::Context;

/// Two attempts allow for one lost packet, and fit in the final check before a call.
const ATTEMPTS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(1);

/// Whether any of `servers` sends a response, even an error.
pub async fn responds(ctx: &Context, servers: &[IpAddr], domain: &str) -> bool {
    if servers.is_empty() {
        return false;
    }
    for _ in 0..ATTEMPTS {
        let ask = |server: &IpAddr| (ctx.ask_udp)(SocketAddr::new(*server, 53), query(domain));
        let first = tokio::time::timeout(TIMEOUT, select_ok(servers.iter().map(ask)));
        if first.await.is_ok_and(|result| result.is_ok()) {
            return true;
        }
    }
    false
}

/// A query for a name that the cluster's DNS resolves without an upstream server.
fn query(domain: &str) -> Vec<u8> {
    // An ID, the flag "recursion desired", and one question
    let mut message = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in format!("kubernetes.default.svc.{domain}").split_terminator('.') {
        message.push(u8::try_from(label.len()).unwrap_or_default());
        message.extend(label.bytes());
    }
    // The root label, type A, class IN
    message.extend([0, 0, 1, 0, 1]);
    message
}
