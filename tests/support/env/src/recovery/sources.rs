//! Helpers for the tests of a restore's sources.

use crate::recovery::workstation::Workstation;

pub fn copies(workstation: &Workstation) -> Vec<String> {
    let files = workstation.path("ichor-restore").read_dir().unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains("cp-")).collect()
}
