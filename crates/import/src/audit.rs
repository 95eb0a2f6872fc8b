//! Finds what a base gives a machine although no patch asks for it.

use std::collections::BTreeSet;

use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::base::{self, InstallDisk};
use ichor_machine_config::unknown::Unknown;
use ichor_machine_config::{ParsedPatch, yaml};
use serde_json::Value;

use crate::render::{RenderError, merge, read_patch};
use crate::tree::identity;

/// The findings for the bases of a cluster.
#[derive(Debug, Default)]
pub struct BaseAudit {
    /// The entries in which a base has values that are neither Talos' defaults nor in a patch.
    pub stale: BTreeSet<String>,
    /// The bases of single machines that have such values, by file name.
    pub stale_files: BTreeSet<String>,
    /// The machines whose install disk is named neither by a patch nor by a base of their own.
    pub disks: Vec<UnnamedDisk>,
}

/// A machine without an install disk of its own.
#[derive(Debug)]
pub struct UnnamedDisk {
    /// The machine.
    pub machine: TalosMachine,
    /// A Talos patch in the form of its base, with `DISK` in place of the device name.
    pub patch: &'static str,
}

const FIELD: &str = "machine: {install: {disk: /dev/DISK}}";
const DOCUMENT: &str = r#"{apiVersion: v1alpha1, kind: UnattendedInstallConfig, provisioning: {diskSelector: {match: disk.dev_path == "/dev/DISK"}}}"#;

impl BaseAudit {
    /// Audits a join Secret. `secrets` has that Secret, which is called `name`, and those of the patches.
    pub fn of_secret(
        name: &str,
        secrets: &[Value],
        patches: Vec<TalosConfigPatch>,
        machines: &[&TalosMachine],
    ) -> Result<Self, RenderError> {
        let patches = patches
            .into_iter()
            .map(|patch| read_patch(patch, secrets))
            .collect::<Result<Vec<_>, _>>()?;
        let mut audit = Self::default();
        for &machine in machines {
            let keys = machine.join_secret_keys();
            let mut found = keys
                .iter()
                .filter_map(|key| Some((key, crate::render::secret(secrets, name, key)?)));
            if let Some((key, text)) = found.next() {
                audit.add(
                    &TalosMachine {
                        status: None,
                        ..machine.clone()
                    },
                    &text,
                    (Some(key) != keys.last()).then(|| key.clone()),
                    &patches,
                )?;
            }
        }
        Ok(audit)
    }

    pub(crate) fn add(
        &mut self,
        machine: &TalosMachine,
        text: &str,
        own_file: Option<String>,
        patches: &[ParsedPatch],
    ) -> Result<(), RenderError> {
        let role = machine.spec.role;
        let patched = |base: Option<String>| Some(merge(base?, machine, patches, None).ok()?.0);
        let (own, _) = merge(text.to_owned(), machine, patches, None)?;
        let stale =
            patched(base::clean(text, role)).and_then(|clean| base::differences(&own, &clean));
        let (stale, is_shared) = (stale.unwrap_or_default(), own_file.is_none());
        self.stale_files
            .extend(own_file.filter(|_| !stale.is_empty()));
        self.stale.extend(stale);
        let is_unnamed = match InstallDisk::of(&own) {
            InstallDisk::Named => {
                is_shared
                    && patched(base::derive(&[text], role))
                        .is_none_or(|bare| InstallDisk::of(&bare) != InstallDisk::Named)
            }
            InstallDisk::MissingInField | InstallDisk::MissingInDocument => true,
            InstallDisk::Unused => false,
        };
        if is_unnamed {
            let has_document = yaml::parse(&own)
                .iter()
                .flatten()
                .any(|own| identity(own).0 == "UnattendedInstallConfig");
            self.disks.push(UnnamedDisk {
                machine: machine.clone(),
                patch: if has_document { DOCUMENT } else { FIELD },
            });
        }
        Ok(())
    }
}

/// The warning for a list that a base holds with its known settings.
pub const WHOLE_LIST: &str = "stays whole in a base, because an item has an unknown field. Every new machine of the role gets that list, so check it for the addresses and disks of a single machine.";

/// A base without the settings that belong in patches.
pub struct CleanBase {
    /// The configuration.
    pub text: String,
    /// The names of the entries that changed.
    pub changed: BTreeSet<String>,
    /// The names of the documents and fields that stay, because Ichor does not know them.
    pub unknown: BTreeSet<String>,
    /// A warning for each list among them.
    pub warnings: Vec<String>,
}

/// Cleans the base `text`. `None` if it is no machine configuration.
pub fn clean_base(text: &str) -> Option<CleanBase> {
    let mut documents = yaml::parse(text).ok()?;
    let clean = base::clean(text, crate::identity::role(&documents)?)?;
    let unknown = Unknown::take(&mut documents);
    let warnings = unknown.lists().map(|list| format!("{list} {WHOLE_LIST}"));
    Some(CleanBase {
        warnings: warnings.collect(),
        changed: base::differences(text, &clean)?,
        unknown: unknown.paths(),
        text: clean,
    })
}
