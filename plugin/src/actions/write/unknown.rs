//! Refuses to rewrite a part of an object that has fields of a newer Ichor.

use ichor_text::{abridged, printable};
use serde_json::Value;

use crate::client::location;
use crate::ui::error::Error;

pub fn advice() -> String {
    format!(
        "Correct their names, or upgrade the plugin: {}",
        location::upgrade()
    )
}

/// Describes the fields at or below `path` that a typed copy of `object` would drop.
pub fn dropped(object: &Value, path: &[&str]) -> Option<String> {
    let mut fields = ichor_import::unknown_fields(object);
    fields.retain(|field| field.starts_with(&path.join(".")));
    fields.first()?;
    Some(format!(
        "the change would drop fields that this plugin does not know: {}",
        printable(&abridged(&fields, 5))
    ))
}

/// Fails if any field would be [`dropped`].
pub fn refuse_unknown(object: &Value, path: &[&str]) -> Result<(), Error> {
    dropped(object, path).map_or(Ok(()), |cause| Err(Error::refused(cause).note(advice())))
}
