//! `kubectl ichor report`: writes an archive for a bug report.
//!
//! [`collect`] reads the parts, and every part passes through [`redact`] on its way to the archive.

mod collect;
mod redact;
mod words;

use std::path::{Path, PathBuf};

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use ichor_text::{count, printable};
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;

use self::collect::{Content, Part};
use self::redact::Redactor;
use crate::args::examples;
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;

/// Write an archive for a bug report, without secrets
///
/// The archive contains the versions, Ichor's objects and Events, the output of why, and the agent's logs if you may read them. No Secret is read, and patch values are left out. In messages and logs, any word that Ichor does not know is replaced by ***. Object names and machine addresses are kept.
///
/// IDs, versions and times are kept too. An unquoted word or a number of up to five digits from a patch can stay in a
/// message, if it is shorter than four characters or comes from a Secret or a deleted patch. The archive has mode 0600.
/// It includes the last 5,000 lines of each log, which requires `list` on pods and `get` on `pods/log` in `ichor-system`.
/// `missing.txt` lists what you may not read.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("report", "report -A --file report.tar.gz"))]
pub struct ReportArgs {
    /// The archive to create. Defaults to ichor-report-TIME.tar.gz in the current directory. No file is overwritten
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// The directory that the archive unpacks to.
const DIRECTORY: &str = "ichor-report";

/// The output of `-o json` and `-o yaml`.
#[derive(Serialize)]
struct Summary {
    file: String,
    files: Vec<String>,
    missing: Vec<Missing>,
}

#[derive(Serialize)]
struct Missing {
    file: String,
    cause: String,
}

/// Writes the archive. A part that cannot be read is reported, and does not fail the command.
pub async fn run(session: &Session, args: &ReportArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = (!args.all_namespaces).then_some(session.namespace.as_str());
    let parts = Box::pin(collect::parts(session, namespace)).await?;
    let now = session.clock().now;
    let default = || {
        PathBuf::from(format!(
            "{DIRECTORY}-{}.tar.gz",
            now.strftime("%Y%m%d-%H%M%S")
        ))
    };
    let path = args.file.clone().unwrap_or_else(default);
    let (files, missing) = redacted(parts)?;
    write(&path, &files, now).map_err(|error| {
        Error::failed(format!("failed to write {}: {error}", path.display()))
            .note("Pass the name of a new file in a writable directory to --file.")
    })?;
    for Missing { file, cause } in &missing {
        io.note(&format!("Warning: {} is missing: {cause}", printable(file)));
    }
    if namespace.is_some()
        && let Some(elsewhere) = resources::elsewhere(session, "report").await
    {
        io.note(&format!(
            "Warning: namespace {} has no TalosCluster. {elsewhere}",
            session.namespace
        ));
    }
    let summary = Summary {
        file: path.display().to_string(),
        files: files.into_iter().map(|(name, _)| name).collect(),
        missing,
    };
    let files = count(summary.files.len(), "file");
    io.show(
        &summary,
        vec![format!("Wrote {files} to {}.", summary.file)],
    )?;
    io.note("The report contains object names and machine addresses. Read it before you share it.");
    Ok(exit::DONE)
}

/// The name and text of each file.
type Files = Vec<(String, String)>;

fn redacted(parts: Vec<Part>) -> Result<(Files, Vec<Missing>), Error> {
    let mut redactor = Redactor::default();
    for (_, content) in &parts {
        if let Ok(Content::Objects(objects)) = content {
            redactor.learn(objects);
        }
    }
    let (mut files, mut missing) = (Files::new(), Vec::new());
    for (file, content) in parts {
        let text = match content {
            Ok(Content::Objects(objects)) => {
                output::serialize(Output::Yaml, &redactor.objects(&objects))?
            }
            Ok(Content::Text(text)) => redactor.lines(&text),
            Ok(Content::Log(log)) => redactor.log(&log),
            Err(error) => {
                let cause = error.to_string();
                missing.push(Missing { file, cause });
                continue;
            }
        };
        files.push((file, text));
    }
    if !missing.is_empty() {
        let line = |m: &Missing| [&m.file[..], ": ", &redactor.lines(&m.cause)].concat();
        files.push(("missing.txt".to_owned(), missing.iter().map(line).collect()));
    }
    Ok((files, missing))
}

/// Creates the archive completely or not at all, readable only by its owner.
fn write(path: &Path, files: &Files, now: Timestamp) -> std::io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let file = tempfile::NamedTempFile::new_in(parent.unwrap_or(Path::new(".")))?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(now.as_second().unsigned_abs());
        archive.append_data(&mut header, format!("{DIRECTORY}/{name}"), text.as_bytes())?;
    }
    let file = archive.into_inner()?.finish()?;
    file.persist_noclobber(path)?;
    Ok(())
}
