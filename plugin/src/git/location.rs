//! Where a pull request can change the manifests of a GitOps source.

/// The source from which a GitOps manager deploys an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Manifests in a directory on a branch, which a pull request can change.
    Documents {
        /// URL of the repository.
        repository: String,
        /// The branch, or `None` for the default branch.
        branch: Option<String>,
        /// The directory. Empty for the root.
        path: String,
    },
    /// Describes a source that a pull request cannot change, such as a chart, plugin, tag or
    /// bucket.
    Unsuitable(String),
    /// The caller could not read the manager's object, for this reason. The source declared in
    /// `spec.gitops` is used instead.
    Unreadable(String),
}
