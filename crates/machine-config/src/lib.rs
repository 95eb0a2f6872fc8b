//! Merges TalosConfigPatches and compares them with a machine's record, `status.configuration`.
//!
//! Ichor owns only the paths and list items that patches name. The record keeps each entry's former
//! value, which is restored when no patch sets the entry any more.
//!
//! [`entries()`] reads a patch by Talos' generated types, [`wanted()`] combines the patches of a
//! machine, and [`plan()`] computes its next configuration and record.

pub mod base;
pub mod boot;
mod checks;
mod compare;
mod config;
pub mod data;
mod decode;
pub mod defaults;
pub mod disruption;
mod entries;
mod entry;
mod etcd_arguments;
pub mod extension_services;
pub mod forms;
mod merge;
pub mod network;
pub mod patch_text;
mod plan;
mod record;
pub mod repair;
mod risk;
pub mod schema;
#[cfg(test)]
mod tests;
pub mod unknown;
pub mod virtual_ip;
mod wanted;
pub mod yaml;

pub use self::decode::validate;
pub use self::entries::{
    Edit, Entries, Preview, admit, entries, patch, preview_secret, read, secrets, wait_for_boot,
};
pub use self::entry::{Entry, MOVED, title};
pub use self::plan::{
    Context, NodeChanges, ORDERED_KINDS, Plan, PlanError, Taint, Trial, expected_hold,
    is_in_between, is_unproven, merge_all, plan, without_staged,
};
pub use self::record::codec::{Seal, is_sealed, shown};
pub use self::record::index::RecordIndex;
pub use self::record::migrate::had_other_meaning;
pub use self::record::{
    assumed_record, is_from_patch, is_newer, is_of, is_secret, is_too_new, left_behind, on_record,
    remembered, undecryptable,
};
pub use self::risk::{
    Class, Effect, Risk, Sensitivity, guarded_paths, is_only_image, risk, risk_of_replacing,
};
pub use self::unknown::guards::Consent;
pub use self::wanted::{
    Change, Difference, ParsedPatch, SharedWanted, Wanted, changes, differences, dormancy, due,
    governing, inherit, is_held, retries, wanted,
};
