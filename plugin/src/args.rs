//! The argument types that commands share, with their parsers and completions.

pub mod cluster;
pub mod complete;
pub mod machines;
pub mod parse;
pub mod versions;
pub mod write;
