//! Tests the removal of machines that are down, unreachable, rebooted or reconfigured.

mod reset;

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;

static BED: SharedBed = SharedBed::new(|| {
    let mut options: BedOptions = ichor_test_env::options();
    // Keep the default ratio, in which an etcd probe may take half of `--send-within`.
    let times = ["--wipe-wait=6s", "--etcd-deadline=2s", "--send-within=4s"];
    options.agent_args.extend(times.map(str::to_owned));
    options
});
