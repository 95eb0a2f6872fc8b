//! The template functions for lists and maps.

use itertools::Itertools as _;
use serde_json::Value;

use crate::tree::{Node, plain, quoted};

/// The longest list that `until` creates.
const MAX_ITEMS: u16 = 4096;

/// `None` if the function is unknown, or does not take these arguments.
pub fn call(name: &str, arguments: &[Node]) -> Option<Node> {
    let is_among =
        |value: &Node, items: &[Node]| items.iter().any(|item| json(item) == json(value));
    Some(match (name, arguments) {
        ("len", [value]) => {
            plain(value.string().len() + value.elements().len() + value.members().len())
        }
        ("has", [value, list @ (Node::List(_) | Node::Null)]) => {
            plain(is_among(value, list.elements()))
        }
        ("append", [Node::List(items), item]) => {
            Node::List([items.as_slice(), std::slice::from_ref(item)].concat())
        }
        ("prepend", [Node::List(items), item]) => {
            Node::List([std::slice::from_ref(item), items.as_slice()].concat())
        }
        ("concat", lists) if lists.iter().all(|list| matches!(list, Node::List(_))) => {
            Node::List(lists.iter().flat_map(Node::elements).cloned().collect())
        }
        ("rest", [Node::List(items)]) => Node::List(items.iter().skip(1).cloned().collect()),
        ("uniq", [Node::List(items)]) => {
            Node::List(items.iter().cloned().unique_by(json).collect())
        }
        ("without", [Node::List(items), others @ ..]) => {
            let rest = items.iter().filter(|item| !is_among(item, others));
            Node::List(rest.cloned().collect())
        }
        ("compact", [Node::List(items)]) => {
            let rest = items
                .iter()
                .filter(|item| super::functions::is_truthy(item));
            Node::List(rest.cloned().collect())
        }
        ("sortAlpha", [Node::List(items)]) => {
            let mut texts = items.iter().map(Node::text).collect::<Option<Vec<_>>>()?;
            texts.sort_unstable();
            Node::List(texts.into_iter().map(quoted).collect())
        }
        ("until", [count]) => {
            let count = count
                .string()
                .parse()
                .ok()
                .filter(|count| *count <= MAX_ITEMS)?;
            Node::List((0..count).map(plain).collect())
        }
        ("dict", pairs) if pairs.len() % 2 == 0 => {
            let mut map = Node::Map(Vec::new());
            for pair in pairs.chunks(2) {
                map.slot(pair[0].text()?).clone_from(&pair[1]);
            }
            map
        }
        ("get", [map @ (Node::Map(_) | Node::Null), key]) => {
            map.get(key.text()?).cloned().unwrap_or_else(|| quoted(""))
        }
        ("keys", [Node::Map(fields)]) => {
            Node::List(fields.iter().map(|(key, _)| quoted(key)).collect())
        }
        ("toJson", [value]) => {
            let mut value = json(value);
            value.sort_all_objects();
            // Go escapes these characters.
            quoted(
                value
                    .to_string()
                    .replace('<', "\\u003c")
                    .replace('>', "\\u003e")
                    .replace('&', "\\u0026"),
            )
        }
        _ => return None,
    })
}

/// The value with the type that Go's YAML decoder gives it.
fn json(node: &Node) -> Value {
    match node {
        Node::Null => Value::Null,
        Node::Scalar { text, plain } => match text.parse() {
            Ok(value @ (Value::Number(_) | Value::Bool(_))) if *plain => value,
            _ => text.as_str().into(),
        },
        Node::List(items) => items.iter().map(json).collect(),
        Node::Map(fields) => fields
            .iter()
            .map(|(key, value)| (key.clone(), json(value)))
            .collect(),
    }
}
