//! Recognizes the agent and the GitOps service accounts by their exact user names.

use std::collections::BTreeSet;

/// The default GitOps service accounts, separated by commas. The first quoted string in the
/// webhook's match conditions must be identical.
pub const GITOPS: &str = "system:serviceaccount:argocd:argocd-application-controller,system:serviceaccount:flux-system:kustomize-controller,system:serviceaccount:flux-system:helm-controller,system:serviceaccount:flux-system:flux-operator";

/// The Kubernetes controllers that delete the dependents of a deleted owner or namespace.
const CASCADE: [&str; 3] = [
    "system:serviceaccount:kube-system:namespace-controller",
    "system:serviceaccount:kube-system:generic-garbage-collector",
    // Used if the controller manager runs without a service account per controller.
    "system:kube-controller-manager",
];

/// Whether the user is a Kubernetes controller that performs cascading deletions.
pub(crate) fn is_cascade(user: &str) -> bool {
    CASCADE.contains(&user)
}

/// User names that rules treat differently.
#[derive(Clone, Debug)]
pub struct Users {
    agent: String,
    exempt: BTreeSet<String>,
    argocd_namespace: String,
}

impl Users {
    /// `namespace` and `account` identify the agent's service account. `argocd_namespace` contains
    /// `argocd-cm`. `gitops` lists the GitOps service accounts, in the format of [`GITOPS`].
    pub fn new(namespace: &str, account: &str, argocd_namespace: &str, gitops: &str) -> Self {
        let agent = format!("system:serviceaccount:{namespace}:{account}");
        let gitops = gitops.split(',').map(str::trim).filter(|u| !u.is_empty());
        let exempt = CASCADE.into_iter().chain(gitops).chain([agent.as_str()]);
        Self {
            exempt: exempt.map(str::to_owned).collect(),
            argocd_namespace: match argocd_namespace.trim() {
                "" => ichor_gitops::tracking::ARGOCD_NAMESPACE.to_owned(),
                namespace => namespace.to_owned(),
            },
            agent,
        }
    }

    /// The namespace of `argocd-cm`.
    pub fn argocd_namespace(&self) -> &str {
        &self.argocd_namespace
    }

    /// Whether the user is the agent. Its writes are admitted by identity, never based on state
    /// that it has just written.
    pub fn is_agent(&self, user: &str) -> bool {
        user == self.agent
    }

    /// Whether the user is exempt unless the default accounts were replaced.
    pub(crate) fn is_exempt_by_default(&self, user: &str) -> bool {
        let controller_namespace = user
            .strip_prefix("system:serviceaccount:")
            .and_then(|account| account.strip_suffix(":argocd-application-controller"));
        controller_namespace == Some(self.argocd_namespace())
            || GITOPS.split(',').any(|account| account == user)
    }

    /// Whether the user may change GitOps-managed objects in every installation with these flags.
    pub fn is_exempt(&self, user: &str) -> bool {
        self.exempt.contains(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_are_exempt() {
        let more = format!("{GITOPS}, alice , ,system:serviceaccount:x:y");
        let users = Users::new("ichor-system", "ichor-agent", "argocd", &more);
        for exempt in [
            "system:serviceaccount:ichor-system:ichor-agent",
            "system:serviceaccount:argocd:argocd-application-controller",
            "system:serviceaccount:flux-system:kustomize-controller",
            "system:serviceaccount:flux-system:helm-controller",
            "system:serviceaccount:kube-system:namespace-controller",
            "system:serviceaccount:kube-system:generic-garbage-collector",
            "system:kube-controller-manager",
            "alice",
            "system:serviceaccount:x:y",
        ] {
            assert!(users.is_exempt(exempt), "{exempt}");
        }
        for person in [
            "",
            "Alice",
            "system:serviceaccount:argocd:argocd-server",
            "system:serviceaccount:default:ichor-agent",
            "system:serviceaccount:ichor-system:ichor-agent-2",
            "system:serviceaccount:kube-system:job-controller",
        ] {
            assert!(!users.is_exempt(person), "{person}");
            assert!(!users.is_agent(person), "{person}");
        }
        assert!(!users.is_agent("alice"));
    }
}
