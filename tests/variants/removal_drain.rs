//! Tests removals that are blocked or canceled during their drain.

mod mind;

use ichor_bed::shared::SharedBed;

static BED: SharedBed = SharedBed::new(ichor_test_env::options);
