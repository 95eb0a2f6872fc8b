//! Schematics and their IDs. As in the real factory, an unknown field is an error.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The customizations of an image. Only the fields that tests use are supported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Schematic {
    overlay: Option<Overlay>,
    customization: Customization,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Overlay {
    image: String,
    name: String,
    #[serde(default)]
    options: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Customization {
    extra_kernel_args: Vec<String>,
    meta: Vec<Meta>,
    system_extensions: Extensions,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Meta {
    key: u8,
    value: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Extensions {
    official_extensions: Vec<String>,
}

impl Schematic {
    /// The names of its extensions.
    pub fn extensions(&self) -> &[String] {
        &self.customization.system_extensions.official_extensions
    }

    /// The name of its overlay.
    pub fn overlay(&self) -> Option<&str> {
        Some(&self.overlay.as_ref()?.name)
    }

    /// Its kernel arguments.
    pub fn kernel_args(&self) -> &[String] {
        &self.customization.extra_kernel_args
    }

    /// The digest of [`text`](Self::text).
    pub fn id(&self) -> String {
        format!("{:x}", Sha256::digest(self.text()))
    }

    /// The canonical form: fields in a fixed order, and none that is empty.
    pub fn text(&self) -> String {
        let items = |names: &[String]| {
            names
                .iter()
                .map(|name| format!("- {}", scalar(name)))
                .collect()
        };
        let meta = self
            .customization
            .meta
            .iter()
            .flat_map(|Meta { key, value }| {
                [
                    format!("- key: {key}"),
                    format!("  value: {}", scalar(value)),
                ]
            });
        let overlay = self.overlay.iter().flat_map(|overlay| {
            let options = overlay
                .options
                .iter()
                .map(|(key, value)| format!("{key}: {value}"));
            let names = vec![
                format!("image: {}", scalar(&overlay.image)),
                format!("name: {}", scalar(&overlay.name)),
            ];
            [names, nested("options", options.collect())].concat()
        });
        let customization = [
            nested("extraKernelArgs", items(self.kernel_args())),
            nested("meta", meta.collect()),
            nested(
                "systemExtensions",
                nested("officialExtensions", items(self.extensions())),
            ),
        ];
        let mut customization = nested("customization", customization.concat());
        if customization.is_empty() {
            customization.push("customization: {}".to_owned());
        }
        [nested("overlay", overlay.collect()), customization]
            .concat()
            .join("\n")
            + "\n"
    }
}

fn nested(key: &str, lines: Vec<String>) -> Vec<String> {
    let head = (!lines.is_empty()).then(|| format!("{key}:"));
    head.into_iter()
        .chain(lines.iter().map(|line| format!("    {line}")))
        .collect()
}

/// Quotes more often than the real factory, whose IDs therefore differ for unusual values.
fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._/=-".contains(c));
    if is_plain {
        text.to_owned()
    } else {
        json!(text).to_string()
    }
}

#[cfg(test)]
mod tests {
    use crate::Factory;

    #[test]
    fn ids_are_those_of_the_real_factory() {
        for (text, id) in [
            ("customization: {extraKernelArgs: []}", "376567988ad37013"),
            (
                "customization: {extraKernelArgs: [noapic, nolapic]}",
                "9cba8e32753f91a1",
            ),
            (
                "customization: {meta: [{key: 10, value: foo}]}",
                "d308a2a5ee2277be",
            ),
            (
                "overlay: {name: rpi_generic, image: siderolabs/sbc-raspberrypi}",
                "ee21ef4a5ef808a9",
            ),
            (
                "customization: {systemExtensions: {officialExtensions: [siderolabs/iscsi-tools, siderolabs/util-linux-tools]}}",
                "613e1592b2da41ae",
            ),
        ] {
            assert_eq!(
                &Factory::default().register(text).unwrap()[..16],
                id,
                "{text}"
            );
        }
        assert!(
            Factory::default()
                .register("customization: {extensions: []}")
                .is_err()
        );
    }
}
