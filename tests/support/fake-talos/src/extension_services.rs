//! The extension services that keep a machine in the stage `booting` until they have a configuration.

use super::documents;
use super::node::Node;

const NEED_CONFIGURATION: [&str; 3] = ["cloudflared", "nut-client", "tailscale"];

impl Node {
    /// The IDs of the services that lack their `ExtensionServiceConfig`.
    pub(super) fn waiting_services(&self) -> Vec<String> {
        let is_configured = |name: &String| {
            documents(&self.active_config())
                .iter()
                .any(|d| d["kind"] == "ExtensionServiceConfig" && d["name"] == *name)
        };
        let extensions = self.system().extensions.into_iter();
        extensions
            .filter(|name| NEED_CONFIGURATION.contains(&name.as_str()) && !is_configured(name))
            .map(|name| format!("ext-{name}"))
            .collect()
    }
}
