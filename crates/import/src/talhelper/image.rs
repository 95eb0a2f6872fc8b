//! The installer that talhelper chooses for a node.

use ichor_upgrade::{EMPTY_SCHEMATIC, Installer};

use super::{role_of, section};
use crate::inventory::Image;
use crate::tree::{Node, map, plain, quoted};
use crate::variables::Variables;
use crate::{schematic, template};

const DEFAULT_TEMPLATE: &str =
    "{{.RegistryURL}}/{{.Mode}}-installer{{if .Secureboot}}-secureboot{{end}}/{{.ID}}";

pub fn of(config: &Node, node: &Node) -> Image {
    let inherited = |field: &str| match node.at(field) {
        // Only an empty schematic differs from an absent one.
        value if !value.is_set() || (value.is_blank() && field != "schematic") => {
            config.at(section(role_of(node))).at(field)
        }
        value => value,
    };
    let version = config.at("talosVersion").string();
    let named = inherited("talosImageURL").string();
    if !named.is_empty() {
        return Image::new(Some(named.to_owned()), version, &Node::Null);
    }
    let (schematic, machine) = (inherited("schematic"), inherited("machineSpec"));
    let id = match schematic {
        Node::Null => Some(EMPTY_SCHEMATIC.to_owned()),
        _ => schematic::id(schematic),
    };
    let repository = id.and_then(|id| {
        let factory = config.at("imageFactory");
        let registry = or(factory.at("registryURL"), "factory.talos.dev");
        let data = map([
            ("RegistryURL", &quoted(registry)),
            ("Mode", &quoted(or(machine.at("mode"), "metal"))),
            ("Secureboot", &plain(machine.at("secureboot").is_true())),
            ("ID", &quoted(id)),
            ("Version", &quoted("latest")),
        ]);
        let text = or(factory.at("installerURLTmpl"), DEFAULT_TEMPLATE);
        let image = template::render(text, &data, &mut Variables::default()).ok()?;
        Some(Installer::parse(&image).repository)
    });
    Image::new(repository, version, schematic)
}

fn or<'a>(value: &'a Node, default: &'a str) -> &'a str {
    value
        .text()
        .filter(|text| !text.is_empty())
        .unwrap_or(default)
}
