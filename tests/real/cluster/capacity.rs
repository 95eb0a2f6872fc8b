//! Limits the nodes that run at a time. Overloaded control planes lose their leases and restart,
//! which adds more load.
//!
//! At most seven nodes run for every two cores, one for every 2 GB of memory, and 14 in all.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

/// Each node needs about 1 GB, and the registry, the clients and the page cache need as much again.
fn nodes_that_fit_in_memory() -> usize {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap();
    let total_kib: usize = memory.split_whitespace().nth(1).unwrap().parse().unwrap();
    (total_kib / 2_000_000).min(14)
}

static CLUSTERS: Mutex<Clusters> = Mutex::new(Clusters {
    running: 0,
    waiting: Vec::new(),
});
static CHANGED: Condvar = Condvar::new();

struct Clusters {
    /// The number of nodes.
    running: usize,
    /// The sizes of the clusters that have not started.
    waiting: Vec<usize>,
}

/// Room for some nodes, until it is dropped.
pub struct Reservation(usize);

/// Waits for room. The largest cluster that fits goes first, because it also takes the longest.
pub fn reserve(nodes: usize) -> Reservation {
    let cores = std::thread::available_parallelism().unwrap().get();
    let capacity = (cores * 7 / 2).min(nodes_that_fit_in_memory());
    CLUSTERS.lock().unwrap().waiting.push(nodes);
    // The other tests register meanwhile.
    std::thread::sleep(Duration::from_millis(200));
    let next = |all: &Clusters| {
        let fits = |size: &&usize| all.running == 0 || all.running + **size <= capacity;
        all.waiting.iter().filter(fits).max().copied()
    };
    let mut all = CHANGED
        .wait_while(CLUSTERS.lock().unwrap(), |all| next(all) != Some(nodes))
        .unwrap();
    let at = all.waiting.iter().position(|size| *size == nodes).unwrap();
    all.running += all.waiting.remove(at);
    CHANGED.notify_all();
    Reservation(nodes)
}

impl Drop for Reservation {
    fn drop(&mut self) {
        CLUSTERS.lock().unwrap().running -= self.0;
        CHANGED.notify_all();
    }
}
