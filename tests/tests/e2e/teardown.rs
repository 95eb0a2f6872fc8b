//! The end of a cluster, of its namespace, and of a removal that somebody broke off.

mod abandoned;
mod cluster;
mod namespace;
mod replaced;

use ichor_tests::shared::SharedBed;

use crate::common;

static BED: SharedBed = SharedBed::new(common::options);
