//! Resolves the extension names that a user typed.

use ichor_text::printable;
use ichor_upgrade::Version;
use ichor_upgrade::extensions::{current, short};
use itertools::Itertools as _;

use crate::ui::error::Error;

/// Whether `typed` names `extension`. The publisher is optional.
pub(super) fn is_named(extension: &str, typed: &str) -> bool {
    [extension, short(extension), current(extension)].contains(&typed)
}

/// The full name of `typed` among the `known` ones. `list` is the command that prints them.
pub(super) fn resolve(
    typed: &str,
    known: &[&str],
    version: &Version,
    list: &str,
) -> Result<String, Error> {
    let named = known.iter().copied().filter(|name| is_named(name, typed));
    let found: Vec<_> = named.unique().collect();
    match found[..] {
        [only] => Ok(only.to_owned()),
        [] => {
            let scores = known
                .iter()
                .map(|name| (strsim::jaro_winkler(short(typed), short(name)), name));
            let nearest = scores
                .filter(|(score, _)| *score > 0.75)
                .max_by(|a, b| a.0.total_cmp(&b.0));
            let hint = nearest.map(|(_, name)| format!("Did you mean {}? ", printable(name)));
            Err(
                Error::failed(format!("Talos {version} has no extension {typed:?}")).note(format!(
                    "{}To list the extensions:\n  {list}",
                    hint.unwrap_or_default()
                )),
            )
        }
        _ => Err(Error::usage(format!(
            "several extensions are called {typed:?}. Name one of them: {}",
            printable(&found.join(", "))
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_resolves_only_if_it_is_exact_and_unambiguous() {
        let known = ["siderolabs/iscsi-tools", "siderolabs/zfs", "acme/zfs"];
        let version = "v1.14.1".parse().unwrap();
        for (typed, expected) in [
            ("iscsi-tools", Ok("siderolabs/iscsi-tools")),
            ("acme/zfs", Ok("acme/zfs")),
            ("zfs", Err("siderolabs/zfs, acme/zfs")),
            ("iscis-tools", Err("Did you mean siderolabs/iscsi-tools?")),
            ("iscsi", Err("Did you mean siderolabs/iscsi-tools?")),
            (
                "acme/iscsi-tools",
                Err("Did you mean siderolabs/iscsi-tools?"),
            ),
            ("wayland", Err("\nTo list the extensions:")),
        ] {
            let found = resolve(typed, &known, &version, "list").map_err(|error| error.text(""));
            match expected {
                Ok(name) => assert_eq!(found.as_deref(), Ok(name)),
                Err(part) => assert!(found.unwrap_err().contains(part), "{typed}"),
            }
        }
    }
}
