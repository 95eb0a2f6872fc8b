//! A removal from its beginning to its end, and what stands in its way at its beginning.

mod order;
mod refusals;

use ichor_tests::shared::SharedBed;

use crate::common;

static BED: SharedBed = SharedBed::new(common::options);
