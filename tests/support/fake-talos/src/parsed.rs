//! Caches parsed configurations, which a machine consults for most calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use super::lock;

const CAPACITY: usize = 256;

/// The documents of a machine configuration, or none if it is invalid.
pub fn documents(config: &str) -> Arc<[Value]> {
    static CACHE: Mutex<BTreeMap<String, Arc<[Value]>>> = Mutex::new(BTreeMap::new());
    if let Some(known) = lock(&CACHE).get(config) {
        return known.clone();
    }
    let parsed = ichor_machine_config::patch_text::documents(config).unwrap_or_default();
    let parsed: Arc<[Value]> = parsed.into_iter().map(|(_, document)| document).collect();
    let mut cache = lock(&CACHE);
    if cache.len() >= CAPACITY {
        cache.clear();
    }
    cache.insert(config.to_owned(), parsed.clone());
    parsed
}
