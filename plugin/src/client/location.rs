//! Finds out where the plugin is installed, and by which tool.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// krew upgrades only the plugins from an index. The first download keeps the user from ending up without a plugin.
const REINSTALL: &str = "manifest=https://github.com/maesh-dev/ichor/releases/latest/download/krew.yaml; \
    curl -fsSL -o /dev/null $manifest && kubectl krew uninstall ichor && kubectl krew install --manifest-url=$manifest";

/// The plugin's file, behind any links. krew puts only a link on the PATH.
pub fn program() -> Option<PathBuf> {
    std::env::current_exe().ok()?.canonicalize().ok()
}

/// The command that installs the newest plugin in place of this one. Without krew, it needs the checkout.
pub fn upgrade() -> &'static str {
    let receipt = program().and_then(|program| krew_receipt(&program));
    match receipt
        .as_ref()
        .map(|receipt| &receipt["status"]["source"]["name"])
    {
        Some(source) if source == "detached" => REINSTALL,
        Some(_) => "kubectl krew upgrade ichor",
        None => "git pull && make install",
    }
}

/// krew keeps the plugin in `ROOT/store/ichor/VERSION`, and its origin in `ROOT/receipts`.
fn krew_receipt(program: &Path) -> Option<Value> {
    let store = program
        .ancestors()
        .nth(2)
        .filter(|store| store.ends_with("store/ichor"))?;
    let file = store.parent()?.with_file_name("receipts/ichor.yaml");
    serde_saphyr::from_str(&std::fs::read_to_string(file).ok()?).ok()
}
