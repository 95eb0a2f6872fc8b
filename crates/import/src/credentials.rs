//! Decides which settings move to a Secret, for every input format.
//!
//! Besides the fields that admission refuses inline and the values of secret variables, heuristics move free text
//! (files, manifests, pods, environment variables) with any variable, a long random word or a label such as
//! `password`, and the request headers for manifests. Any other setting moves if it has a variable or a random word,
//! and also mentions a credential. `--public` overrides none of these rules. With `--rendered`, a value is not secret
//! merely because its file is encrypted.

use ichor_machine_config::{Entry, Sensitivity, yaml};

use crate::tree::Node;
use crate::variables::Variables;

/// Whether the patch `text`, which sets one entry of the given sensitivity, probably has credentials.
pub fn are_likely(text: &str, setting: Sensitivity, variables: &Variables) -> bool {
    let Ok(value) = yaml::parse(text).map(Node::List) else {
        return true;
    };
    let (inserted, scalars) = (variables.sensitivity(&value), value.scalars());
    let is_opaque = inserted == Sensitivity::Possible
        || scalars.iter().any(|text| !random_words(text).is_empty());
    match (setting, inserted) {
        (Sensitivity::Secret, _) | (_, Sensitivity::Secret) => true,
        (Sensitivity::Possible, _) => {
            is_opaque
                || mentions_credentials(text)
                || scalars.into_iter().chain([text]).any(has_short_label)
        }
        (Sensitivity::Public, _) => is_opaque && mentions_credentials(text),
    }
}

/// Whether a setting has a word that usually accompanies credentials.
fn mentions_credentials(text: &str) -> bool {
    let text = text.to_lowercase();
    [
        "secret",
        "passw",
        "token",
        "private key",
        "_key",
        "authkey",
        "auth =",
        "apikey",
        "api-key",
        "bearer ",
        // The headers for downloading a manifest have hardly any other use.
        "headers:",
    ]
    .iter()
    .any(|word| text.contains(word))
}

/// Whether free text has a label such as `DB_PASS`. Talos' own fields use these words too often.
fn has_short_label(text: &str) -> bool {
    let is_label = |word: &str| {
        [
            "key",
            "pass",
            "passphrase",
            "pwd",
            "psk",
            "auth",
            "authorization",
            "credential",
            "credentials",
        ]
        .iter()
        .any(|label| word.ends_with(label))
    };
    text.to_lowercase().split(|c: char| !c.is_ascii_alphabetic()).any(is_label)
        // Network UPS Tools has an unlabelled password in this line.
        || text.lines().any(|line| line.trim_start().starts_with("MONITOR "))
}

/// Whether `text` could be a key or token.
pub fn looks_random(text: &str) -> bool {
    text.len() >= 20
        && text.contains(|c: char| c.is_ascii_digit())
        && text.contains(char::is_alphabetic)
}

/// The parts of `text` that could be keys or tokens.
fn random_words(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for token in text.split(|c: char| !c.is_ascii_alphanumeric() && !"+/-_".contains(c)) {
        // Base64 and UUIDs contain separators. So do paths, but those have one case and few digits.
        let has_both_cases =
            token.contains(char::is_uppercase) && token.contains(char::is_lowercase);
        let digits = token.chars().filter(char::is_ascii_digit).count();
        if has_both_cases || digits > 4 {
            found.push(token);
        }
        found.extend(token.split(['/', '-', '_']));
    }
    found.retain(|word| looks_random(word));
    found
}

/// The entry with the names of its files, variables, pods or manifests, which the patch `text` sets.
pub fn describe(entry: &Entry, text: &str) -> String {
    let documents = yaml::parse(text).unwrap_or_default();
    let mut names = Vec::new();
    for document in &documents {
        let value = document.at(&entry.map);
        let holds_variables = entry.map.rsplit('.').next() == Some("env");
        let maps = [document.at("variables"), document.at("env")]
            .into_iter()
            .chain(holds_variables.then_some(value));
        names.extend(maps.flat_map(Node::members).map(|(name, _)| name.as_str()));
        names.extend(value.elements().iter().filter_map(|item| {
            ["path", "name", "metadata.name"]
                .iter()
                .find_map(|key| item.at(key).text())
        }));
    }
    if names.is_empty() {
        entry.title()
    } else {
        format!("{}: {}", entry.title(), names.join(", "))
    }
}
