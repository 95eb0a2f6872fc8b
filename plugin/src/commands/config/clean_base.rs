//! `kubectl ichor config clean-base`: removes from base configurations what belongs in patches.

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use ichor_text::{count, decode, printable};
use itertools::Itertools as _;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use crate::args::examples;
use crate::commands::config::files::{self, create_all, unreadable};
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;

/// Remove the settings that belong in patches from base configurations, without contacting a cluster
///
/// For a join Secret, prints the new manifest, which contains the cluster's keys.
#[derive(Args, Clone, Debug)]
#[command(
    name = "clean-base",
    after_help = examples!("config clean-base base --output-dir clean-base")
)]
pub struct CleanBaseArgs {
    /// A directory of base configurations, or a file with the manifest of a join Secret. Use - for stdin
    #[arg(value_name = "DIR|FILE", value_hint = ValueHint::AnyPath)]
    pub input: PathBuf,
    /// A file or key to clean besides controlplane.yaml and worker.yaml, such as worker-1.yaml. Can be repeated
    #[arg(long, value_name = "NAME")]
    pub also: Vec<String>,
    /// The directory in which to create the cleaned files of DIR. No file is overwritten
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub output_dir: Option<PathBuf>,
}

const NO_BASE: &str =
    "expected Talos machine configurations, such as controlplane.yaml and worker.yaml";

pub fn run(args: &CleanBaseArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    match &args.output_dir {
        Some(directory) => clean_directory(args, directory, io)?,
        None if args.input.is_dir() => {
            return Err(Error::usage("a directory requires --output-dir DIR"));
        }
        None => clean_secret(args, io)?,
    }
    Ok(exit::DONE)
}

/// Returns `None` if `content` is no machine configuration.
fn clean(name: &str, content: &[u8], also: &[String], io: &mut Io<'_>) -> Option<String> {
    let cleaned = ichor_import::clean_base(&decode(content)?)?;
    // The file of one machine may be the only place that has its addresses.
    if !["controlplane.yaml", "worker.yaml"].contains(&name)
        && !also.iter().any(|other| other == name)
    {
        io.note(&printable(&format!(
            "{name} is unchanged. To clean that file too, add --also {name}."
        )));
        return decode(content);
    }
    io.note(&printable(
        &match cleaned.changed.iter().join(", ").as_str() {
            "" => format!("{name} has no settings to remove."),
            changed => format!("{name}: settings to remove or reset: {changed}."),
        },
    ));
    if !cleaned.unknown.is_empty() {
        io.note(&printable(&format!(
            "{name} keeps these settings, because this release of Ichor does not know them or one of their fields: {}.",
            cleaned.unknown.iter().join(", ")
        )));
    }
    for warning in cleaned.warnings {
        io.note(&printable(&format!("Warning: {warning}")));
    }
    Some(cleaned.text)
}

fn clean_directory(
    CleanBaseArgs { input, also, .. }: &CleanBaseArgs,
    directory: &Path,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let failed = |error: std::io::Error| unreadable(input, error);
    let entries = input.read_dir().map_err(failed)?;
    let mut paths: Vec<_> = entries.map_ok(|e| e.path()).try_collect().map_err(failed)?;
    paths.retain(|path| path.is_file() && path.extension().is_some_and(|e| e == "yaml"));
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        let name = path.file_name().unwrap_or_default();
        let text = files::read(&path, io)?.text;
        if text.contains("ENC[") {
            return Err(unreadable(&path, "the file is encrypted. Decrypt it first"));
        }
        files.extend(
            clean(&name.to_string_lossy(), text.as_bytes(), also, io)
                .map(|text| (directory.join(name), text)),
        );
    }
    if files.is_empty() {
        return Err(unreadable(input, NO_BASE));
    }
    create_all(&files, &[])?;
    let paths: Vec<_> = files
        .iter()
        .map(|(path, _)| json!({"path": path.to_string_lossy()}))
        .collect();
    io.document(&json!({"files": paths}))?;
    io.note(&printable(&format!(
        "Wrote {} to {}. The files contain the cluster's keys, so do not commit them.",
        count(files.len(), "base configuration"),
        directory.display()
    )));
    Ok(())
}

fn clean_secret(
    CleanBaseArgs { input, also, .. }: &CleanBaseArgs,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let secret: Option<Secret> = match &files::read(input, io)?.objects[..] {
        [only] => serde_json::from_value(only.clone()).ok(),
        _ => None,
    };
    let mut secret =
        secret.ok_or_else(|| unreadable(input, "expected the manifest of one decrypted Secret"))?;
    let texts = secret.string_data.take().into_iter().flatten();
    let data = secret.data.get_or_insert_default();
    data.extend(texts.map(|(key, text)| (key, ByteString(text.into_bytes()))));
    let mut has_base = false;
    for (key, content) in data {
        if let Some(text) = clean(key, &content.0, also, io) {
            (content.0, has_base) = (text.into_bytes(), true);
        }
    }
    if !has_base {
        return Err(unreadable(input, NO_BASE));
    }
    io.manifest(&secret)
}
