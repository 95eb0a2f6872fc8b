//! Finds the entries of a record without scanning it.

use ichor_api::machine::ConfigurationEntry;

use super::is_of;
use crate::Entry;

/// The entries of a record, sorted by map and key.
#[derive(Debug)]
pub struct RecordIndex<'r> {
    sorted: Vec<&'r ConfigurationEntry>,
    /// The first record format stores list items under keys that their [`Entry`] lacks.
    has_first_format: bool,
}

impl<'r> RecordIndex<'r> {
    /// Indexes `recorded`.
    pub fn new(recorded: impl IntoIterator<Item = &'r ConfigurationEntry>) -> Self {
        let mut sorted: Vec<_> = recorded.into_iter().collect();
        sorted.sort_by_key(|&own| (&own.map, &own.key));
        Self {
            has_first_format: sorted.iter().any(|own| own.version.is_none()),
            sorted,
        }
    }

    /// The entries with the map and key of `other`.
    pub fn matching(&self, other: &ConfigurationEntry) -> &[&'r ConfigurationEntry] {
        self.at(&other.map, &other.key)
    }

    /// The entries that record `entry`, as [`is_of`] defines it.
    pub fn of(&self, entry: &Entry) -> impl Iterator<Item = &'r ConfigurationEntry> {
        let candidates = if self.has_first_format {
            &self.sorted
        } else {
            self.at(&entry.map, &entry.key)
        };
        candidates.iter().copied().filter(|own| is_of(own, entry))
    }

    fn at(&self, map: &str, key: &str) -> &[&'r ConfigurationEntry] {
        let order =
            |own: &ConfigurationEntry| (own.map.as_str(), own.key.as_str()).cmp(&(map, key));
        let rest = &self.sorted[self.sorted.partition_point(|own| order(own).is_lt())..];
        &rest[..rest.iter().take_while(|own| order(own).is_eq()).count()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::applied;

    #[test]
    fn finds_entries_in_an_unsorted_record_of_either_format() {
        let sysctl = |key| Entry::new("machine.sysctls", key);
        let mut record = Vec::from(["c", "a", "b"].map(|key| applied(&sysctl(key), key, "p")));
        let index = RecordIndex::new(&record);
        for key in ["a", "b", "c"] {
            let values: Vec<_> = index.of(&sysctl(key)).map(|own| &own.value).collect();
            assert_eq!(values, [key]);
        }
        assert_eq!(index.of(&sysctl("d")).count(), 0);

        record.extend(["x", "y"].map(|item| ConfigurationEntry {
            version: None,
            ..applied(&Entry::new("machine.certSANs", item), item, "p")
        }));
        let index = RecordIndex::new(&record);
        assert_eq!(index.of(&Entry::new("machine.certSANs", "")).count(), 2);
        assert_eq!(index.matching(&record[3]), [&record[3]]);
    }
}
