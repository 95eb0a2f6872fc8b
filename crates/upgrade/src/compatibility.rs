//! Which versions work together. Each Talos release has moved every bound by one, so a formula also
//! covers the releases that Ichor has not been tested with. Talos itself has the last word.
//!
//! The installer checks the running version, and each machine confirms new Kubernetes images in a dry run. Ichor knows
//! the removed flags and APIs of Kubernetes 1.32 to 1.37, and only the feature gates of 1.38. For an untested version,
//! `plan upgrade` and `check` list what is unknown, and name the feature gates that patches set.

use ichor_api::upgrade::Component;

use crate::Minor;

/// The oldest Talos that has the upgrade API that Ichor calls.
pub const OLDEST_UPGRADABLE: Minor = Minor(1, 13);

/// The first installer that gives GRUB the image's command line if `machine.install` is absent.
pub const UKI_COMMAND_LINE: Minor = Minor(1, 14);

/// How far the oldest and the newest Kubernetes of a Talos version are ahead of its minor number.
const KUBERNETES_OFFSETS: (u64, u64) = (18, 23);

/// An inclusive range of minor versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{_0} to {_1}")]
pub struct Range(pub Minor, pub Minor);

impl Range {
    /// Whether the range includes `minor`.
    pub fn contains(self, minor: Minor) -> bool {
        (self.0..=self.1).contains(&minor)
    }
}

/// The newest version of `component` that this release of Ichor has been tested with.
pub fn newest_tested(component: Component) -> Minor {
    let talos = Minor(1, 14 - u64::from(ichor_failpoint::hides_newest_talos()));
    match component {
        Component::Talos => talos,
        Component::Kubernetes => kubernetes(talos).1,
    }
}

/// Whether `version` is newer than every tested version of `component`.
pub fn is_untested(component: Component, version: Minor) -> bool {
    version > newest_tested(component)
}

/// The Kubernetes versions that `talos` supports.
pub fn kubernetes(talos: Minor) -> Range {
    let at = |offset| Minor(1, talos.1.saturating_add(offset));
    Range(at(KUBERNETES_OFFSETS.0), at(KUBERNETES_OFFSETS.1))
}

/// The oldest Talos version that supports `kubernetes`.
pub fn talos_for(kubernetes: Minor) -> Minor {
    Minor(1, kubernetes.1.saturating_sub(KUBERNETES_OFFSETS.1))
}

/// The running Talos versions that the installer of `talos` accepts.
pub fn installs_over(talos: Minor) -> Range {
    Range(Minor(talos.0, talos.1.saturating_sub(2)), talos.next())
}

/// The default etcd version of `talos`, unless that version is untested.
pub fn etcd(talos: Minor) -> Option<Minor> {
    match talos {
        _ if is_untested(Component::Talos, talos) => None,
        Minor(1, 12 | 13) => Some(Minor(3, 6)),
        Minor(1, 14) => Some(Minor(3, 7)),
        _ => None,
    }
}
