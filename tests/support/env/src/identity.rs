//! Helpers for the tests of unexpected machines and invalid objects.

pub mod objects;
