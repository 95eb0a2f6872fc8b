//! Lists the files that Argo CD or Flux sees in a checkout, and reads them within limits.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::Path;

use ichor_yaml_edit::limits;

use super::pattern::Ignore;
use super::source::{Files, Source};
use super::{Checkout, Error};

/// The file names of a kustomization, in Kustomize's order.
pub const KUSTOMIZATIONS: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// Why a file of the repository is not used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreadable {
    #[error("cannot be read: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Limit(#[from] limits::Error),
}

/// The paths of a source, relative to the repository.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub files: BTreeSet<String>,
    /// Paths whose content is elsewhere, each with a description such as "symbolic link".
    pub external: Vec<(String, &'static str)>,
}

impl Index {
    pub fn kustomization(&self, directory: &str) -> Option<String> {
        let mut all = KUSTOMIZATIONS.iter().map(|name| child(directory, name));
        all.find(|file| self.files.contains(file))
    }
}

impl Checkout {
    pub(super) async fn index(&self, source: &Source) -> Result<Index, Error> {
        let mut index = Index::default();
        let listing = self.run(&["ls-files", "--stage", "-z"]).await?;
        for (entry, path) in listing.split('\0').filter_map(|line| line.split_once('\t')) {
            match entry.split(' ').next() {
                Some("120000") => index.external.push((path.to_owned(), "symbolic link")),
                Some("160000") => index.external.push((path.to_owned(), "submodule")),
                _ => index.files.extend([path.to_owned()]),
            }
        }
        let included = source.included.iter();
        index
            .external
            .extend(included.map(|path| (path.clone(), "included GitRepository at")));
        if source.files == Files::Generated {
            let prefixes = index
                .files
                .iter()
                .filter_map(|file| file.strip_suffix(".sourceignore"));
            // Sorted, so that a directory's rules follow those of its parents.
            let prefixes: BTreeSet<&str> = prefixes
                .filter(|p| p.is_empty() || p.ends_with('/'))
                .collect();
            let mut ignore = Ignore::default();
            for prefix in prefixes {
                ignore.add(prefix, &self.text(&format!("{prefix}.sourceignore"))?);
            }
            ignore.add("", &source.ignore);
            ignore.filter(&mut index.files);
        }
        Ok(index)
    }

    pub(super) fn read(&self, file: &str) -> Result<String, Unreadable> {
        read(self.folder(), file)
    }

    /// Reads a file without which there is no answer.
    pub(super) fn text(&self, file: &str) -> Result<String, Error> {
        let failed = |cause| format!("cannot tell what the repository deploys: {file} {cause}");
        self.read(file)
            .map_err(|cause| Error::CannotTell(failed(cause)))
    }

    /// Writes a file, or deletes it if `text` is `None`.
    pub(super) fn write(&self, file: &str, text: Option<&str>) -> std::io::Result<()> {
        match text {
            Some(text) => write(self.folder(), file, text),
            None => std::fs::remove_file(self.folder().join(file)),
        }
    }
}

pub(super) fn read(folder: &Path, file: &str) -> Result<String, Unreadable> {
    let mut file = std::fs::File::open(folder.join(file))?;
    if file.metadata()?.len() > limits::SIZE as u64 {
        return Err(limits::Error::Size.into());
    }
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    Ok(text)
}

/// Also creates the directory of `file`.
pub(super) fn write(folder: &Path, file: &str, text: &str) -> std::io::Result<()> {
    std::fs::create_dir_all(folder.join(directory_of(file)))?;
    std::fs::write(folder.join(file), text)
}

/// Bounds what Kustomize would expand. Text without aliases cannot grow, and is not parsed.
pub(super) fn check_aliases(text: &str) -> Result<(), Unreadable> {
    if text.contains('&') && text.contains('*') {
        limits::check(text)?;
    }
    Ok(())
}

pub(super) fn child(directory: &str, name: &str) -> String {
    match directory {
        "" => name.to_owned(),
        directory => format!("{directory}/{name}"),
    }
}

/// The part of `path` below `directory`, if `path` is inside it.
pub(super) fn below<'p>(path: &'p str, directory: &str) -> Option<&'p str> {
    match path.strip_prefix(directory)? {
        rest if rest.is_empty() || directory.is_empty() => Some(rest),
        rest => rest.strip_prefix('/'),
    }
}

/// Resolves `relative` from `directory`. Returns `None` if the result is outside the repository.
pub(super) fn join(directory: &str, relative: &str) -> Option<String> {
    let mut parts: Vec<&str> = directory
        .split('/')
        .filter(|part| !part.is_empty())
        .collect();
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    (!relative.starts_with('/') && !relative.contains("://")).then(|| parts.join("/"))
}

/// The documents of a YAML file, or none if it is invalid.
pub(super) fn documents(text: &str) -> Vec<serde_json::Value> {
    ichor_yaml_edit::File::read(text).map_or_else(Vec::new, |file| file.values())
}

pub(super) fn directory_of(file: &str) -> &str {
    file.rsplit_once('/').unwrap_or_default().0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_inside_the_repository() {
        assert_eq!(join("a/b", "../c.yaml").as_deref(), Some("a/c.yaml"));
        assert_eq!(join("", "./c/./d").as_deref(), Some("c/d"));
        assert_eq!(join("a/b", "../../../c"), None);
        assert_eq!(join("a/b", "/etc/passwd"), None);
    }
}
