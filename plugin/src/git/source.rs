//! Reads the repository, branch and directory from an Argo CD Application or Flux Kustomization.

use std::collections::BTreeMap;

use ichor_gitops::repository::{argocd_sources, same_repository, shown};
use ichor_k8s::json::text;
use ichor_text::printable;
use serde_json::{Map, Value, json};

use super::items;

pub use super::variables::{Variables, variable_sources};

/// A directory on a branch from which manifests are deployed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Source {
    /// The repository URL, as written in the GitOps object.
    pub repository: String,
    /// The branch, or `None` for the default branch.
    pub branch: Option<String>,
    /// The directory, relative to the repository root. Empty for the root.
    pub path: String,
    /// Which files are deployed if the directory has no kustomization.
    pub files: Files,
    /// The kustomization fields that the Application or Kustomization adds.
    pub overlay: Map<String, Value>,
    /// The variables that Flux substitutes, if `spec.postBuild` is set.
    pub variables: Option<Variables>,
    /// The namespace for manifests that do not specify one.
    pub default_namespace: String,
    /// The GitRepository's `spec.ignore`.
    pub ignore: String,
    /// The directories that the GitRepository's `spec.include` fills from other repositories.
    pub included: Vec<String>,
    /// Descriptions of the Application's other sources that are not rendered.
    pub unrendered: Vec<String>,
    /// The kind and name of the Application or Kustomization.
    pub manager: (&'static str, String),
}

impl Source {
    /// Names the directory in a message.
    pub(super) fn directory(&self) -> String {
        match self.path.as_str() {
            "" => "the root directory".to_owned(),
            path => format!("the directory {path}"),
        }
    }
}

/// Which files of a folder without a kustomization are deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Files {
    /// Argo CD's directory source.
    Documents {
        /// Whether to include subdirectories.
        recurse: bool,
        /// Only files that match this pattern are included. Empty includes every file.
        include: String,
        /// Files that match this pattern are excluded.
        exclude: String,
    },
    /// Flux's generated kustomization: all files recursively, building any nested kustomizations.
    Generated,
}

impl Default for Files {
    fn default() -> Self {
        Self::Documents {
            recurse: true,
            include: String::new(),
            exclude: String::new(),
        }
    }
}

/// The directories that an object can come from, or why a pull request cannot change any source.
pub type Origin = Result<Vec<Source>, String>;

/// The source for the write plan: the last one in the `declared` repository, or else the last one.
/// The error describes a source that a pull request cannot change.
pub fn for_plan<'o>(origin: &'o Origin, declared: Option<&str>) -> Result<&'o Source, String> {
    let is_declared =
        |source: &&Source| declared.is_some_and(|url| same_repository(&source.repository, url));
    let all = origin.as_ref().map_err(|why| printable(why).into_owned())?;
    let found = all.iter().rfind(is_declared).or(all.last());
    found.ok_or_else(|| "the Application has no source that renders manifests".to_owned())
}

/// The sources in one repository and branch. The others are recorded as unrendered.
pub fn select(sources: &[Source], repository: &str, branch: Option<&str>) -> Vec<Source> {
    let (mut selected, others): (Vec<Source>, Vec<Source>) =
        sources.iter().cloned().partition(|source| {
            source.branch.as_deref() == branch && same_repository(&source.repository, repository)
        });
    let describe =
        |other: &Source| format!("{} of another repository or branch", other.directory());
    for source in &mut selected {
        source.unrendered.extend(others.iter().map(describe));
    }
    selected
}

/// Completes sources that are known only from `spec.gitops`: cleans their paths, and treats
/// their Flux variables as unknown.
pub(super) fn normalized(sources: &[Source]) -> Vec<Source> {
    let mut sources = sources.to_vec();
    for source in &mut sources {
        if let Ok(path) = folder(&source.path) {
            source.path = path;
        }
        if source.files == Files::Generated && source.manager.0.is_empty() {
            source.variables.get_or_insert_with(Variables::unknown);
        }
    }
    sources
}

fn text_or<'t>(text: &'t str, default: &'t str) -> &'t str {
    if text.is_empty() { default } else { text }
}

fn is_filled(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => false,
        Some(Value::Object(map)) => !map.is_empty(),
        Some(Value::Array(list)) => !list.is_empty(),
        Some(Value::String(text)) => !text.is_empty(),
        Some(_) => true,
    }
}

/// Copies the `fields` and the `labels` of `value`, renamed to the corresponding kustomization fields.
fn overlay(value: &Value, labels: &str, fields: &[(&str, &str)]) -> Map<String, Value> {
    let found = fields.iter().filter_map(|(theirs, name)| {
        let field = value.pointer(theirs).filter(|f| is_filled(Some(f)))?;
        Some(((*name).to_owned(), field.clone()))
    });
    let labels = value.pointer(labels).map(|pairs| json!([{"pairs": pairs}]));
    found
        .chain(labels.map(|labels| ("labels".to_owned(), labels)))
        .collect()
}

