//! The supported functions of Go templates and of the Sprig library.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Result, TemplateError};
use crate::tree::{Node, Tree as _, plain, quoted};
use crate::variables::Variables;

pub fn is_truthy(value: &Node) -> bool {
    !value.is_blank() && *value != plain(false) && *value != plain(0)
}

pub fn print(value: &Node) -> Result<&str> {
    match value {
        Node::Scalar { text, .. } => Ok(text),
        _ => Err(TemplateError::Unprintable),
    }
}

fn print_all(values: &[Node]) -> Result<Vec<&str>> {
    values.iter().map(print).collect()
}

pub fn call(name: &str, arguments: &[Node], variables: &mut Variables) -> Result<Node> {
    let or_null = |value: Option<&Node>| value.cloned().unwrap_or(Node::Null);
    Ok(match (name, arguments) {
        ("and" | "or", [.., last]) => last.clone(),
        ("not" | "empty", [value]) => plain(!is_truthy(value)),
        ("eq", [value, others @ ..]) => plain(
            print_all(others)?
                .iter()
                .any(|other| value.text() == Some(other)),
        ),
        ("ne", [value, other]) => plain(value.text() != Some(print(other)?)),
        ("default", [default, value]) => if is_truthy(value) { value } else { default }.clone(),
        ("ternary", [yes, no, condition]) => if is_truthy(condition) { yes } else { no }.clone(),
        ("hasKey", [map, key]) => plain(map.get(print(key)?).is_some()),
        ("index", [value, keys @ ..]) => or_null(keys.iter().try_fold(value, |node, key| {
            node.get(key.string())
                .or_else(|| node.elements().get(key.string().parse::<usize>().ok()?))
        })),
        ("dig", [keys @ .., default, map]) => keys
            .iter()
            .try_fold(map, |node, key| node.get(key.string()))
            .unwrap_or(default)
            .clone(),
        ("list", items) => Node::List(items.to_vec()),
        ("first", [Node::List(items)]) => or_null(items.first()),
        ("last", [Node::List(items)]) => or_null(items.last()),
        ("join", [separator, Node::List(items)]) => {
            quoted(print_all(items)?.join(print(separator)?))
        }
        // Even with a default, an unset variable may have been set when the machine was configured.
        ("env", [name]) => quoted(variables.value(print(name)?).unwrap_or_else(|| {
            variables.unresolved.insert(name.string().to_owned());
            String::new()
        })),
        _ => print_all(arguments)
            .ok()
            .and_then(|texts| on_strings(name, &texts))
            .ok_or_else(|| TemplateError::Function(name.to_owned()))?,
    })
}

fn on_strings(name: &str, arguments: &[&str]) -> Option<Node> {
    Some(match (name, arguments) {
        ("toString", &[text]) => quoted(text),
        ("quote", &[text]) => quoted(serde_json::Value::from(text).to_string()),
        ("upper", &[text]) => quoted(text.to_uppercase()),
        ("lower", &[text]) => quoted(text.to_lowercase()),
        ("trim", &[text]) => quoted(text.trim()),
        ("trimPrefix", &[part, text]) => quoted(text.strip_prefix(part).unwrap_or(text)),
        ("trimSuffix", &[part, text]) => quoted(text.strip_suffix(part).unwrap_or(text)),
        ("replace", &[old, new, text]) => quoted(text.replace(old, new)),
        ("contains", &[part, text]) => plain(text.contains(part)),
        ("hasPrefix", &[part, text]) => plain(text.starts_with(part)),
        ("hasSuffix", &[part, text]) => plain(text.ends_with(part)),
        ("splitList", &[separator, text]) if !separator.is_empty() => {
            Node::List(text.split(separator).map(quoted).collect())
        }
        ("b64enc", &[text]) => quoted(STANDARD.encode(text)),
        ("indent" | "nindent", &[width, text]) => {
            let line_break = format!("\n{}", " ".repeat(width.parse::<u8>().ok()?.into()));
            let start = &line_break[usize::from(name == "indent")..];
            quoted(format!("{start}{}", text.replace('\n', &line_break)))
        }
        ("printf", [format, values @ ..]) if format.matches('%').count() == values.len() => {
            let mut pieces = format.split('%');
            let mut text = pieces.next()?.to_owned();
            for (piece, value) in pieces.zip(values) {
                text.push_str(value);
                text.push_str(piece.strip_prefix(['s', 'd', 'v'])?);
            }
            quoted(text)
        }
        _ => return None,
    })
}
