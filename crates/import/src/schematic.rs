//! Computes the ID that the Image Factory gives a schematic: the hash of its canonical YAML.

use std::fmt::Write as _;

use sha2::{Digest as _, Sha256};

use crate::tree::Node;

/// `None` for a schematic with more than kernel arguments, extensions and an overlay without
/// options, because its canonical form is not known.
pub fn id(schematic: &Node) -> Option<String> {
    let (overlay, customization) = (schematic.at("overlay"), schematic.at("customization"));
    let has_only = |node: &Node, keys: &[&str]| {
        node.members()
            .iter()
            .all(|(key, _)| keys.contains(&key.as_str()))
    };
    if !matches!(schematic, Node::Map(_))
        || !has_only(schematic, &["overlay", "customization"])
        || !has_only(overlay, &["image", "name"])
        || !has_only(customization, &["extraKernelArgs", "systemExtensions"])
        || !has_only(
            customization.at("systemExtensions"),
            &["officialExtensions"],
        )
    {
        return None;
    }
    let mut text = String::new();
    if !overlay.is_blank() {
        let [image, name] =
            ["image", "name"].map(|key| overlay.at(key).text().filter(|text| is_unquoted(text)));
        text = format!("overlay:\n    image: {}\n    name: {}\n", image?, name?);
    }
    text.push_str("customization:");
    for (path, heading, indent) in [
        ("extraKernelArgs", "\n    extraKernelArgs:", 8),
        (
            "systemExtensions.officialExtensions",
            "\n    systemExtensions:\n        officialExtensions:",
            12,
        ),
    ] {
        for (index, item) in customization.at(path).elements().iter().enumerate() {
            let item = item.text().filter(|item| is_unquoted(item))?;
            let heading = if index == 0 { heading } else { "" };
            write!(text, "{heading}\n{:indent$}- {item}", "").ok()?;
        }
    }
    text.push_str(if text.ends_with(':') { " {}\n" } else { "\n" });
    Some(format!("{:x}", Sha256::digest(text)))
}

/// Whether Go certainly writes `text` without quotes.
fn is_unquoted(text: &str) -> bool {
    text.strip_prefix('-')
        .unwrap_or(text)
        .starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./=,".contains(c))
        && !["y", "n", "yes", "no", "on", "off", "true", "false", "null"]
            .contains(&text.to_lowercase().as_str())
}