fn refuse_generated<T>(what: &str) -> Result<T, String> {
    Err(format!(
        "the GitOps source is {what}, which Ichor cannot edit"
    ))
}

fn refuse_fixed<T>(what: &str) -> Result<T, String> {
    Err(format!(
        "the GitOps source is {what}, which a pull request cannot change"
    ))
}

/// Returns the sources of an Argo CD Application.
///
/// # Errors
/// If none of the sources is a directory on a branch.
pub fn argocd(application: &Value) -> Origin {
    let spec = &application["spec"];
    let sources = argocd_sources(application);
    // A source that only provides files to another source renders nothing.
    let lends = |source: &Value| {
        is_filled(source.get("ref"))
            && !is_filled(source.get("path"))
            && !is_filled(source.get("chart"))
    };
    let (mut found, mut unrendered, mut unsuitable) = (Vec::new(), Vec::new(), None);
    for (index, source) in sources
        .iter()
        .enumerate()
        .filter(|(_, source)| !lends(source))
    {
        let detected = match text(application, &format!("/status/sourceTypes/{index}")) {
            "" => text(application, "/status/sourceType"),
            own => own,
        };
        match argocd_source(source, detected, text(spec, "/destination/namespace")) {
            Ok(source) => found.push(source),
            Err(why) => {
                unsuitable = unsuitable.or(Some(why));
                unrendered.push(match text(source, "/chart") {
                    "" => format!("spec.sources[{index}] of the Application"),
                    chart => format!("the Helm chart {chart}"),
                });
            }
        }
    }
    for source in &mut found {
        source.unrendered.clone_from(&unrendered);
        source.manager = (
            "Application",
            text(application, "/metadata/name").to_owned(),
        );
    }
    match unsuitable {
        Some(why) if found.is_empty() => Err(why),
        _ => Ok(found),
    }
}

fn argocd_source(source: &Value, detected: &str, namespace: &str) -> Result<Source, String> {
    let (url, path) = (text(source, "/repoURL"), text(source, "/path"));
    if is_filled(source.get("chart")) {
        let chart = text(source, "/chart");
        return refuse_generated(&format!("the Helm chart {chart} from {}", shown(url)));
    }
    if url.is_empty() {
        return Err("the source has no repoURL".to_owned());
    }
    if url.starts_with("oci://") {
        return Err(format!(
            "the GitOps source is {}, which is not a Git repository",
            shown(url)
        ));
    }
    if is_filled(source.get("helm")) {
        return refuse_generated(&format!("the Helm chart in {path:?}"));
    }
    // A plugin that Argo CD discovers can appear in the Application's status only.
    if source["plugin"].is_object() || detected == "Plugin" {
        return refuse_generated(&match text(source, "/plugin/name") {
            "" => "the output of an Argo CD plugin".to_owned(),
            name => format!("the output of the Argo CD plugin {name}"),
        });
    }
    if is_filled(source.pointer("/directory/jsonnet")) {
        return refuse_generated(&format!("the Jsonnet program in {path:?}"));
    }
    let overlay = overlay(
        source,
        "/kustomize/commonLabels",
        &[
            ("/kustomize/namePrefix", "namePrefix"),
            ("/kustomize/nameSuffix", "nameSuffix"),
            ("/kustomize/namespace", "namespace"),
            ("/kustomize/patches", "patches"),
            ("/kustomize/components", "components"),
            ("/kustomize/commonAnnotations", "commonAnnotations"),
        ],
    );
    let directory = &source["directory"];
    Ok(Source {
        repository: url.to_owned(),
        branch: revision(text(source, "/targetRevision"))?,
        path: folder(path)?,
        files: Files::Documents {
            recurse: directory["recurse"] == json!(true),
            include: text(directory, "/include").to_owned(),
            exclude: text(directory, "/exclude").to_owned(),
        },
        overlay,
        default_namespace: text_or(namespace, "default").to_owned(),
        ..Source::default()
    })
}

/// Normalizes a path by removing `.` segments and leading or trailing slashes.
pub(super) fn folder(path: &str) -> Result<String, String> {
    let parts: Vec<&str> = path
        .split('/')
        .filter(|p| !matches!(*p, "" | "."))
        .collect();
    if parts.contains(&"..") {
        return Err(format!(
            "the source path {path:?} is outside the repository"
        ));
    }
    Ok(parts.join("/"))
}

