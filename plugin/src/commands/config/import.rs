//! `kubectl ichor config import`: converts the patches of other tools to TalosConfigPatches.

mod directory;
mod existing;

use std::path::PathBuf;

use clap::{Args, ValueHint};
use ichor_api::MachineRole;
use ichor_import::{Conversion, Error as ImportError, Layout, Manifests, Options};
use ichor_text::{count, is_unprintable, printable};
use itertools::Itertools as _;
use serde_json::Value;

use self::directory::{Directory, Files};
use self::existing::Existing;
use super::files::create_all;
use crate::args::parse::{self, parse_named};
use crate::args::{complete, examples};
use crate::client::kinds;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::{Env, Io};
use crate::ui::output;

/// Convert talosctl, talhelper, topf or Omni patches, or complete configurations, to manifests
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("config import talconfig.yaml --output-dir talos/demo", "config import sysctls.yaml --role worker --of demo > out.yaml", "config import --rendered clusterconfig --of demo")
)]
pub struct ImportArgs {
    /// Patch files in the order in which they apply, a talconfig.yaml, a topf.yaml or an Omni cluster template
    ///
    /// Use - for stdin, and FILE=MACHINE for a patch of one TalosMachine
    #[arg(value_name = "FILE", value_parser = parse_file, required_unless_present = "rendered", value_hint = ValueHint::FilePath)]
    pub files: Vec<PathBuf>,
    /// Import complete machine configurations: a directory of HOST.yaml files, or the output of talosctl get machineconfig -o yaml
    ///
    /// Use - for stdin
    #[arg(long, value_name = "PATH", value_hint = ValueHint::AnyPath, conflicts_with_all = ["files", "role", "machine", "env_file", "against"])]
    pub rendered: Option<PathBuf>,
    /// With --rendered, also create controlplane.yaml and worker.yaml for new machines in this directory
    ///
    /// They have the cluster's keys and Talos' defaults, but not the settings of the patches. The input can also be the output of config render
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, conflicts_with_all = ["files", "partial"])]
    pub base_dir: Option<PathBuf>,
    /// Write a Kustomize directory instead of printing: the TalosCluster in Observe mode, its machines and its patches
    ///
    /// The namespace is ichor-clusters unless -n is set. A directory with a kustomization gains only the patches
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub output_dir: Option<PathBuf>,
    /// The TalosCluster to target
    ///
    /// Defaults to the cluster name in the input, or else to the cluster of the patches in --output-dir
    #[arg(long, value_name = "CLUSTER", value_parser = parse::name(kinds::CLUSTER), add = complete::of(kinds::CLUSTER))]
    pub of: Option<String>,
    /// The role that plain patch files target
    ///
    /// Defaults to both roles
    #[arg(long, value_parser = parse::role())]
    pub role: Option<MachineRole>,
    /// A TalosMachine that plain patch files target
    ///
    /// Can be repeated
    #[arg(long, value_name = "MACHINE", value_parser = parse::name(kinds::MACHINE), add = complete::of(kinds::MACHINE))]
    pub machine: Vec<String>,
    /// The TalosMachine of a host or Omni machine ID, if it is not named after the host
    ///
    /// Can be repeated
    #[arg(long, value_name = "HOST=MACHINE", value_parser = parse_rename)]
    pub rename: Vec<(String, String)>,
    /// A file with variables
    ///
    /// Can be repeated. Defaults to the talenv files beside a talconfig.yaml
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub env_file: Vec<PathBuf>,
    /// A variable whose value needs no Secret
    ///
    /// Can be repeated. By default, only IP addresses, numbers and versions are public
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub public: Vec<String>,
    /// Fail if the patches would change a machine configuration in this directory, such as talhelper's clusterconfig
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub against: Option<PathBuf>,
    /// Write Secrets to this new file instead of printing them
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub secrets_file: Option<PathBuf>,
    /// The priority of the first patch
    ///
    /// Each later patch for the same machines gets the next one. Defaults to -100, or follows the imported patches in --output-dir
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true, value_parser = clap::value_parser!(i32).range(-1000..=1000))]
    pub priority: Option<i32>,
    /// A prefix for the name of every generated object
    ///
    /// Use it to tell the objects from those of other imports
    #[arg(long, value_name = "NAME", value_parser = parse_prefix)]
    pub prefix: Option<String>,
    /// Print the remaining settings and succeed even if some cannot be imported
    #[arg(long)]
    pub partial: bool,
}

