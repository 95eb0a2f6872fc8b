//! Derives the configuration that a new machine starts with from that of a running machine.

use ichor_machine_config::forms::{Conflict, conflicts};
use ichor_machine_config::yaml;

use super::Setting;
use crate::defaults::Defaults;
use crate::placeholders;
use crate::problem::Problem;
use crate::tree::{Node, Tree as _, identity, take};
use crate::verify::Configuration;

/// `configuration` with the generated defaults in place of `own`, its machine's own settings.
pub fn derive(configuration: &Configuration, own: &[&Setting]) -> Result<String, Problem> {
    if !configuration.is_complete() {
        return Err(Problem::Expected(
            "configurations with the cluster's keys, because --base-dir is set",
        ));
    }
    let mut documents = configuration.documents.clone();
    let defaults = Defaults::of(&documents, configuration.role)?;
    for setting in own {
        for document in yaml::parse(&setting.text)? {
            defaults.restore(&mut documents, &document);
        }
    }
    if let Some(path) = placeholders::first_reference(&documents) {
        return Err(Problem::InFile(path, Box::new(Problem::Reference)));
    }
    for conflict in conflicts(&text_of(&documents)) {
        move_image(&mut documents, &conflict);
    }
    let text = text_of(&documents);
    match conflicts(&text).first() {
        Some(Conflict { document, other }) => {
            Err(Problem::MixedForms(document.title(), other.title()))
        }
        None => Ok(text),
    }
}

fn text_of(documents: &[Node]) -> String {
    let texts: Vec<_> = documents.iter().map(yaml::render).collect();
    texts.join("---\n")
}

/// If only the machine uses the other form of a component, its image is all that remains of that
/// form. Moves the image to the form that was restored.
fn move_image(documents: &mut Vec<Node>, conflict: &Conflict) {
    let (kind, section) = (conflict.document.map.as_str(), &conflict.other.map);
    let find = |kind| documents.iter().position(|own| identity(own).0 == kind);
    let (Some(main), Some(document)) = (find(""), find(kind)) else {
        return;
    };
    let in_section = format!("{section}.image");
    let in_document = match kind {
        "UnattendedInstallConfig" => "installer.image",
        _ => "image",
    };
    let image = documents[main].at(&in_section).clone();
    if image.is_set() {
        take(&mut documents[main], section);
        documents[document].put(in_document, &image);
    } else if documents[document].at(in_document).is_set() {
        let image = documents[document].at(in_document).clone();
        documents[main].put(&in_section, &image);
        documents.remove(document);
    }
}
