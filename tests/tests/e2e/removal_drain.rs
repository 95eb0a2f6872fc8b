//! Tests removals that are blocked or canceled during their drain.

mod blocked;
mod data;
mod lock;
mod mind;

use ichor_tests::shared::SharedBed;

use crate::common;

static BED: SharedBed = SharedBed::new(common::options);
