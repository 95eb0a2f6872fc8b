//! Finds what a machine loses when patches move settings to their other form.
//!
//! Losses include the values of other patches, missing list items, and what Talos supplies only in the old form, such
//! as a control plane's role label, its taint and Flannel. A setting that gets another value is no loss. Deleting
//! `cluster.allowSchedulingOnControlPlanes` for a `KubeNodeConfig` without a taint keeps control planes schedulable.
//! Deleting the patch restores the former form with the current image.

use std::collections::BTreeSet;

use ichor_api::TalosMachine;
use ichor_text::{abridged, printable};

use super::settings::{has_replacement, in_effect, replaced_by};
use super::table::{RULES, Rule};
use crate::config::Config;
use crate::entry::is_within;
use crate::record::codec;
use crate::wanted::{patched, reaching};
use crate::{Entry, ParsedPatch, Seal, defaults, on_record};

const API_SERVER: &str = "cluster.apiServer";

/// The most settings that a message names. `spec.allow` holds 64.
const NAMED: usize = 20;

/// Why a move is withheld.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The configuration lacks these documents.
    #[error("the API server cannot start from KubeAPIServerConfig without {}. Add to the patch what is missing, as in deploy/examples/moves/api-server.yaml", .0.join(" and "))]
    Unstartable(Vec<&'static str>),
    /// These settings would no longer be in effect.
    #[error("the move to the other form would drop {}. Set the same in the new form{}. To drop a value, add its path to spec.allow", printable(&abridged(.0, NAMED)), if .0.iter().any(|path| path.contains(".oidc-")) { ", and OIDC as jwt in KubeAuthenticationConfig" } else { "" })]
    Settings(Vec<String>),
}

impl Rule {
    /// The paths of the settings that can differ once the document exists.
    fn scope(&self) -> Vec<&'static str> {
        let kind = self.document().map;
        // The lists of the API server are often deleted with their section.
        let is_server = self.fields().any(|field| is_within(field, API_SERVER));
        let paths = self.fields().chain(replaced_by(&kind));
        paths.chain(is_server.then_some(API_SERVER)).collect()
    }

    /// Whether `patch` writes or deletes the document, or deletes one of its fields.
    fn is_moved_by(&self, patch: &ParsedPatch) -> bool {
        let kind = self.document().map;
        patch.entries.as_ref().is_ok_and(|entries| {
            entries.keys().any(|entry| entry.map == kind) || self.is_field_deleted_by(patch)
        })
    }

    fn is_field_deleted_by(&self, patch: &ParsedPatch) -> bool {
        patch.entries.as_ref().is_ok_and(|entries| {
            let mut deleted = entries.keys().filter(|entry| entries.deletes(entry));
            deleted
                .any(|entry| !entry.is_moved() && self.fields().any(|f| is_within(f, &entry.map)))
        })
    }

    /// Whether the settings change their form. Talos itself rejects a configuration with both forms.
    fn moves(&self, before: &Config, after: &Config) -> bool {
        let has_fields = self.fields_in(after).next().is_some();
        match [before, after].map(|config| self.document_in(config).is_some()) {
            [false, true] => !has_fields,
            [true, false] => has_fields,
            _ => false,
        }
    }
}

/// The documents without which the API server of `config` cannot start.
fn missing_documents(config: &Config) -> Vec<&'static str> {
    let kinds: BTreeSet<_> = config.documents().into_iter().map(|d| d.map).collect();
    let needed = ["KubeAuthenticationConfig", "KubeAuthorizerConfig"].into_iter();
    let needed = needed.filter(|_| kinds.contains("KubeAPIServerConfig"));
    needed.filter(|kind| !kinds.contains(*kind)).collect()
}

/// What `machine` loses without consent between `before` and `after`, and the patches that cause it.
/// Only the `changing` patches count as causes, so deleting a move needs no consent.
pub(crate) fn loss<'p>(
    [before, after]: [&Config; 2],
    (patches, machine): (&'p [ParsedPatch], &TalosMachine),
    is_changing: impl Fn(&ParsedPatch) -> bool,
    seal: Option<&dyn Seal>,
) -> Option<(Loss, Vec<&'p ParsedPatch>)> {
    let all = reaching(patches, machine);
    let causing = |rules: &[&Rule]| -> Vec<_> {
        let moves = |patch: &&ParsedPatch| rules.iter().any(|rule| rule.is_moved_by(patch));
        all.iter()
            .copied()
            .filter(|p| is_changing(p))
            .filter(moves)
            .collect()
    };
    let mut rules: Vec<_> = RULES.iter().filter(|r| r.moves(before, after)).collect();
    rules.retain(|rule| !causing(&[rule]).is_empty());
    let (movers, missing) = (causing(&rules), missing_documents(after));
    movers.first()?;
    if !missing.is_empty() && missing_documents(before).is_empty() {
        return Some((Loss::Unstartable(missing), movers));
    }
    // The deletion also erases the values of earlier patches that the machine has not received yet.
    let is_other = |patch: &&ParsedPatch| movers.iter().all(|mover| mover.name() != patch.name());
    let others = all.iter().copied().filter(is_other);
    let before = patched(before.clone(), others, machine, seal, |_| true);
    let [old, new] = [&before, after].map(|c| in_effect(c, machine.is_control_plane()));
    let scope: Vec<_> = rules.into_iter().flat_map(Rule::scope).collect();
    let mut lost = old.lost_in(&new);
    lost.retain(|path| {
        let mut allowed = all.iter().flat_map(|parsed| &parsed.patch.spec.allow);
        scope.iter().any(|moved| is_within(path, moved))
            && !allowed.any(|name| is_within(path, name))
            && !has_replacement(after, path)
    });
    // A plugin that is missing stands for its settings.
    let is_outermost = |path: &&&String| {
        !lost
            .iter()
            .any(|other| other != *path && is_within(path, other))
    };
    let lost: Vec<_> = lost
        .iter()
        .filter(is_outermost)
        .map(|&path| path.clone())
        .collect();
    (!lost.is_empty()).then_some((Loss::Settings(lost), movers))
}

/// What `machine` would lose through `proposed`, one of `patches`, if it has Talos' defaults in the
/// form that `proposed` deletes.
pub fn predicted_loss(
    proposed: &ParsedPatch,
    patches: &[ParsedPatch],
    machine: &TalosMachine,
) -> Option<Loss> {
    let entries = proposed.entries.as_ref().ok()?;
    let deletes_field = RULES.iter().any(|rule| rule.is_field_deleted_by(proposed));
    if !deletes_field && !RULES.iter().any(|rule| entries.deletes(&rule.document())) {
        return None;
    }
    let has_moved = on_record(machine).iter().any(|old| {
        let mut layers = codec::layers(&old.value, &old.patch).into_iter();
        entries.deletes(&Entry::of(old))
            && layers.any(|l| l.patch == proposed.name() && l.value == codec::ABSENT)
    });
    if has_moved {
        return None;
    }
    let [fields, documents] = defaults::versions(&Config::blank(), machine.spec.role);
    let before = if deletes_field { fields } else { documents };
    let all = reaching(patches, machine).into_iter();
    let after = patched(before.clone(), all, machine, None, |_| true);
    let is_proposed = |patch: &ParsedPatch| patch.name() == proposed.name();
    Some(loss([&before, &after], (patches, machine), is_proposed, None)?.0)
}
