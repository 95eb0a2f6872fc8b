//! The streams, output formats and errors. This layer sends no request.

pub mod error;
pub mod format;
pub mod interrupt;
pub mod io;
pub mod markdown;
pub mod notes;
pub mod output;
pub mod table;
