//! Reads the input files, and passes each to the reader of its format.

use std::path::Path;

use ichor_api::MachineRole;
use ichor_machine_config::network::identity::{Identity, in_text};
use ichor_machine_config::patch_text::{PatchError, limits};
use ichor_machine_config::{Sensitivity, yaml};

use crate::files::{self, Text};
use crate::placeholders::{self, Unreplaced};
use crate::problem::Problem;
use crate::project::{Content, Project, Scope};
use crate::tree::Node;
use crate::{Error, Options, Stdin, identity, naming, omni, rendered, talhelper, topf, verify};

fn in_file(path: &Path) -> impl Fn(Problem) -> Error {
    move |problem| Error::Input {
        path: path.to_owned(),
        problem: Box::new(problem),
    }
}

pub fn read(
    project: &mut Project,
    options: &Options<'_>,
    stdin: &mut Stdin<'_>,
) -> Result<(), Error> {
    if let Some(path) = options.rendered {
        project.main = Some(path.to_owned());
        return rendered::read(project, path, options.bases, stdin).map_err(in_file(path));
    }
    if let Some(directory) = options.against {
        project.configurations =
            verify::load(directory, &project.env).map_err(in_file(directory))?;
    }
    for path in options.env_files {
        load_variables(project, path)?;
    }
    let result = options.files.iter().try_for_each(|file| {
        let (path, machine) = split_machine(file);
        let machines = machine
            .as_ref()
            .map_or(options.machines, std::slice::from_ref);
        read_file(
            project,
            path,
            &Options {
                machines,
                ..*options
            },
            stdin,
        )
    });
    // A missing variable is the likely cause of any other error.
    let unresolved = &project.variables.unresolved;
    if unresolved.is_empty() {
        return result;
    }
    Err(Error::Unresolved(unresolved.iter().cloned().collect()))
}

/// Splits an argument of the form `FILE=MACHINE`, unless a file has that whole name.
pub fn split_machine(argument: &Path) -> (&Path, Option<String>) {
    match argument.to_str().and_then(|text| text.rsplit_once('=')) {
        Some((file, machine)) if !argument.exists() => (Path::new(file), Some(machine.to_owned())),
        _ => (argument, None),
    }
}

fn load_variables(project: &mut Project, path: &Path) -> Result<(), Error> {
    let text = files::read(path, &project.env).map_err(in_file(path))?;
    project.variables.load(&text).map_err(in_file(path))
}

/// Detects the format of a file by its content.
fn read_file(
    project: &mut Project,
    path: &Path,
    options: &Options<'_>,
    stdin: &mut Stdin<'_>,
) -> Result<(), Error> {
    let text = if path == Path::new("-") {
        stdin(files::MAX_BYTES)
            .map_err(Problem::from)
            .and_then(|bytes| Text::within(&bytes, files::MAX_BYTES))
    } else {
        files::read(path, &project.env)
    };
    let text = text.map_err(in_file(path))?;
    let within = limits::check(&text.content).map_err(|limit| match limit {
        limits::Limit::Size => Problem::LargeFile,
        other => PatchError::Exceeds(other).into(),
    });
    within.map_err(in_file(path))?;
    let documents = placeholders::parse(&text.content).map_err(in_file(path))?;
    let first = documents.first().cloned().unwrap_or(Node::Null);
    if rendered::is_resource(&first) {
        return Err(in_file(path)(Problem::Resources));
    }
    let is_literal = topf::is_config(&first) || omni::is_template(&first);
    let is_plain = !is_literal && !talhelper::is_config(&first);
    project.unreplaced = match (options.env_files, is_literal, is_plain) {
        ([_, ..], true, _) => Unreplaced::Fail,
        ([_, ..], _, true) => Unreplaced::FailTemplates,
        // talhelper renders templates too, so what remains was escaped on purpose.
        _ => Unreplaced::Warn,
    };
    if is_plain {
        if let Err(error @ PatchError::Exceeds(_)) = ichor_machine_config::read(&text.content) {
            return Err(in_file(path)(error.into()));
        }
        let content = Content::of(&text, documents);
        return add_plain(project, path, content, options).map_err(in_file(path));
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
    project.main = Some(path.to_owned());
    let folder = path.parent().unwrap_or(Path::new(""));
    let result = if omni::is_template(&first) {
        omni::read(project, folder, documents)
    } else if topf::is_config(&first) {
        topf::read(project, folder, &first)
    } else {
        for path in talhelper::ENV_FILES.map(|name| folder.join(name)) {
            if options.env_files.is_empty() && path.exists() {
                load_variables(project, &path)?;
            }
        }
        talhelper::read(project, folder, first)
    };
    result.map_err(in_file(path))
}

/// Adds a patch for `talosctl`, which substitutes nothing.
fn add_plain(
    project: &mut Project,
    path: &Path,
    mut content: Content,
    options: &Options<'_>,
) -> Result<(), Problem> {
    if !options.env_files.is_empty() {
        for document in &mut content.documents {
            project.variables.substitute(document);
        }
    }
    let text = yaml::render_all(&content.documents);
    let is_shared = |identity: &Identity| {
        let owners = project.identities.entry(identity.clone()).or_default();
        owners.extend(options.machines.iter().cloned());
        owners.len() != 1 || options.machines.is_empty()
    };
    if let Some(identity) = in_text(&text).into_iter().find(is_shared) {
        let is_address = matches!(identity, Identity::Address(_));
        return Err(Problem::Shared(if is_address {
            "a static address"
        } else {
            "a host name"
        }));
    }
    project
        .digests
        .insert(path.display().to_string(), naming::digest(path, &text));
    project.hosts.extend(options.machines.iter().cloned());
    let scope = match options.role.or_else(|| identity::role(&content.documents)) {
        // Every setting applies to control planes, so none is dropped if the role is unknown.
        role if !options.machines.is_empty() => Scope::Hosts(
            role.unwrap_or(MachineRole::ControlPlane),
            options.machines.to_vec(),
        ),
        Some(role) => Scope::Role(role),
        None => Scope::All,
    };
    project.add(&files::stem(path), path.display(), scope, Ok(content));
    Ok(())
}
