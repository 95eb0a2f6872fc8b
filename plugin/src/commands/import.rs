//! `kubectl ichor config import`: converts the patches of other tools to TalosConfigPatches.

mod files;
mod json_patch;
mod manifests;
mod naming;
mod omni;
mod problem;
mod project;
mod talhelper;
mod template;
mod topf;
mod tree;
mod variables;
mod verify;

use std::io::Write as _;
use std::path::Path;

use ichor_api::MachineRole;
use ichor_machine_config::patch_text::{PatchError, limits};
use ichor_machine_config::{Sensitivity, yaml};
use ichor_rules::text::{count, is_unprintable, printable};
use serde_json::{Value, json};

use self::files::Text;
use self::manifests::Imported;
use self::problem::Problem;
use self::project::{Content, Project, Scope};
use self::tree::{Node, Tree as _};
use crate::cli::{ImportArgs, Output};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::output;

/// The highest `spec.priority` that the API accepts.
const MAX_PRIORITY: i32 = 1000;

/// Prints the manifests. Prints none on failure, because the output may be piped to `kubectl apply`.
pub fn run(
    args: &ImportArgs,
    format: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(format, &output::DOCUMENTS, "config import")?;
    let mut project = Project::new(env);
    read_inputs(&mut project, args, io)?;
    let cluster = args
        .of
        .clone()
        .or_else(|| project.cluster.as_deref().map(naming::cluster));
    let cluster = cluster.ok_or_else(|| {
        Error::Usage("the TalosCluster name is required. Add --of CLUSTER".to_owned())
    })?;
    let mut machines = naming::machines(&project);
    for (host, machine) in &args.rename {
        if !project.hosts.contains(host) {
            return Err(Error::Usage(format!(
                "--rename: the input has no host {}",
                printable(host)
            )));
        }
        machines.insert(host.clone(), machine.clone());
    }
    machines.extend(args.machine.iter().map(|name| (name.clone(), name.clone())));
    let mut patches = manifests::build(&mut project, &machines, args.priority);
    if let Some(prefix) = &args.prefix {
        for patch in &mut patches {
            patch.name = format!("{prefix}-{}", patch.name);
        }
    }
    report(&project, io);
    if !project.omitted.is_empty() && !args.partial {
        return Err(failure(
            "some settings cannot be converted",
            "Correct them, or add --partial to import the rest.",
        ));
    }
    if patches.is_empty() {
        return Err(failure(
            "the input has no settings that Ichor can manage",
            "",
        ));
    }
    if patches.iter().any(|patch| patch.priority > MAX_PRIORITY) {
        return Err(failure(
            &format!("the patches need priorities above {MAX_PRIORITY}"),
            "Set a lower --priority.",
        ));
    }
    if args.against.is_some() {
        let changes = verify::changes(&project, &patches);
        if !changes.is_empty() {
            list("Differences from the machine configurations:", &changes, io);
            return Err(failure(
                "the patches do not match the machine configurations",
                "Update the input or the configurations. To accept these changes, omit --against.",
            ));
        }
        io.note(&format!(
            "Checked {}: the patches change nothing.",
            count(project.configurations.len(), "machine configuration")
        ));
    }
    print(&patches, &cluster, args.secrets_file.as_deref(), format, io)?;
    if args.prefix.is_none() {
        io.note("They replace any patches with the same names. If you import in several steps, add --prefix NAME.");
    }
    Ok(exit::DONE)
}

fn failure(cause: &str, next: &str) -> Error {
    Error::Failed {
        what: format!("nothing was imported: {}", printable(cause)),
        next: next.to_owned(),
    }
}

fn in_file(path: &Path) -> impl Fn(Problem) -> Error {
    move |problem| failure(&format!("{}: {problem}", path.display()), "")
}

fn read_inputs(project: &mut Project<'_>, args: &ImportArgs, io: &mut Io<'_>) -> Result<(), Error> {
    if let Some(directory) = &args.against {
        project.configurations =
            verify::load(directory, project.env).map_err(in_file(directory))?;
    }
    for path in &args.env_file {
        load_variables(project, path)?;
    }
    let result = args
        .files
        .iter()
        .try_for_each(|path| read_file(project, path, args, io));
    // A missing variable is the likely cause of any other error.
    let unresolved: Vec<_> = project
        .variables
        .unresolved
        .iter()
        .map(String::as_str)
        .collect();
    if unresolved.is_empty() {
        return result;
    }
    Err(failure(
        &format!(
            "these variables are unset or empty: {}",
            unresolved.join(", ")
        ),
        "Export them, or add --env-file FILE.",
    ))
}

fn load_variables(project: &mut Project<'_>, path: &Path) -> Result<(), Error> {
    let text = files::read(path, project.env).map_err(in_file(path))?;
    project.variables.load(&text).map_err(in_file(path))
}

