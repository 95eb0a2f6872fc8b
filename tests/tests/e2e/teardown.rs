//! The end of a cluster, of its namespace, and of a removal that somebody broke off.

mod abandoned;
mod cluster;
mod namespace;
mod replaced;

use crate::common::BED;