/// The branch that a `targetRevision` names, or `None` for the default branch. A name that could
/// also be a tag is assumed to be a branch, and the checkout verifies that.
fn revision(revision: &str) -> Result<Option<String>, String> {
    let revision = revision.trim();
    if revision.is_empty() || revision == "HEAD" {
        return Ok(None);
    }
    if let Some(branch) = revision.strip_prefix("refs/heads/") {
        return Ok(Some(branch.to_owned()));
    }
    if let Some(tag) = revision.strip_prefix("refs/tags/") {
        return refuse_fixed(&format!("the tag {tag}"));
    }
    if revision.starts_with("refs/") {
        return refuse_fixed(&format!("the Git reference {revision}"));
    }
    let is_hex = revision.bytes().all(|b| b.is_ascii_hexdigit());
    if is_hex && matches!(revision.len(), 40 | 64) {
        return refuse_fixed(&format!("the commit {revision}"));
    }
    if revision.contains(['*', '^', '~', '<', '>', '=', '|', ',', ' '])
        || revision.split('.').any(|part| part == "x" || part == "X")
    {
        return refuse_fixed(&format!("the version range {revision:?}"));
    }
    Ok(Some(revision.to_owned()))
}

/// Returns the source of a Flux Kustomization. `repository` is the GitRepository that its
/// `sourceRef` names, or `None` if that does not exist. `variables` has the data of each of its
/// [`variable_sources`], or `None` if unreadable.
///
/// # Errors
/// If the source is not a directory on a branch.
pub fn flux(
    kustomization: &Value,
    repository: Option<&Value>,
    variables: &[Option<BTreeMap<String, String>>],
) -> Origin {
    let spec = &kustomization["spec"];
    let kind = text(spec, "/sourceRef/kind");
    let metadata = &kustomization["metadata"];
    let namespace = text_or(
        text(spec, "/sourceRef/namespace"),
        text(metadata, "/namespace"),
    );
    let name = format!("{namespace}/{}", text(spec, "/sourceRef/name"));
    if kind != "GitRepository" {
        return Err(format!(
            "the GitOps source is the {kind} {name}, which is not a Git repository"
        ));
    }
    let repository = repository.ok_or_else(|| format!("the GitRepository {name} was not found"))?;
    let of = |field: &str| text(repository, &format!("/spec/ref/{field}"));
    // The fields are in Flux's order of precedence.
    let reference = match ["commit", "name", "semver", "tag", "branch"].map(of) {
        ["", "", "", "", branch] => format!("refs/heads/{}", text_or(branch, "master")),
        ["", "", "", tag, _] => format!("refs/tags/{tag}"),
        ["", "", range, ..] => return refuse_fixed(&format!("the version range {range:?}")),
        ["", name, ..] => name.to_owned(),
        [commit, ..] => return refuse_fixed(&format!("the commit {commit}")),
    };
    let overlay = overlay(
        spec,
        "/commonMetadata/labels",
        &[
            ("/namePrefix", "namePrefix"),
            ("/nameSuffix", "nameSuffix"),
            ("/targetNamespace", "namespace"),
            ("/patches", "patches"),
            ("/components", "components"),
            ("/commonMetadata/annotations", "commonAnnotations"),
        ],
    );
    let destination = |include: &Value| match text(include, "/toPath") {
        "" => folder(text(include, "/repository/name")),
        path => folder(path),
    };
    let included = items(&repository["spec"]["include"])
        .iter()
        .map(destination);
    Ok(vec![Source {
        repository: text(repository, "/spec/url").to_owned(),
        branch: revision(&reference)?,
        path: folder(text(spec, "/path"))?,
        files: Files::Generated,
        overlay,
        variables: is_filled(spec.get("postBuild"))
            .then(|| Variables::new(kustomization, variables)),
        ignore: text(repository, "/spec/ignore").to_owned(),
        included: included.collect::<Result<_, _>>()?,
        unrendered: Vec::new(),
        manager: ("Kustomization", text(metadata, "/name").to_owned()),
        default_namespace: "default".to_owned(),
    }])
}

