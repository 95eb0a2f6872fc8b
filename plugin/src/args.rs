//! The argument types that commands share, with their parsers and completions.

pub mod complete;
pub mod machines;
pub mod parse;
pub mod versions;
