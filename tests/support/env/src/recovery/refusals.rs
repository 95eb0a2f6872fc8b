//! Helpers for the tests of refused restores.

use std::fs;

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity;

use crate::recovery::workstation::Workstation;

/// Writes a new private key to the file `name`, and encrypts `plain` to it.
#[allow(deprecated, reason = "talos-backup uses X25519 keys")]
pub fn encrypt(workstation: &Workstation, name: &str, plain: &[u8]) -> Vec<u8> {
    let identity = Identity::generate();
    fs::write(workstation.path(name), identity.to_string().expose_secret()).unwrap();
    age::encrypt(&identity.to_public(), plain).unwrap()
}
