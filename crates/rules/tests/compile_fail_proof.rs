//! Compiles the programs in `compile_fail`. trybuild builds their dependencies again.

#[test]
fn counts_without_a_direct_read_fail_to_compile() {
    trybuild::TestCases::new().compile_fail("tests/compile_fail/*.rs");
}
