//! Collects the words of Ichor's own source. `kubectl ichor report` keeps only these in messages.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const SOURCES: [&str; 5] = [
    "src",
    "../agent/src",
    "../webhook/src",
    "../crates",
    "../deploy/base",
];

fn main() -> std::io::Result<()> {
    // A missing word is only hidden in a report, so other crates need not trigger a rebuild.
    println!("cargo::rerun-if-changed=src");
    let mut words = BTreeSet::new();
    for source in SOURCES {
        collect(Path::new(source), &mut words)?;
    }
    let directory = std::env::var_os("OUT_DIR").ok_or(std::io::ErrorKind::NotFound)?;
    let file = PathBuf::from(directory).join("vocabulary.txt");
    std::fs::write(file, Vec::from_iter(words).join("\n"))
}

/// Skips tests, whose fixtures contain keys and passwords.
fn collect(path: &Path, words: &mut BTreeSet<String>) -> std::io::Result<()> {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    if name.starts_with("test") {
        return Ok(());
    }
    if path.is_dir() {
        for entry in path.read_dir()? {
            collect(&entry?.path(), words)?;
        }
    } else if path.extension().is_some_and(|e| e == "rs" || e == "yaml") {
        let text = std::fs::read_to_string(path)?.replace("\\n", " ");
        let code = text.split("\nmod tests {").next().unwrap_or_default();
        let all = code.split(|c: char| !c.is_ascii_alphanumeric());
        let named = all.filter(|word| word.starts_with(|c: char| c.is_ascii_alphabetic()));
        words.extend(named.map(str::to_ascii_lowercase));
    }
    Ok(())
}
