//! The cost of the periodic health check of a machine.

use std::sync::{Arc, Mutex};

use crate::clock;
use crate::scenarios::steps::with_workers;

#[test]
fn health_check_of_a_worker_makes_nine_talos_calls_and_no_write() {
    with_workers(async |world| {
        // Start halfway between two checks.
        clock::seconds(120).await;
        let before = world.calls_to("worker-1");
        let is_checked = || world.calls_to("worker-1") > before;
        world.until(2, "worker-1 is checked", is_checked).await;
        clock::seconds(30).await;

        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = requests.clone();
        world.api.intercept(move |request| {
            if request.uri().path().contains("/talosmachines/worker-1") {
                log.lock().unwrap().push(request.method().clone());
            }
            None
        });
        let before = world.calls_to("worker-1");
        clock::seconds(5 * 60).await;
        assert_eq!(world.calls_to("worker-1") - before, 5 * 9);
        assert_eq!(*requests.lock().unwrap(), [http::Method::GET; 5]);
    });
}
