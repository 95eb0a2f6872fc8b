//! Handles the objects and records that remain after a removal.

pub mod abandoned;
pub mod recreate;