/// Rejects a HelmRelease, because its rendered objects cannot be edited.
pub fn helm_release(release: &Value) -> Origin {
    let [namespace, name] = ["/namespace", "/name"].map(|key| text(&release["metadata"], key));
    refuse_generated(&format!("the chart of HelmRelease {namespace}/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn application(source: Value) -> Origin {
        argocd(&json!({"spec": {"destination": {"namespace": "talos"}, "source": source}}))
    }

    #[test]
    fn an_application_names_repository_branch_and_folder() {
        for (revision, branch) in [
            ("main", Some("main")),
            ("refs/heads/x/y", Some("x/y")),
            ("release-1.2", Some("release-1.2")),
            ("HEAD", None),
            ("", None),
        ] {
            let source = json!({"repoURL": "u", "path": "./a/b/", "targetRevision": revision,
                "kustomize": {"namePrefix": "p-", "components": ["../c"], "commonLabels": {"l": "1"}}});
            let source = application(source).unwrap().remove(0);
            assert_eq!(
                (source.branch.as_deref(), source.path.as_str()),
                (branch, "a/b")
            );
            assert_eq!(source.default_namespace, "talos");
            let added = json!({"namePrefix": "p-", "components": ["../c"], "labels": [{"pairs": {"l": "1"}}]});
            assert_eq!(Value::Object(source.overlay), added);
        }
    }

    #[test]
    fn pinned_and_generated_sources_are_rejected_by_name() {
        let commit = "0123456789abcdef0123456789abcdef01234567";
        for (source, said) in [
            (json!({"targetRevision": "refs/tags/v1"}), "v1"),
            (json!({"targetRevision": commit}), commit),
            (json!({"targetRevision": "1.x"}), "1.x"),
            (json!({"targetRevision": ">=1 <2"}), ">=1 <2"),
            (json!({"chart": "ichor"}), "charts.example/x"),
            (json!({"helm": {"releaseName": "x"}}), "Helm"),
            (json!({"plugin": {"name": "cue"}}), "cue"),
            (json!({"plugin": {}}), "plugin"),
            (
                json!({"directory": {"jsonnet": {"libs": ["x"]}}}),
                "Jsonnet",
            ),
            (json!({"repoURL": "oci://me:hunter2@x/y"}), "oci://x/y"),
            (json!({"path": "../x"}), "../x"),
        ] {
            let mut whole = json!({"repoURL": "me:hunter2@charts.example/x", "path": "p"});
            for (key, value) in source.as_object().unwrap() {
                whole[key] = value.clone();
            }
            let why = application(whole).unwrap_err();
            assert!(
                why.contains(said) && !why.contains("hunter2"),
                "{said}: {why}"
            );
        }
    }

    #[test]
    fn a_discovered_plugin_is_not_rendered() {
        let [a, b] = ["a", "b"].map(|path| json!({"repoURL": "u", "path": path}));
        let one = json!({"spec": {"source": a}, "status": {"sourceType": "Plugin"}});
        assert!(argocd(&one).is_err());
        let types = ["Directory", "Plugin"];
        let two = json!({"spec": {"sources": [a, b]}, "status": {"sourceTypes": types}});
        let found = argocd(&two).unwrap();
        assert!(matches!(&found[..], [only] if only.path == "a" && only.unrendered.len() == 1));
    }

    #[test]
    fn only_sources_that_render_manifests_are_used() {
        let spec = json!({"source": {"repoURL": "no", "path": "no"}, "sources": [
            {"repoURL": "u", "path": "a"}, {"repoURL": "charts", "chart": "c"},
            {"repoURL": "values", "ref": "values"}, {"repoURL": "u", "path": "b"}]});
        let found = argocd(&json!({"spec": spec})).unwrap();
        let paths: Vec<_> = found.iter().map(|s| s.path.as_str()).collect();
        assert_eq!(paths, ["a", "b"]);
        let dry = json!({"source": {"repoURL": "wet", "path": "w"},
            "sourceHydrator": {"drySource": {"repoURL": "dry", "path": "d"}}});
        assert_eq!(argocd(&json!({"spec": dry})).unwrap()[0].repository, "dry");
    }

    #[test]
    fn flux_sources_must_track_a_branch() {
        let kustomization = |kind: &str| {
            json!({"metadata": {"namespace": "flux-system"}, "spec": {
            "path": "./a", "targetNamespace": "talos", "components": ["../c"], "postBuild": {"substitute": {"a": "b"}},
            "sourceRef": {"kind": kind, "name": "fleet"}}})
        };
        let with = |reference: Value| {
            let repository = json!({"spec": {"url": "u", "ref": reference}});
            flux(&kustomization("GitRepository"), Some(&repository), &[])
        };
        for (reference, branch) in [
            (json!({"branch": "main"}), "main"),
            (json!({"name": "refs/heads/dev", "branch": "main"}), "dev"),
            (Value::Null, "master"),
        ] {
            let source = with(reference).unwrap().remove(0);
            assert_eq!(source.branch.as_deref(), Some(branch));
            assert_eq!(
                (&source.overlay["namespace"], source.variables.is_some()),
                (&json!("talos"), true)
            );
        }
        for (reference, said) in [
            (json!({"branch": "main", "commit": "abc"}), "abc"),
            (json!({"branch": "main", "tag": "v1"}), "v1"),
            (json!({"semver": ">1", "tag": "v1"}), ">1"),
            (json!({"name": "refs/pull/1/head"}), "refs/pull/1/head"),
        ] {
            let why = with(reference).unwrap_err();
            assert!(why.contains(said), "{why}");
        }
        let why = flux(&kustomization("Bucket"), None, &[]).unwrap_err();
        assert!(why.contains("Bucket flux-system/fleet"), "{why}");
    }
}
