//! The `kubernetes` Service as pods in the simulated cluster see it: it depends on the control planes.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;

use crate::proxy::faults::Faults;
use crate::sim::Node;

/// Makes the API unavailable while no machine serves it, and throttles the first lists after a restart.
pub(super) fn follow(nodes: Vec<Arc<Node>>, faults: Arc<Faults>) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let mut before = nodes.len();
        loop {
            let serving = nodes.iter().filter(|node| node.serves_api()).count();
            if serving == 0 {
                faults.outage(Duration::from_secs(1));
            } else if serving > before {
                faults.restarted();
            }
            before = serving;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }))
}
