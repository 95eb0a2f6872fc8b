//! Tests Kubernetes upgrades. Each test first resets the machines to their original version.

mod faults;

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;

static BED: SharedBed = SharedBed::slow(|| {
    let mut options = BedOptions {
        workers: 2,
        ..ichor_test_env::options()
    };
    options
        .agent_args
        .extend(["--hold-after=20m", "--configuration-boot=90s"].map(str::to_owned));
    options
});
