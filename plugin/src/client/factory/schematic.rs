//! An Image Factory schematic. It is edited as text, so that unknown fields are kept exactly.

use ichor_yaml_edit::File;
use serde_json::{Value, json};

const EXTENSIONS: [&str; 3] = ["customization", "systemExtensions", "officialExtensions"];

/// A schematic. It has no `Debug`, because kernel arguments and embedded configuration can be secret.
#[derive(Clone)]
pub struct Schematic {
    text: String,
    value: Value,
}

impl Default for Schematic {
    fn default() -> Self {
        Self {
            text: "customization: {}\n".to_owned(),
            value: json!({"customization": {}}),
        }
    }
}

impl Schematic {
    pub(super) fn parse(text: String) -> Option<Self> {
        let [value]: [Value; 1] = File::read(&text)?.values().try_into().ok()?;
        value["customization"]
            .is_object()
            .then_some(Self { text, value })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// The names of its extensions, in order.
    pub fn extensions(&self) -> Vec<String> {
        let list = EXTENSIONS.iter().fold(&self.value, |at, key| &at[*key]);
        let names = list.as_array().into_iter().flatten();
        names.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// The name of its overlay.
    pub fn overlay(&self) -> Option<&str> {
        self.value["overlay"]["name"]
            .as_str()
            .filter(|name| !name.is_empty())
    }

    /// The same schematic with other extensions, or `None` if its text cannot be edited.
    pub fn with_extensions(&self, names: &[String]) -> Option<Self> {
        Self::parse(File::read(&self.text)?.set_structure(0, &EXTENSIONS, &json!(names))?)
    }

    /// The names of the fields besides the extensions.
    pub fn other_fields(&self) -> Vec<&str> {
        let maps = [&self.value, &self.value["customization"]];
        let keys = maps.into_iter().filter_map(Value::as_object).flatten();
        keys.map(|(key, _)| key.as_str())
            .filter(|key| !EXTENSIONS.contains(key))
            .collect()
    }
}