/// Detects the format of a file by its content.
fn read_file(
    project: &mut Project<'_>,
    path: &Path,
    args: &ImportArgs,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let text = if path == Path::new("-") {
        io.read_all(files::MAX_BYTES)
            .map_err(Problem::from)
            .and_then(|bytes| Text::of(&bytes))
    } else {
        files::read(path, project.env)
    };
    let text = text.map_err(in_file(path))?;
    limits::check(&text.content)
        .map_err(|limit| in_file(path)(PatchError::Exceeds(limit).into()))?;
    let documents = yaml::parse(&text.content)
        .map_err(Problem::from)
        .map_err(in_file(path))?;
    let first = documents.first().cloned().unwrap_or(Node::Null);
    if !(topf::is_config(&first) || talhelper::is_config(&first) || omni::is_template(&first)) {
        if let Err(error @ PatchError::Exceeds(_)) = ichor_machine_config::read(&text.content) {
            return Err(in_file(path)(error.into()));
        }
        let content = Content {
            documents,
            was_encrypted: text.ciphertext.is_some(),
        };
        add_plain(project, path, content, args);
        return Ok(());
    }
    if project.cluster.is_some() || (documents.len() > 1 && !omni::is_template(&first)) {
        return Err(in_file(path)(Problem::Expected(
            "only one cluster in an import",
        )));
    }
    if let Some(ciphertext) = &text.ciphertext {
        let stored = Node::List(yaml::parse(ciphertext).unwrap_or_default());
        let public = stored.scalars();
        for value in documents
            .iter()
            .flat_map(Node::scalars)
            .filter(|value| !public.contains(value))
        {
            project.variables.mark(value, Sensitivity::Secret);
        }
    }
    let folder = path.parent().unwrap_or(Path::new(""));
    let result = if omni::is_template(&first) {
        omni::read(project, folder, documents)
    } else if topf::is_config(&first) {
        topf::read(project, folder, first)
    } else {
        for path in talhelper::ENV_FILES.map(|name| folder.join(name)) {
            if args.env_file.is_empty() && path.exists() {
                load_variables(project, &path)?;
            }
        }
        talhelper::read(project, folder, first)
    };
    result.map_err(in_file(path))
}

/// Adds a patch for `talosctl`, which substitutes nothing.
fn add_plain(project: &mut Project<'_>, path: &Path, mut content: Content, args: &ImportArgs) {
    for document in &mut content.documents {
        if !args.env_file.is_empty() {
            project.variables.substitute(document);
        } else if document
            .scalars()
            .iter()
            .any(|text| text.contains("${") || text.contains("{{"))
        {
            project.warnings.insert(format!(
                "{} contains ${{ or {{{{, which is kept literally, as talosctl does. To substitute variables, add --env-file.",
                path.display()
            ));
        }
    }
    project.hosts.extend(args.machine.iter().cloned());
    let scope = match args.role {
        // Every setting applies to control planes, so none is dropped if the role is unknown.
        role if !args.machine.is_empty() => Scope::Hosts(
            role.unwrap_or(MachineRole::ControlPlane),
            args.machine.clone(),
        ),
        Some(role) => Scope::Role(role),
        None => Scope::All,
    };
    project.add(&files::stem(path), path.display(), scope, Ok(content));
}

fn list(heading: &str, lines: impl IntoIterator<Item = impl AsRef<str>>, io: &mut Io<'_>) {
    for (index, line) in lines.into_iter().enumerate() {
        if index == 0 {
            io.note(heading);
        }
        io.note(&format!("  {}", printable(line.as_ref())));
    }
}

fn report(project: &Project<'_>, io: &mut Io<'_>) {
    let unmanaged = project.unmanaged.iter().map(|(advice, fields)| {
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
    list("Cannot be imported:", &project.omitted, io);
    for warning in &project.warnings {
        io.note(&format!("Warning: {}", printable(warning)));
    }
}

fn print(
    patches: &[Imported],
    cluster: &str,
    secrets_file: Option<&Path>,
    format: Option<Output>,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let mut objects: Vec<Value> = patches.iter().filter_map(Imported::secret).collect();
    if !objects.is_empty() {
        let secrets = count(objects.len(), "Secret");
        if let Some(path) = secrets_file {
            let name = path.display().to_string();
            write_private(path, &to_yaml(&objects)?).map_err(|error| match error.kind() {
                std::io::ErrorKind::AlreadyExists => failure(
                    &format!("{name} already exists, and --secrets-file never overwrites a file"),
                    "Delete the file if an earlier import wrote it, or choose another name.",
                ),
                _ => failure(&format!("failed to create {name}: {error}"), ""),
            })?;
            objects.clear();
            io.note(&format!("Wrote {secrets} to {}. Apply that file before the patches, and do not commit it unencrypted.", printable(&name)));
        } else {
            io.note(&format!("Warning: the output contains {secrets} in plain text. Before you commit it, separate them with --secrets-file FILE."));
        }
    }
    objects.extend(patches.iter().map(|patch| patch.manifest(cluster)));
    if format == Some(Output::Json) {
        output::document(
            io,
            Output::Json,
            &json!({"apiVersion": "v1", "kind": "List", "items": objects}),
        )?;
    } else {
        output::print_serialized(io, Output::Yaml, &to_yaml(&objects)?);
    }
    io.note(&format!(
        "Generated {} for TalosCluster {}.",
        count(patches.len(), "TalosConfigPatch"),
        printable(cluster)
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

/// Never overwrites a file, which could be the cluster's own `secrets.yaml`.
fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
        .write(true)
        .create_new(true)
        .open(path)?
        .write_all(text.as_bytes())
}
