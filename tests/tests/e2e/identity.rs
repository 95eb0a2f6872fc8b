//! Tests invalid credentials, unexpected machines and manually edited objects.

mod credentials;
mod members;
mod objects;
mod who;

use crate::common::BED;
