//! Reads input files, and decrypts them with the user's `sops`.

use std::fs::{DirEntry, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use ichor_api::config_patch::PATCH_LIMIT;
use ichor_text::decode;
use ichor_text::shell::Command;

use crate::Env;
use crate::problem::Problem;

/// The most bytes that are read. The limit of a patch applies after decoding.
pub const MAX_BYTES: u64 = 4 * PATCH_LIMIT as u64;

pub struct Text {
    pub content: String,
    /// The stored text, if the file is encrypted.
    pub ciphertext: Option<String>,
}

impl Text {
    pub fn within(bytes: &[u8], limit: u64) -> Result<Self, Problem> {
        if bytes.len() as u64 >= limit {
            return Err(if limit == MAX_BYTES {
                Problem::LargeFile
            } else {
                Problem::LargeInput(limit >> 20)
            });
        }
        let content = decode(bytes).ok_or(Problem::Encoding)?;
        Ok(Self {
            content,
            ciphertext: None,
        })
    }
}

pub fn read(path: &Path, env: &Env) -> Result<Text, Problem> {
    read_within(path, env, MAX_BYTES)
}

pub fn read_within(path: &Path, env: &Env, limit: u64) -> Result<Text, Problem> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit).read_to_end(&mut bytes)?;
    let stored = Text::within(&bytes, limit)?;
    // An embedded manifest may be encrypted too, but its metadata is indented further.
    let is_metadata = |line: &str| {
        ["sops:", "sops_mac=", "\t\"sops\":"]
            .iter()
            .any(|key| line.starts_with(key))
    };
    if !stored.content.contains("ENC[") || !stored.content.lines().any(is_metadata) {
        return Ok(stored);
    }
    let decrypted = std::process::Command::new("sops")
        .arg("--decrypt")
        .arg(std::path::absolute(path)?)
        .envs(env)
        .stdin(Stdio::inherit())
        .output()
        .map_err(Problem::NoSops)?;
    if !decrypted.status.success() {
        return Err(Problem::Sops(
            Command::new("sops --decrypt")
                .arg(path.display())
                .to_string(),
        ));
    }
    Ok(Text {
        ciphertext: Some(stored.content),
        ..Text::within(&decrypted.stdout, limit)?
    })
}

/// The YAML files in the directory `path`, in no particular order, or the YAML file `path` itself.
pub fn yaml_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = if path.is_file() {
        vec![path.to_owned()]
    } else {
        let entries = path.read_dir()?.collect::<io::Result<Vec<_>>>()?;
        entries.iter().map(DirEntry::path).collect()
    };
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "yaml" || extension == "yml")
    });
    Ok(paths)
}

/// The name of a file without its directory and its format extensions.
pub fn stem(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let parts = name
        .split('.')
        .filter(|part| !["yaml", "yml", "json", "tpl", "sops", "patch"].contains(part));
    parts.collect::<Vec<_>>().join("-")
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn endless_input_is_refused() {
        let result = read(Path::new("/dev/zero"), &Env::default());
        assert!(matches!(result, Err(Problem::LargeFile)));
    }
}
