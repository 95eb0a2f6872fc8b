//! `kubectl ichor config import`: converts the patches of other tools to TalosConfigPatches.

use ichor_api::MachineRole;
use ichor_import::{Conversion, Error as ImportError, Manifests, Options};
use ichor_text::{count, is_unprintable, printable};
use serde_json::{Value, json};

use super::config_files::create_private;
use crate::cli::{ImportArgs, Output};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::output;

/// Prints the manifests. Prints none on failure, because the output may be piped to `kubectl apply`.
pub fn run(args: &ImportArgs, env: &Env, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::DOCUMENTS, "config import")?;
    let options = Options {
        files: &args.files,
        rendered: args.rendered.as_deref(),
        bases: args.base_dir.is_some(),
        cluster: args.of.as_deref(),
        role: args.role,
        machines: &args.machine,
        rename: &args.rename,
        env_files: &args.env_file,
        against: args.against.as_deref(),
        priority: args.priority,
        prefix: args.prefix.as_deref(),
        partial: args.partial,
    };
    let conversion = ichor_import::convert(options, &env.vars, &mut |limit| io.read_all(limit))?;
    report(&conversion, io);
    let mut manifests = conversion.manifests().inspect_err(|error| {
        if let ImportError::Mismatch(changes) | ImportError::Inexact(changes) = error {
            list("Differences from the machine configurations:", changes, io);
        }
    })?;
    if args.rendered.is_some() && args.secrets_file.is_none() && !manifests.secrets.is_empty() {
        return Err(failure(
            "some settings may contain credentials, which --rendered does not print",
            "Add --secrets-file FILE.",
        ));
    }
    if let Some(checked) = manifests.checked {
        io.note(&format!(
            "Checked {}: the patches change nothing.",
            count(checked, "machine configuration")
        ));
    }
    write_files(&mut manifests, args, io)?;
    list(
        "In plain text. Check these for credentials before you commit the patches:",
        &manifests.plain_text,
        io,
    );
    print(manifests, io)?;
    if args.rendered.is_some() {
        io.note("Shared and role patches also reach machines that were not in the input. To check them: kubectl ichor config plan -f FILE");
    }
    if args.prefix.is_none() {
        io.note("They replace any patches with the same names. If you import in several steps, add --prefix NAME.");
    }
    Ok(exit::DONE)
}

impl From<ImportError> for Error {
    fn from(error: ImportError) -> Self {
        let cause = error.to_string();
        let next = match error {
            ImportError::NoCluster => return Self::Usage(format!("{cause}. Add --of CLUSTER")),
            ImportError::UnknownHost(_) => {
                return Self::Usage(format!("--rename: {}", printable(&cause)));
            }
            ImportError::Input { .. } | ImportError::Empty => "",
            ImportError::Unresolved(_) => "Export them, or add --env-file FILE.",
            ImportError::Partial => "Correct them, or add --partial to import the rest.",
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
    Error::Failed {
        what: format!("nothing was imported: {}", printable(cause)),
        next: next.to_owned(),
    }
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
    let unmanaged = conversion.unmanaged().iter().map(|(advice, fields)| {
        format!(
            "{}: {advice}",
            fields
                .iter()
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(", ")
        )
    });
    list("Left out, and unchanged on the machines:", unmanaged, io);
    list("Cannot be imported:", conversion.omitted(), io);
    for warning in conversion.warnings() {
        io.note(&format!("Warning: {}", printable(warning)));
    }
}

/// Moves what contains credentials from `manifests` to the files that `args` name.
fn write_files(manifests: &mut Manifests, args: &ImportArgs, io: &mut Io<'_>) -> Result<(), Error> {
    let (mut files, mut notes) = (Vec::new(), Vec::new());
    if let Some(path) = &args.secrets_file
        && !manifests.secrets.is_empty()
    {
        let secrets = std::mem::take(&mut manifests.secrets);
        files.push((path.clone(), to_yaml(&secrets)?));
        notes.push(format!(
            "Wrote {} to {}. Apply that file before the patches, and do not commit it unencrypted.",
            count(secrets.len(), "Secret"),
            path.display()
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
    create_private(&files)?;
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
    if io.output == Some(Output::Json) {
        output::document(
            io,
            Output::Json,
            &json!({"apiVersion": "v1", "kind": "List", "items": objects}),
        )?;
    } else {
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
