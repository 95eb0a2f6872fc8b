//! The identity of a lock holder: an operation and the agent instance that runs it.

use derive_more::Display;
use ichor_text::holder;

/// The instance in a holder identity after a handover to the next leader (a graceful shutdown with
/// no call in flight).
pub const HANDED_OVER: &str = "handed-over";

/// An operation on a cluster, such as the removal of a machine.
///
/// The fields are Kubernetes names, kinds and UIDs, so they contain neither `/` nor `@`.
/// It is displayed as in a holder identity and in a machine's `status.intent`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Display)]
#[display("{purpose}/{kind}/{name}/{uid}")]
pub struct Operation {
    /// Kind of the requesting object: `TalosMachine`, `TalosOperation` or `TalosCluster`.
    pub kind: String,
    /// Name of that object.
    pub name: String,
    /// Namespace of that object, and also of its cluster and the Lease.
    pub namespace: String,
    /// UID of that object. An object recreated with the same name is a different operation.
    pub uid: String,
    /// The action: `removal`, `reboot`, `restore`, …
    pub purpose: String,
}

impl Operation {
    /// Whether both are the same operation in the same lock.
    ///
    /// Ignores the namespace: a holder identity omits it, because it is always the Lease's.
    #[must_use]
    pub fn same(&self, other: &Self) -> bool {
        (&self.kind, &self.name, &self.uid, &self.purpose)
            == (&other.kind, &other.name, &other.uid, &other.purpose)
    }

    /// Parses the [`Display`](std::fmt::Display) format, for an object in `namespace`.
    #[must_use]
    pub fn parse(text: &str, namespace: &str) -> Option<Self> {
        Some(Self::of(holder::operation(text)?, namespace))
    }

    fn of([purpose, kind, name, uid]: [&str; 4], namespace: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            uid: uid.to_owned(),
            purpose: purpose.to_owned(),
        }
    }
}

/// An operation and the agent instance that carries it out, displayed as the Lease's `holderIdentity`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Display)]
#[display("{operation}@{instance}")]
pub struct Holder {
    /// The operation that holds the lock.
    pub operation: Operation,
    /// UID of the agent's pod, or [`HANDED_OVER`].
    pub instance: String,
}

impl Holder {
    /// Parses a Lease's `holderIdentity`. `namespace` is the Lease's namespace.
    ///
    /// Returns `None` for an identity that this crate would not write. The holder is then unknown,
    /// and the lock can be acquired only after it expires.
    #[must_use]
    pub fn parse(identity: &str, namespace: &str) -> Option<Self> {
        let (operation, instance) = holder::identity(identity)?;
        Some(Self {
            operation: Operation::of(operation, namespace),
            instance: instance.to_owned(),
        })
    }

    /// The identity that holds this operation's lock after a handover to the next leader.
    #[must_use]
    pub fn handed_over(&self) -> Self {
        Self {
            operation: self.operation.clone(),
            instance: HANDED_OVER.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn holder_identity_round_trips(
            purpose in "[a-z-]{1,12}", kind in "[A-Za-z]{1,20}", name in "[a-z0-9.-]{1,253}",
            uid in "[0-9a-f-]{1,36}", instance in "[0-9a-f-]{1,36}",
        ) {
            let holder = Holder {
                operation: Operation { kind, name, namespace: "prod".into(), uid, purpose },
                instance,
            };
            prop_assert_eq!(Holder::parse(&holder.to_string(), "prod"), Some(holder));
        }

        #[test]
        fn arbitrary_text_is_rejected_or_round_trips(text in "\\PC{0,80}") {
            if let Some(holder) = Holder::parse(&text, "prod") {
                prop_assert_eq!(holder.to_string(), text);
            }
        }
    }

    #[test]
    fn foreign_identities_are_not_parsed() {
        for text in [
            "",
            "@",
            "a@b",
            "removal/TalosMachine/cp-1@pod",
            "removal/TalosMachine/cp-1/uid",
            "removal/TalosMachine/cp-1/uid@",
            "removal//cp-1/uid@pod",
            "a/b/c/d/e@pod",
            "cluster-autoscaler-7d9_4f1c",
            "a/b/c/d@e@f",
        ] {
            assert_eq!(Holder::parse(text, "prod"), None, "{text:?}");
        }
    }
}
