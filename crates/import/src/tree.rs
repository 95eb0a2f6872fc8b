//! Reads and builds YAML trees whose scalars keep their spelling.

pub use ichor_machine_config::yaml::Node;

/// Removes the value at a dotted path, and each map that this leaves empty. Returns whether it existed.
pub fn take(node: &mut Node, path: &str) -> bool {
    let Node::Map(fields) = node else {
        return false;
    };
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    let Some(index) = fields.iter().position(|(key, _)| key == first) else {
        return false;
    };
    let existed = rest.is_empty() || take(&mut fields[index].1, rest);
    if existed && (rest.is_empty() || fields[index].1.is_blank()) {
        fields.remove(index);
    }
    existed
}

/// A string.
pub fn quoted(text: impl Into<String>) -> Node {
    Node::Scalar {
        text: text.into(),
        plain: false,
    }
}

/// A number or a boolean.
pub fn plain(value: impl ToString) -> Node {
    Node::Scalar {
        text: value.to_string(),
        plain: true,
    }
}

/// The directive that deletes a value.
pub fn deletion() -> Node {
    map([("$patch", &quoted("delete"))])
}

/// Whether `key` identifies a Talos document, instead of being one of its settings.
pub fn is_header(key: &str) -> bool {
    ["apiVersion", "kind", "name", "version"].contains(&key)
}

/// A map without its blank values.
pub fn map<'a>(fields: impl IntoIterator<Item = (&'a str, &'a Node)>) -> Node {
    let mut map = Node::Map(Vec::new());
    for (path, value) in fields {
        map.put(path, value);
    }
    map
}

/// A Talos configuration document.
pub fn document<'a>(kind: &str, fields: impl IntoIterator<Item = (&'a str, &'a Node)>) -> Node {
    let mut document = map([("apiVersion", &quoted("v1alpha1")), ("kind", &quoted(kind))]);
    for (path, value) in fields {
        document.put(path, value);
    }
    document
}

/// The kind and name of a Talos document. Both are empty for the main document.
pub fn identity(document: &Node) -> (&str, &str) {
    (document.at("kind").string(), document.at("name").string())
}

/// The first text that is in `field` of a document of `kind`, or at `path` in another document.
pub fn find<'a>(
    documents: impl IntoIterator<Item = &'a Node>,
    path: &str,
    (kind, field): (&str, &str),
) -> Option<&'a str> {
    documents.into_iter().find_map(|document| {
        let has_kind = identity(document).0 == kind;
        document.at(if has_kind { field } else { path }).text()
    })
}

/// Respells numbers and booleans like a Go program that decodes and encodes untyped YAML. Such a
/// tool has given the machine `1.1` for a label that was written as `1.10`.
pub fn reencode(node: &mut Node) {
    match node {
        Node::List(items) => items.iter_mut().for_each(reencode),
        Node::Map(fields) => {
            for (_, value) in fields.iter_mut().filter(|(key, _)| key != "permissions") {
                reencode(value);
            }
        }
        Node::Scalar { text, plain: true } => {
            let integer =
                [("0x", 16), ("0o", 8), ("0", 8)]
                    .into_iter()
                    .find_map(|(prefix, radix)| {
                        u64::from_str_radix(text.strip_prefix(prefix)?, radix).ok()
                    });
            if let Some(integer) = integer {
                *text = integer.to_string();
            } else if ["True", "TRUE", "False", "FALSE"].contains(&text.as_str()) {
                text.make_ascii_lowercase();
            } else if text.contains('.')
                && let Ok(number) = text.parse::<f64>()
            {
                *text = number.to_string();
            }
        }
        _ => {}
    }
}