/// Prints the manifests. Prints none on failure, because the output may be piped to `kubectl apply`.
pub fn run(
    args: &ImportArgs,
    namespace: Option<&str>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let directory = Directory::of(args, namespace)?;
    let existing = directory
        .as_ref()
        .and_then(|directory| directory.existing.as_ref());
    let taken = existing
        .map(|existing| existing.names("TalosConfigPatch"))
        .unwrap_or_default();
    let priority = args.priority.or(existing.and_then(Existing::next_priority));
    let options = Options {
        files: &args.files,
        rendered: args.rendered.as_deref(),
        bases: args.base_dir.is_some(),
        cluster: args.of.as_deref(),
        default_cluster: existing.and_then(Existing::cluster),
        role: args.role,
        machines: &args.machine,
        rename: &args.rename,
        env_files: &args.env_file,
        public: &args.public,
        against: args.against.as_deref(),
        priority: priority.unwrap_or(-100),
        prefix: args.prefix.as_deref(),
        taken: &taken,
        partial: args.partial,
        layout: match directory {
            Some(_) => Layout::Directory,
            None => Layout::Stream,
        },
    };
    let conversion = ichor_import::convert(options, &env.vars, &mut |limit| io.read_all(limit))?;
    report(&conversion, io);
    let mut manifests = conversion.manifests().inspect_err(|error| {
        if let ImportError::Mismatch(changes) | ImportError::Inexact(changes) = error {
            list("Differences from the machine configurations:", changes, io);
        }
    })?;
    let has_secrets = !manifests.secrets.is_empty();
    let needs_file = args.rendered.is_some() || directory.is_some();
    if has_secrets && needs_file && args.secrets_file.is_none() {
        let limit = match args.rendered {
            Some(_) => "--rendered does not print",
            None => "must stay outside the directory",
        };
        let cause = format!("some settings may contain credentials, which {limit}");
        return Err(failure(&cause, "Add --secrets-file FILE."));
    }
    if let Some(checked) = manifests.checked {
        io.note(&format!(
            "Checked {}: the patches change nothing.",
            count(checked, "machine configuration")
        ));
    }
    let files = match &directory {
        Some(directory) => directory.files(&mut manifests)?,
        None => Files::default(),
    };
    write_files(&mut manifests, &files.new, args, io)?;
    if let Some((path, text)) = files.replaced {
        std::fs::write(&path, text).map_err(|cause| {
            let what = format!(
                "the patches were written, but {} is unchanged: {cause}",
                path.display()
            );
            super::files::failure(&what, "Add the new files in patches/ to its resources.")
        })?;
    }
    list(
        "In plain text. Check these for credentials before you commit the patches:",
        &manifests.plain_text,
        io,
    );
    if let Some(directory) = &directory {
        let secrets = args.secrets_file.as_deref().filter(|_| has_secrets);
        directory.report(&manifests, &files.new, secrets, io)?;
        return Ok(exit::DONE);
    }
    print(manifests, io)?;
    if args.rendered.is_some() {
        io.note("Shared and role patches also reach machines that were not in the input. To check them: kubectl ichor config plan -f FILE");
    }
    Ok(exit::DONE)
}

impl From<ImportError> for Error {
    fn from(error: ImportError) -> Self {
        let cause = error.to_string();
        let next = match error {
            ImportError::NoCluster => return Self::usage(format!("{cause}. Add --of CLUSTER")),
            ImportError::UnknownHost(_) => {
                return Self::usage(format!("--rename: {}", printable(&cause)));
            }
            ImportError::Input { .. } | ImportError::Empty => "",
            ImportError::Unresolved(_) => "Export them, or add --env-file FILE.",
            ImportError::Partial => "Correct them, or add --partial to import the rest.",
            ImportError::SameName(_) => "Give one another name with --rename HOST=MACHINE.",
            ImportError::Priority => "Set a lower --priority.",
            ImportError::Inexact(_) => {
                "Remove these settings from a copy of the input, and import the copy."
            }
            ImportError::Mismatch(_) => {
                "Update the input or the configurations. To accept these changes, omit --against."
            }
        };
        failure(&cause, next)
    }
}

fn failure(cause: &str, next: &str) -> Error {
    Error::failed(format!("nothing was imported: {}", printable(cause))).note(next.to_owned())
}

