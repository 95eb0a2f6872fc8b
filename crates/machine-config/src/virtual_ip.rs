//! Withdraws a control plane from the election for a layer 2 virtual IP.
//!
//! The address is assigned to a link that does not exist. It must stay in the configuration, because
//! that setting also keeps the kubelet and etcd from choosing the address as their own.

use std::net::IpAddr;

use ichor_yaml_edit::File;
use serde_json::{Value, json};

/// The link that has the address during a handover.
const ABSENT_LINK: &str = "ichor-handover";
const KIND: &str = "Layer2VIPConfig";
const INTERFACES: [&str; 3] = ["machine", "network", "interfaces"];

/// A handover has not ended, so a change that is based on the configuration would make it permanent.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the virtual IP is still assigned to the link {ABSENT_LINK} after a handover. To correct the link: talosctl edit machineconfig"
)]
pub struct StillWithdrawn;

/// A configuration with which the machine releases an address. It contains keys, so it has no `Debug`.
pub struct Withdrawn {
    /// The configuration.
    pub text: String,
    /// The original link, for [`restore`].
    pub link: String,
}

/// Returns `None` for an address of a cloud or on `interfaces[].vlans`, and if the edit cannot be undone.
pub fn withdraw(configuration: &str, address: IpAddr) -> Option<Withdrawn> {
    let file = File::read(configuration)?;
    let documents = file.values();
    let is_address =
        |value: &Value| value.as_str().and_then(|text| text.parse().ok()) == Some(address);
    let withdrawn = if let Some(at) = documents
        .iter()
        .position(|d| d["kind"] == KIND && is_address(&d["name"]))
    {
        Withdrawn {
            link: documents[at]["link"].as_str()?.to_owned(),
            text: file.set(at, &["link"], &ABSENT_LINK.into())?,
        }
    } else {
        let (at, mut devices) = interfaces(&documents)?;
        let device = devices
            .iter_mut()
            .find(|device| is_address(&device["vip"]["ip"]))?;
        let (link, vip) = (link_of(device), device.as_object_mut()?.remove("vip")?);
        if vip.as_object()?.len() > 1 {
            return None;
        }
        devices.push(json!({"interface": ABSENT_LINK, "vip": vip}));
        Withdrawn {
            link,
            text: file.set_structure(at, &INTERFACES, &devices.into())?,
        }
    };
    let restored = restore(&withdrawn.text, &withdrawn.link)?;
    let is_exact = crate::unknown::keeps_spelling(configuration, &restored);
    (is_exact && File::read(&restored)?.values() == documents).then_some(withdrawn)
}

/// Whether `configuration` comes from [`withdraw`].
pub fn is_withdrawn(configuration: &str) -> bool {
    let has_link = |file: File<'_>| {
        let documents = file.values();
        documents.iter().any(|d| d["link"] == ABSENT_LINK)
            || interfaces(&documents)
                .is_some_and(|(_, all)| all.iter().any(|d| d["interface"] == ABSENT_LINK))
    };
    configuration.contains(ABSENT_LINK) && File::read(configuration).is_some_and(has_link)
}

/// Returns the address to `link`, and keeps every other change. `None` if that is impossible.
pub fn restore(configuration: &str, link: &str) -> Option<String> {
    let file = File::read(configuration)?;
    let documents = file.values();
    if let Some(at) = documents.iter().position(|d| d["link"] == ABSENT_LINK) {
        return file.set(at, &["link"], &link.into());
    }
    let (at, mut devices) = interfaces(&documents)?;
    let mut absent = devices.remove(devices.iter().position(|d| d["interface"] == ABSENT_LINK)?);
    let device = devices.iter_mut().find(|device| link_of(device) == link)?;
    device
        .as_object_mut()?
        .insert("vip".to_owned(), absent["vip"].take());
    file.set_structure(at, &INTERFACES, &devices.into())
}

fn interfaces(documents: &[Value]) -> Option<(usize, Vec<Value>)> {
    documents.iter().enumerate().find_map(|(at, document)| {
        let devices = crate::config::at(document, &INTERFACES)?.as_array()?;
        Some((at, devices.clone()))
    })
}

fn link_of(device: &Value) -> String {
    device["interface"]
        .as_str()
        .map_or_else(|| device["deviceSelector"].to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "192.0.2.5";

    fn device(fields: &str) -> String {
        format!(
            "machine:\n  type: controlplane\n  network:\n    interfaces:\n      - dhcp: true\n        {fields}\n"
        )
    }

    #[test]
    fn the_address_stays_configured_and_returns_to_its_link_with_other_edits() {
        for original in [
            format!(
                "machine:\n  type: controlplane\n---\nkind: {KIND}\nname: {ADDRESS}\nlink: eth0\n"
            ),
            device("interface: eth0\n        vip:\n          ip: 192.0.2.5"),
            device("deviceSelector: {physical: true}\n        vip: {ip: 192.0.2.5}"),
        ] {
            let Withdrawn { text, link } = withdraw(&original, ADDRESS.parse().unwrap()).unwrap();
            assert!(is_withdrawn(&text) && !is_withdrawn(&original));
            assert_eq!(text.matches(ADDRESS).count(), 1);
            let edit = |text: &str| text.replace("controlplane", "init");
            let values = |text: &str| File::read(text).unwrap().values();
            assert_eq!(
                values(&restore(&edit(&text), &link).unwrap()),
                values(&edit(&original))
            );
        }
    }

    #[test]
    fn other_forms_are_skipped() {
        for original in [
            format!("kind: HCloudVIPConfig\nname: {ADDRESS}\nlink: eth0\n"),
            device("vip: {ip: 192.0.2.5, hcloud: {apiToken: t}}"),
            device("vlans: [{vlanId: 2, vip: {ip: 192.0.2.5}}]"),
            device("vip: {ip: 192.0.2.6}"),
            device("vip: {ip: 192.0.2.5}\n        futureVersion: 1.10"),
        ] {
            assert!(
                withdraw(&original, ADDRESS.parse().unwrap()).is_none(),
                "{original}"
            );
        }
    }
}
