//! Tests removals that are blocked or canceled during their drain.

mod mind;

use ichor_tests::shared::SharedBed;

static BED: SharedBed = SharedBed::new(ichor_stage::options);
