//! Credentials that do not fit, machines that are not who they should be, and objects
//! that a person wrote by hand: each is told with its cause and the next step, and
//! nothing irreversible is done.

mod credentials;
mod members;
mod objects;
mod who;

use crate::common::BED;
