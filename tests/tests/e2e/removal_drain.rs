//! Tests removals that are blocked or canceled during their drain.

mod blocked;
mod data;
mod lock;
mod mind;

use ichor_tests::bed::BedOptions;
use ichor_tests::shared::SharedBed;

use crate::common;

static BED: SharedBed = SharedBed::new(|| {
    let mut options: BedOptions = common::options();
    // Shorten the one-hour hold so that a test can wait for it.
    options.agent_args.push("--hold-after=30s".to_owned());
    options
});
