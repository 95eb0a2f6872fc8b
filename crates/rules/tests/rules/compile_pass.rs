//! Checks that code cannot bypass a fresh count.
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
    call_a_cached_list_fresh,
    count_a_cached_list,
    declared_count_from_a_list,
    default_count,
    direct_reader_from_a_store,
    forge_the_count,
    keep_a_copy_of_the_count,
    quorum_from_a_number,
    raise_the_count,
    write_through_the_direct_reader,
}

/// If `T` can be cloned, defaulted or (de)serialized, it gets a second `Is` implementation, which
/// makes the call below ambiguous and fails the build. A `compile_fail` program would be brittle
/// here, because its error lists whichever types implement the trait.
trait Is<Way> {
    fn no_copy_and_no_stored_value() {}
}
impl<T> Is<()> for T {}
impl<T: Clone> Is<u8> for T {}
impl<T: Default> Is<u16> for T {}
impl<T: serde::de::DeserializeOwned> Is<u32> for T {}
impl<T: serde::Serialize> Is<u64> for T {}

#[test]
fn count_cannot_be_cloned_or_serialized() {
    <ichor_rules::ApprovedControlPlanes as Is<_>>::no_copy_and_no_stored_value();
    <ichor_k8s::reader::FreshMachines as Is<_>>::no_copy_and_no_stored_value();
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
fn every_program_that_must_not_compile_has_a_twin_that_does() {
    let twins: BTreeSet<String> = TWINS.iter().map(ToString::to_string).collect();
    assert_eq!(programs("compile_fail"), twins);
    assert_eq!(programs("rules/compile_pass"), twins);
}
