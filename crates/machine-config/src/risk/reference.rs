//! Generates the reference page from the risk table, and checks the table against Talos' types.

use std::fmt::Write as _;

use super::{Class, listed, refusal, table};
use crate::entry::{Entry, MOVED, SHARED_WITH_WORKERS};
use crate::schema::{self, LEGACY, Shape, Type};

fn code(paths: &str) -> String {
    format!("`{}`", paths.replace(' ', "`, `"))
}

/// The dotted path and type of every field below `ty`.
fn fields(ty: &'static Type, path: &str) -> Vec<(String, &'static Type)> {
    let each = ty.children.iter().flat_map(|child| {
        let path = match (path, child.name) {
            ("", LEGACY) => String::new(),
            ("", name) => name.to_owned(),
            (_, name) => format!("{path}.{name}"),
        };
        let below = fields(child, &path);
        [(path, child)].into_iter().chain(below)
    });
    each.collect()
}

fn flagged(flag: &str) -> String {
    let all = fields(schema::newest(), "")
        .into_iter()
        .filter(|(path, ty)| ty.is(flag) && refusal(path, false).is_none());
    code(&all.map(|(path, _)| path).collect::<Vec<_>>().join(" "))
}

fn page() -> Result<String, std::fmt::Error> {
    let mut out = String::from(
        "# Configuration paths\n\n<!-- Generated from crates/machine-config/src/risk/table.rs. Do not edit. -->\n\n\
        [TalosConfigPatch](talosconfigpatch.md) explains these tables. A path covers everything below it,\n\
        and the longest match applies.\n\n## How changes are applied\n\n| Applied | Paths | Note |\n|---|---|---|\n",
    );
    for (risk, paths) in table::RISKS {
        let class = match risk.class {
            Class::Live => "Live",
            Class::Install => "At installation or provisioning",
            Class::ClusterWide => "Live, cluster-wide",
            Class::Service | Class::Unclassified => "Trial",
            Class::Network => "Network trial",
            Class::Reboot => "At the next boot",
        };
        let restarts = if risk.restarts {
            "; restarts a service"
        } else {
            ""
        };
        writeln!(
            out,
            "| {class}{restarts} | {} | {} |",
            code(paths),
            risk.note
        )?;
    }
    writeln!(
        out,
        "\nChanging or removing a kernel module needs a reboot. Before Talos 1.14, so do {}.\nBefore Talos 1.14, the credentials in {} are applied at once, and reach pods only after a reboot.",
        code(table::REBOOT_BEFORE_1_14),
        code(table::CREDENTIALS)
    )?;
    out += "\n## Refused\n\nDeleting a section or document that contains one of these is also refused. If it can contain a refused argument,\nthe deletion is withheld only on the machines that have that argument.\n\n| Paths | Reason |\n|---|---|\n";
    for (reason, paths) in table::REFUSED {
        writeln!(out, "| {} | {reason} |", code(paths))?;
    }
    for (reason, maps, names) in table::REFUSED_ARGUMENTS {
        writeln!(out, "| In {}: {} | {reason} |", code(maps), code(names))?;
    }
    writeln!(
        out,
        "| {} | only while the TalosCluster sets `spec.kubernetes.version` |",
        code(table::IMAGES)
    )?;
    out += "\n## Guarded\n\n| Subject | Names for `spec.allow` |\n|---|---|\n";
    for (subject, paths) in table::GUARDED {
        writeln!(out, "| {subject} | {} |", code(paths))?;
    }
    let checks = crate::network::Check::ALL.map(crate::network::Check::name);
    let subject = "Checks of the [network](talosconfigpatch.md#network-checks) and of [mounts](talosconfigpatch.md#volumes)";
    writeln!(out, "| {subject} | {} |", code(&checks.join(" ")))?;
    out += "\n## Effects that show later\n\n| Paths | Note in `config plan` |\n|---|---|\n";
    for (note, paths) in table::UNTESTED {
        writeln!(out, "| {} | {note} |", code(paths))?;
    }
    writeln!(out, "| Proxy variables | {} |", table::PROXY)?;
    writeln!(
        out,
        "\n## Secrets\n\nThese require `spec.patchFrom`: URLs with credentials, {}, {}.",
        code(table::SECRET),
        flagged("secret")
    )?;
    writeln!(
        out,
        "\nThese may be secret, so a machine's own values are encrypted in its status: {}.",
        code(table::POSSIBLY_SECRET)
    )?;
    writeln!(
        out,
        "\n## Control planes only\n\nWorkers ignore `cluster`, except for {}.",
        code(&SHARED_WITH_WORKERS.join(" "))
    )?;
    writeln!(
        out,
        "\nThey also ignore `machine.features.kubernetesTalosAPIAccess`, {}.",
        flagged("controlPlane")
    )?;
    writeln!(
        out,
        "\n## Merge rules\n\nReplaced as a whole: {}.\n\nMerged by key: {}.",
        flagged("replace"),
        flagged("keys")
    )?;
    out += "\n## Settings with two forms\n\n| Field | Document |\n|---|---|\n";
    for (path, kind, field) in MOVED {
        writeln!(out, "| `{path}` | `{kind}.{field}` |")?;
    }
    out += "\n## Forms that Talos rejects together\n\n| Document | Fields |\n|---|---|\n";
    for rule in crate::forms::table::RULES {
        let with = rule.with.map(|field| format!(" with `{field}`"));
        let fields = code(format!("{} {}", rule.present, rule.nonzero).trim());
        writeln!(
            out,
            "| `{}`{} | {fields} |",
            rule.document,
            with.unwrap_or_default()
        )?;
    }
    Ok(out)
}

#[test]
fn the_reference_page_is_current() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/configuration.md"
    );
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, page().unwrap()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page().unwrap(),
        "run this test with UPDATE=1"
    );
}

#[test]
fn every_path_in_the_table_exists() {
    let rows = table::RISKS.iter().map(|row| row.1).chain(
        table::REFUSED
            .iter()
            .chain(&table::GUARDED)
            .map(|row| row.1),
    );
    for path in rows
        .chain([
            table::IMAGES,
            table::SECRET,
            table::POSSIBLY_SECRET,
            table::REBOOT_BEFORE_1_14,
        ])
        .flat_map(|paths| paths.split(' '))
    {
        let root = if Entry::new(path, "").is_document() {
            schema::newest()
        } else {
            schema::newest().child(LEGACY)
        };
        assert!(
            path.split('.').try_fold(root, Type::field).is_some(),
            "{path}"
        );
    }
}

#[test]
fn every_field_of_every_version_is_classified_and_known_to_the_newest() {
    let newest = fields(schema::newest(), "");
    for (path, ty) in schema::versions().flat_map(|(_, kinds)| fields(kinds, "")) {
        assert!(
            newest
                .iter()
                .any(|(known, new)| *known == path && new.shape == ty.shape),
            "{path} was removed or changed"
        );
        let is_classified = listed(&path).is_some() || refusal(&path, false).is_some();
        assert!(
            is_classified || ty.shape == Shape::Struct || path == "version",
            "add {path} to the risk table"
        );
    }
}
