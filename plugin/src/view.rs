//! From objects to what a person reads. Pure: fixed objects and a fixed time give the
//! same text.

pub mod advice;
pub mod doctor;
pub mod drain;
pub mod history;
pub mod init;
pub mod reachability;
pub mod removal;
pub mod status;
pub mod talos_account;
#[cfg(test)]
mod tests;
pub mod trouble;
pub mod why;