fn list(heading: &str, lines: impl IntoIterator<Item = impl AsRef<str>>, io: &mut Io<'_>) {
    for (index, line) in lines.into_iter().enumerate() {
        if index == 0 {
            io.note(heading);
        }
        io.note(&format!("  {}", printable(line.as_ref())));
    }
}

fn report(conversion: &Conversion<'_>, io: &mut Io<'_>) {
    let unmanaged = conversion.unmanaged().iter();
    let unmanaged =
        unmanaged.map(|(advice, fields)| format!("{}: {advice}", fields.iter().join(", ")));
    list("Left out, and unchanged on the machines:", unmanaged, io);
    list("Cannot be imported:", conversion.omitted(), io);
    for warning in conversion.warnings() {
        io.note(&format!("Warning: {}", printable(warning)));
    }
}

/// Moves what contains credentials from `manifests` to the files that `args` name, and creates
/// them together with the `public` ones.
fn write_files(
    manifests: &mut Manifests,
    public: &[(PathBuf, String)],
    args: &ImportArgs,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let (mut files, mut notes) = (Vec::new(), Vec::new());
    if let Some(path) = &args.secrets_file
        && !manifests.secrets.is_empty()
    {
        let secrets = std::mem::take(&mut manifests.secrets);
        files.push((path.clone(), to_yaml(&secrets)?));
        notes.push(format!(
            "Wrote {} to {}. Apply that file {} the patches, and do not commit it unencrypted.",
            count(secrets.len(), "Secret"),
            path.display(),
            // The directory creates the namespace.
            if public.is_empty() { "before" } else { "with" }
        ));
    }
    if let Some(directory) = &args.base_dir {
        notes.push(format!(
            "Wrote {} for new machines to {}. The files contain the cluster's keys, so do not commit them.",
            count(manifests.bases.len(), "base configuration"),
            directory.display()
        ));
        let path = |role: MachineRole| directory.join(format!("{}.yaml", role.as_str()));
        let bases = manifests.bases.drain(..);
        files.extend(bases.map(|(role, text)| (path(role), text)));
    }
    create_all(&files, public)?;
    for note in notes {
        io.note(&printable(&note));
    }
    Ok(())
}

fn print(manifests: Manifests, io: &mut Io<'_>) -> Result<(), Error> {
    let generated = count(manifests.patches.len(), "TalosConfigPatch");
    let mut objects = manifests.secrets;
    if !objects.is_empty() {
        let secrets = count(objects.len(), "Secret");
        io.note(&format!("Warning: the output contains {secrets} in plain text. Before you commit it, separate them with --secrets-file FILE."));
    }
    objects.extend(manifests.patches);
    if !io.json_list(&objects)? {
        output::print_serialized(io, Output::Yaml, &to_yaml(&objects)?);
    }
    io.note(&format!(
        "Generated {generated} for TalosCluster {}.",
        printable(&manifests.cluster)
    ));
    Ok(())
}

fn to_yaml(objects: &[Value]) -> Result<String, Error> {
    let mut documents = Vec::new();
    for object in objects {
        // This layout suits a file in Git, but does not escape every unprintable character.
        let mut text = ichor_yaml_edit::manifest(object);
        if text.contains(|c| c != '\n' && is_unprintable(c)) {
            text = output::serialize(Output::Json, object)? + "\n";
        }
        documents.push(text);
    }
    // kubectl reads a file that starts with a brace as JSON.
    let start = if documents.first().is_some_and(|text| text.starts_with('{')) {
        "---\n"
    } else {
        ""
    };
    Ok(format!("{start}{}", documents.join("---\n")))
}

fn parse_file(text: &str) -> Result<PathBuf, String> {
    if let (_, Some(machine)) = ichor_import::split_machine(text.as_ref()) {
        parse_named(&machine, kinds::MACHINE)?;
    }
    Ok(text.into())
}

fn parse_rename(text: &str) -> Result<(String, String), String> {
    let (host, machine) = text.split_once('=').ok_or("expected HOST=MACHINE")?;
    Ok((host.to_owned(), parse_named(machine, kinds::MACHINE)?.name))
}

fn parse_prefix(text: &str) -> Result<String, String> {
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9'))
    };
    if text.len() <= 40 && text.split('-').all(is_word) {
        Ok(text.to_owned())
    } else {
        Err("expected up to 40 lowercase letters, digits and hyphens between them".to_owned())
    }
}
