//! The time and the connection flags of the user who reads a finding.

use ichor_text::shell::Command;

use crate::age::Clock;

/// Affects only the wording of findings and advice.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    /// The current time.
    pub clock: Clock,
    /// The connection flags for suggested commands.
    pub given: &'a Given,
}

/// The connection flags of this run. Suggested commands repeat them, so that a pasted command
/// cannot reach a different cluster.
#[derive(Clone, Debug, Default)]
pub struct Given {
    /// The flags that select the cluster and the credentials.
    pub place: String,
    /// Only `--kubeconfig` and `--context`, because `defrag` accepts no other connection flags.
    pub context: String,
    /// The impersonation flags.
    pub impersonation: String,
    /// The namespace of commands that do not specify one.
    pub namespace: String,
    /// Whether the user passed `--namespace`.
    pub has_namespace: bool,
}

impl Given {
    /// The flags to append to a command for an object in `namespace`.
    pub fn at(&self, namespace: &str) -> String {
        if self.has_namespace || namespace != self.namespace {
            self.named(namespace)
        } else {
            self.flags()
        }
    }

    /// Like [`at`](Self::at), but always includes the namespace.
    pub fn named(&self, namespace: &str) -> String {
        Command::new("").namespace(namespace).to_string() + &self.flags()
    }

    /// The flags for a command that another user runs as themselves. Omits an empty `namespace`.
    pub fn by_others(&self, namespace: &str) -> String {
        // The caller's flags select the credentials that were denied, unless `--as` replaced them.
        // A placeholder keeps the command from reaching whichever cluster is the default.
        let place = if self.place.is_empty() || self.impersonates() {
            &self.place
        } else {
            " --context ADMIN_CONTEXT"
        };
        match namespace {
            "" => place.to_owned(),
            namespace => Command::new("").namespace(namespace).to_string() + place,
        }
    }

    /// Whether the user passed `--as` or a related flag.
    pub fn impersonates(&self) -> bool {
        !self.impersonation.is_empty()
    }

    /// Whether `namespace` is the default for commands that do not specify one.
    pub fn is_default(&self, namespace: &str) -> bool {
        self.namespace == namespace
    }

    /// The flags to append to a command that has its own namespace flag or needs none.
    pub fn flags(&self) -> String {
        format!("{}{}", self.place, self.impersonation)
    }
}
