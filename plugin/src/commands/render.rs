//! `kubectl ichor config render`: writes the complete configuration of each machine.

use std::fmt::Display;
use std::io::Read as _;
use std::path::Path;

use ichor_import::Rendered;
use ichor_text::{count, decode, printable};
use serde_json::{Value, json};

use super::import::write_private;
use crate::cli::{Output, RenderArgs};
use crate::error::{Error, exit};
use crate::io::{Env, Io};
use crate::output;

const MAX_BYTES: u64 = 16 << 20;

/// Writes files instead of printing, because the configurations contain the cluster's keys.
pub fn run(
    args: &RenderArgs,
    format: Option<Output>,
    env: &Env,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    output::only(format, &output::DOCUMENTS, "config render")?;
    let mut objects = Vec::new();
    for path in &args.filename {
        objects.extend(read(path, io)?);
    }
    let Rendered {
        configurations,
        unused,
    } = ichor_import::render(&objects, &args.base, &env.vars)
        .map_err(|error| failure(format!("nothing was rendered: {error}"), ""))?;
    for name in &unused {
        io.note(&format!(
            "Warning: TalosConfigPatch {} is in no configuration, because it targets none of the rendered machines. Check its spec.target, or add its TalosMachines with -f FILE.",
            printable(name)
        ));
    }
    let path_of = |name: &str| args.output_dir.join(format!("{name}.yaml"));
    if let Some(path) = configurations
        .keys()
        .map(|name| path_of(name))
        .find(|path| path.symlink_metadata().is_ok())
    {
        return Err(failure(
            format!(
                "nothing was rendered: {} already exists, and config render never overwrites a file",
                path.display()
            ),
            "Choose another --output-dir.",
        ));
    }
    let failed =
        |path: &Path, error| failure(format!("failed to create {}: {error}", path.display()), "");
    std::fs::create_dir_all(&args.output_dir).map_err(|error| failed(&args.output_dir, error))?;
    let mut files = Vec::new();
    for (name, text) in &configurations {
        let path = path_of(name);
        write_private(&path, text).map_err(|error| failed(&path, error))?;
        files.push(json!({"machine": name, "path": path.to_string_lossy()}));
    }
    if let Some(format) = format {
        output::document(io, format, &json!({"files": files}))?;
    }
    io.note(&format!(
        "Wrote {} to {}. The files contain the cluster's keys, so do not commit them.",
        count(files.len(), "machine configuration"),
        printable(&args.output_dir.to_string_lossy())
    ));
    Ok(exit::DONE)
}

fn failure(what: String, next: &str) -> Error {
    Error::Failed {
        what: printable(&what).into_owned(),
        next: next.to_owned(),
    }
}

/// The objects in a file and in its Lists. No error quotes a value, because they may be Secrets.
fn read(path: &Path, io: &mut Io<'_>) -> Result<Vec<Value>, Error> {
    let invalid =
        |cause: &dyn Display| failure(format!("failed to read {}: {cause}", path.display()), "");
    let bytes = if path == Path::new("-") {
        io.read_all(MAX_BYTES)
    } else {
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes))
            .map(|_| bytes)
    };
    let bytes = bytes.map_err(|error| invalid(&error))?;
    if bytes.len() as u64 >= MAX_BYTES {
        return Err(invalid(&"the file must be smaller than 16 MiB"));
    }
    let text = decode(&bytes).ok_or_else(|| invalid(&"the file is not UTF-8 or UTF-16 text"))?;
    let documents: Vec<Value> = serde_saphyr::from_multiple(&text).map_err(|error| {
        let line = error.location().map(|at| format!(" at line {}", at.line()));
        invalid(&format!("invalid YAML{}", line.unwrap_or_default()))
    })?;
    let objects: Vec<_> = documents
        .into_iter()
        .flat_map(|document| {
            document["items"]
                .as_array()
                .cloned()
                .unwrap_or_else(|| vec![document])
        })
        .filter(|object| !object.is_null())
        .collect();
    if objects.iter().any(|object| {
        object["apiVersion"]
            .as_str()
            .is_none_or(|version| version == "v1alpha1")
    }) {
        return Err(invalid(
            &"expected Kubernetes manifests. To convert a Talos patch: kubectl ichor config import FILE",
        ));
    }
    Ok(objects)
}
