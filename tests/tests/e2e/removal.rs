//! A removal from its beginning to its end, and what stands in its way at its beginning.

mod order;
mod refusals;

use crate::common::BED;
