//! Passes Cargo's profile to the crate, which has no other way to recognize a release build.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=PROFILE={}", std::env::var("PROFILE")?);
    Ok(())
}
