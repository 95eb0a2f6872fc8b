//! Compares the size of a member's database with its quota.

use ichor_api::cluster::EtcdDatabase;

/// The kind of the document that replaces `cluster.etcd` since Talos 1.15.
pub const MEMBER_KIND: &str = "EtcdMemberConfig";

/// etcd's default quota in bytes. Talos does not change it.
const DEFAULT_QUOTA: i64 = 2 << 30;
/// The percentage of the quota at which [`Fullness::High`] starts.
pub const HIGH_PERCENT: i64 = 70;
/// The percentage of the quota at which [`Fullness::Critical`] starts.
pub const CRITICAL_PERCENT: i64 = 90;

const MEBIBYTE: i64 = 1 << 20;

/// The size at which a member raises `NOSPACE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// This many bytes.
    Bytes(i64),
    /// The database can grow without a limit.
    Disabled,
}

impl Quota {
    /// The etcd argument that sets the quota.
    pub const ARGUMENT: &str = "quota-backend-bytes";

    /// The Talos patch that sets the quota to `bytes`, in the form that the machine configuration has.
    pub fn patch(bytes: i64, has_etcd_document: bool) -> serde_json::Value {
        let arguments = serde_json::json!({Self::ARGUMENT: bytes.to_string()});
        if has_etcd_document {
            serde_json::json!({"apiVersion": "v1alpha1", "kind": MEMBER_KIND, "extraArgs": arguments})
        } else {
            serde_json::json!({"cluster": {"etcd": {"extraArgs": arguments}}})
        }
    }

    /// The quota for a value of [`Self::ARGUMENT`].
    pub fn from_argument(value: Option<&str>) -> Self {
        match value.and_then(|value| value.parse::<i64>().ok()) {
            None | Some(0) => Self::Bytes(DEFAULT_QUOTA),
            Some(..0) => Self::Disabled,
            Some(bytes) => Self::Bytes(bytes),
        }
    }

    /// The limit, if there is one.
    pub fn bytes(self) -> Option<i64> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::Disabled => None,
        }
    }
}

/// What a node reports about its member's database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Database {
    /// Bytes on disk.
    pub size: i64,
    /// The bytes that a defragmentation would keep.
    pub size_in_use: i64,
    /// `None` if it was not read.
    pub quota: Option<Quota>,
}

impl Database {
    /// The entry for the cluster's status, which had `before`. Sizes are rounded up, so that the
    /// entry does not change with every write to etcd. `None` until the quota has been read.
    pub fn status(self, before: Option<EtcdDatabase>) -> Option<EtcdDatabase> {
        let round = |bytes: i64| bytes.saturating_add(MEBIBYTE - 1) / MEBIBYTE * MEBIBYTE;
        let read = self.quota.map(Quota::bytes);
        Some(EtcdDatabase {
            size: round(self.size),
            size_in_use: round(self.size_in_use),
            quota: read.or(before.map(|before| before.quota))?,
        })
    }
}

/// How close a size is to the quota. The shipped alerts use the same thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fullness {
    /// No action is needed.
    Normal,
    /// There is time to plan a fix.
    High,
    /// etcd may soon reject writes.
    Critical,
}

impl Fullness {
    /// The fullness of a database of `bytes`.
    pub fn of(bytes: i64, quota: Option<i64>) -> Self {
        match percent(bytes, quota) {
            Some(CRITICAL_PERCENT..) => Self::Critical,
            Some(HIGH_PERCENT..) => Self::High,
            _ => Self::Normal,
        }
    }
}

/// `bytes` as a percentage of `quota`, rounded down.
pub fn percent(bytes: i64, quota: Option<i64>) -> Option<i64> {
    bytes.saturating_mul(100).checked_div(quota?)
}

/// Whether `text` quotes etcd's error for a write under `NOSPACE`. The API server gives it no reason.
pub fn reports_no_space(text: &str) -> bool {
    text.contains("database space exceeded")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_argument_is_read_as_etcd_reads_it() {
        for (value, expected) in [
            (None, Some(2_147_483_648)),
            (Some("0"), Some(2_147_483_648)),
            (Some("8589934592"), Some(8_589_934_592)),
            (Some("-1"), None),
        ] {
            assert_eq!(Quota::from_argument(value).bytes(), expected, "{value:?}");
        }
    }

    #[test]
    fn small_changes_and_an_unread_quota_leave_the_status_unchanged() {
        for quota in [Quota::Bytes(8 << 30), Quota::Disabled] {
            let report = |extra: i64, quota| Database {
                size: (50 << 20) + extra,
                size_in_use: (20 << 20) + extra,
                quota,
            };
            let first = report(4096, Some(quota)).status(None).unwrap();
            assert_eq!(
                (first.size, first.size_in_use, first.quota),
                (51 << 20, 21 << 20, quota.bytes())
            );
            assert_eq!(report(900_000, None).status(Some(first)), Some(first));
        }
        assert_eq!(Database::default().status(None), None);
    }

    #[test]
    fn the_alerts_use_the_same_thresholds() {
        let rules = include_str!("../../../../deploy/monitoring/rules.yaml");
        for threshold in [HIGH_PERCENT, CRITICAL_PERCENT] {
            assert!(rules.contains(&format!(
                "ichor_etcd_database_quota_bytes) >= {threshold}\n"
            )));
            assert!(Fullness::of(threshold - 1, Some(100)) < Fullness::of(threshold, Some(100)));
        }
    }
}
