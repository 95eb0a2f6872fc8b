//! The host on which tests run: its programs, processes and deadlines.

pub mod advice;
pub mod assets;
pub mod error;
pub mod parts;
pub mod process;
pub mod secrets;
pub mod wait;

pub use error::{BedError, Result};
