//! Checks that code cannot ignore unknown GitOps ownership.
//!
//! Each program in `compile_fail/` has a twin in `compile_pass/` that is built as part of this
//! test, so the program fails only for the intended reason. The `.stderr` files match the pinned
//! toolchain.

use std::collections::BTreeSet;
use std::path::Path;

macro_rules! twins {
    ($($name:ident),+ $(,)?) => {
        $(
            #[allow(dead_code, clippy::ptr_arg)]
            mod $name;
        )+
        const TWINS: &[&str] = &[$(stringify!($name)),+];
    };
}

twins! {
    default_tracking,
    tracking_as_a_bool,
    tracking_without_its_doubt,
}

/// The call below is ambiguous, and does not compile, if unknown ownership can pass for "not tracked".
trait Doubt<Way> {
    fn no_default_and_no_bool() {}
}
impl<T> Doubt<()> for T {}
impl<T: Default> Doubt<u8> for T {}
impl<T: Into<bool>> Doubt<u16> for T {}
impl<T: Into<Option<ichor_gitops::Tracking>>> Doubt<u32> for T {}
impl<T: std::ops::Not> Doubt<u64> for T {}
impl<T: std::ops::Deref> Doubt<i8> for T {}

#[test]
fn tracking_decision_has_no_default_or_bool_conversion() {
    <ichor_gitops::TrackingDecision as Doubt<_>>::no_default_and_no_bool();
}

fn programs(folder: &str) -> BTreeSet<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests")
        .join(folder);
    std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "rs"))
        .map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect()
}

#[test]
fn every_compile_fail_program_has_a_passing_twin() {
    let twins: BTreeSet<String> = TWINS.iter().map(ToString::to_string).collect();
    assert_eq!(programs("compile_fail"), twins);
    assert_eq!(programs("gitops/compile_pass"), twins);
}
