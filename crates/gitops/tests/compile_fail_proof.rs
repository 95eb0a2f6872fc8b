//! Compiles the programs in `compile_fail`. trybuild builds their dependencies again.

#[test]
fn unknown_ownership_cannot_be_ignored() {
    trybuild::TestCases::new().compile_fail("tests/compile_fail/*.rs");
}
