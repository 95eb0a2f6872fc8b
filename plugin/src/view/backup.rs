//! Renders the state of a cluster's backups.

use ichor_api::TalosCluster;
use ichor_api::backup::BackupRecord;
use ichor_diagnosis::age::Clock;

use crate::ui::table::Table;

/// The age of the last verified backup and the time of the next, if backups are configured.
pub fn summary(cluster: &TalosCluster, clock: Clock) -> Option<String> {
    let spec = cluster.spec.backup.as_ref()?;
    let last = cluster
        .last_backup()
        .map_or("none verified yet".to_owned(), |last| {
            format!("last verified {}", clock.ago(&last.taken_at))
        });
    let next = cluster
        .backup_status()
        .and_then(|status| Some((status.due_at.as_ref()?, status.is_overdue(clock.now))));
    Some(match next {
        _ if spec.schedule.is_none() => format!("{last}, no schedule"),
        Some((due, true)) => format!("{last}, OVERDUE{}", clock.lasting(Some(due))),
        Some((due, false)) => format!("{last}, next due {}", clock.until(due)),
        None => last,
    })
}

/// The table of `backup list`.
pub fn table(backups: &[BackupRecord], clock: Clock, wide: bool) -> Table {
    let columns = if wide { 7 } else { 4 };
    let headers = [
        "KEY", "AGE", "TRIGGER", "SIZE", "DATABASE", "REVISION", "MACHINE",
    ];
    let mut table = Table::new(headers.into_iter().take(columns));
    for backup in backups {
        let cells = [
            backup.key.clone(),
            clock.age(Some(&backup.taken_at)),
            format!("{:?}", backup.trigger),
            size(backup.size),
            size(backup.database_size),
            backup.revision.to_string(),
            backup.machine.clone(),
        ];
        table.row(cells.into_iter().take(columns));
    }
    table
}

/// A number of bytes as a Kubernetes quantity, rounded up.
pub fn size(bytes: i64) -> String {
    match bytes.unsigned_abs().div_ceil(1024) {
        kibibytes @ ..10_240 => format!("{kibibytes}Ki"),
        kibibytes => format!("{}Mi", kibibytes.div_ceil(1024)),
    }
}
