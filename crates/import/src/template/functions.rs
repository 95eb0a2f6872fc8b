//! The supported functions of Go templates and of the Sprig library.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_machine_config::yaml;
use regex::Regex;

use super::{Result, TemplateError, collections, versions};
use crate::tree::{Node, plain, quoted};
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
        ("coalesce", values) => or_null(values.iter().find(|value| is_truthy(value))),
        ("required", [_, value]) if value.is_set() && *value != quoted("") => value.clone(),
        ("required" | "fail", _) => return Err(TemplateError::Failed),
        ("toYaml", [value]) => quoted(yaml::render(value).trim_end_matches('\n')),
        ("ternary", [yes, no, condition]) => if is_truthy(condition) { yes } else { no }.clone(),
        ("hasKey", [map, key]) => plain(map.get(print(key)?).is_some()),
        ("index", [value, keys @ ..]) => or_null(keys.iter().try_fold(value, |node, key| {
            node.get(key.string())
                .or_else(|| node.elements().get(key.string().parse::<usize>().ok()?))
        })),
        ("dig", [keys @ .., default, map]) => {
            let found = map.follow(keys.iter().map(Node::string));
            found.unwrap_or(default).clone()
        }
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
        _ => collections::call(name, arguments)
            .or_else(|| on_integers(name, arguments))
            .or_else(|| on_strings(name, &print_all(arguments).ok()?))
            .ok_or_else(|| TemplateError::Function(name.to_owned()))?,
    })
}

fn on_integers(name: &str, arguments: &[Node]) -> Option<Node> {
    // Go reads a leading zero as octal in some functions, and compares strings as text.
    let is_comparison = ["lt", "le", "gt", "ge"].contains(&name);
    let number = |node: &Node| {
        let number: i64 = node.text()?.parse().ok()?;
        (*node == plain(number) || (!is_comparison && *node == quoted(number.to_string())))
            .then_some(number)
    };
    let numbers = arguments.iter().map(number).collect::<Option<Vec<_>>>()?;
    Some(match (name, numbers.as_slice()) {
        ("lt", [a, b]) => plain(a < b),
        ("le", [a, b]) => plain(a <= b),
        ("gt", [a, b]) => plain(a > b),
        ("ge", [a, b]) => plain(a >= b),
        ("int" | "int64" | "atoi", [a]) => plain(a),
        ("add1", [a]) => plain(a.checked_add(1)?),
        ("add", all) => plain(all.iter().copied().try_fold(0, i64::checked_add)?),
        ("mul", all @ [_, ..]) => plain(all.iter().copied().try_fold(1, i64::checked_mul)?),
        ("sub", &[a, b]) => plain(a.checked_sub(b)?),
        ("div", &[a, b]) => plain(a.checked_div(b)?),
        ("mod", &[a, b]) => plain(a.checked_rem(b)?),
        ("max", all) => plain(all.iter().max()?),
        ("min", all) => plain(all.iter().min()?),
        _ => return None,
    })
}

fn on_strings(name: &str, arguments: &[&str]) -> Option<Node> {
    Some(match (name, arguments) {
        ("toString", &[text]) => quoted(text),
        ("quote", &[text]) => quoted(serde_json::Value::from(text).to_string()),
        ("squote", &[text]) => quoted(format!("'{text}'")),
        ("semverCompare", &[constraints, version]) => {
            plain(versions::compare(constraints, version)?)
        }
        ("trimAll", &[set, text]) => quoted(text.trim_matches(|c| set.contains(c))),
        ("b64dec", &[text]) => quoted(String::from_utf8(STANDARD.decode(text).ok()?).ok()?),
        ("split", &[separator, text]) if !separator.is_empty() => {
            let parts = text.split(separator).enumerate();
            Node::Map(
                parts
                    .map(|(index, part)| (format!("_{index}"), quoted(part)))
                    .collect(),
            )
        }
        ("regexMatch", &[pattern, text]) => plain(Regex::new(pattern).ok()?.is_match(text)),
        ("regexFind", &[pattern, text]) => {
            let found = Regex::new(pattern).ok()?.find(text);
            quoted(found.map_or("", |found| found.as_str()))
        }
        ("regexReplaceAll", &[pattern, text, new]) => {
            quoted(Regex::new(pattern).ok()?.replace_all(text, new))
        }
        ("trunc", &[length, text]) => {
            let length: isize = length.parse().ok()?;
            let kept = length.unsigned_abs().min(text.len());
            let start = if length < 0 { text.len() - kept } else { 0 };
            quoted(text.get(start..start + kept)?)
        }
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
