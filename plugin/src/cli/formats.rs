//! The output formats that each command supports.

use crate::commands::backup::BackupAction;
use crate::commands::config::ConfigAction;
use crate::commands::extensions::ExtensionsAction;
use crate::commands::{Command, OverrideAction};
use crate::ui::format::Output;
use crate::ui::output::{ALL, CHANGES, DOCUMENTS, TABLES};

impl Command {
    /// The values that `--output` accepts.
    pub fn formats(&self) -> &'static [Output] {
        match self {
            Self::Options | Self::Completion(_) | Self::Workstation(_) => &[],
            // In a completion, -o is part of the line that is being completed.
            Self::Status(_)
            | Self::Remove(_)
            | Self::Complete { .. }
            | Self::Override {
                action: OverrideAction::Remove(_),
            } => &ALL,
            Self::Plan(_) | Self::Drain(_) | Self::History(_) => &TABLES,
            Self::Backup(args) if matches!(args.action, BackupAction::List(_)) => &TABLES,
            Self::Extensions(args) if matches!(args.action, ExtensionsAction::List { .. }) => {
                &TABLES
            }
            Self::Config(args) => match args.action {
                ConfigAction::AddPatch(_)
                | ConfigAction::UpdatePatch(_)
                | ConfigAction::DeletePatch(_)
                | ConfigAction::Apply(_) => &CHANGES,
                _ => &DOCUMENTS,
            },
            Self::Doctor(_)
            | Self::Why(_)
            | Self::Check(_)
            | Self::Where(_)
            | Self::Export(_)
            | Self::Report(_)
            | Self::Version(_)
            | Self::Override {
                action: OverrideAction::Check { .. } | OverrideAction::List { .. },
            } => &DOCUMENTS,
            _ => &CHANGES,
        }
    }
}
