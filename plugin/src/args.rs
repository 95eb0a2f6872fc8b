//! The argument types that commands share, with their parsers and completions.

pub mod cluster;
pub mod complete;
pub mod machines;
pub mod parse;
pub mod versions;
pub mod write;

/// The `after_help` of a command.
macro_rules! examples {
    ($($line:literal),+ $(,)?) => { concat!("Examples:", $("\n  kubectl ichor ", $line),+) };
}
pub(crate) use examples;
