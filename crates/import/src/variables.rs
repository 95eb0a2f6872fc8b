//! Substitutes variables as talhelper does, and remembers which values may be secret.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ichor_machine_config::{Sensitivity, yaml};

use crate::files::Text;
use crate::placeholders::contains_any;
use crate::problem::Problem;
use crate::tree::Node;

#[derive(Default)]
pub struct Variables {
    values: BTreeMap<String, String>,
    encrypted: BTreeSet<String>,
    /// Values that came from outside the patches.
    inserted: BTreeSet<(Sensitivity, String)>,
    /// The variables that were needed, but are unset or empty.
    pub unresolved: BTreeSet<String>,
    /// The variables that the user has declared as public.
    pub public: BTreeSet<String>,
    /// The variables that count as secret only because nothing shows that they are public.
    pub presumed_secret: BTreeSet<String>,
    /// The variables that were substituted, each with whether its name or its file makes it secret.
    pub substituted: BTreeMap<String, bool>,
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(
        text.find(|c: char| c != '_' && !c.is_alphanumeric())
            .unwrap_or(text.len()),
    )
}

/// Whether `value` is made of IP addresses, networks, numbers, versions and booleans.
fn is_harmless(value: &str) -> bool {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let mut words = value
        .split([',', ' ', '[', ']', '"'])
        .filter(|word| !word.is_empty());
    words.all(|word| {
        let address = word.split_once('/').filter(|(_, length)| is_number(length));
        let version = word.strip_prefix('v').unwrap_or(word);
        address
            .map_or(word, |(address, _)| address)
            .parse::<IpAddr>()
            .is_ok()
            || version.splitn(3, '.').all(is_number)
            || word.parse::<bool>().is_ok()
    })
}

impl Variables {
    pub fn new(values: BTreeMap<String, String>) -> Self {
        Self {
            values,
            ..Self::default()
        }
    }

    /// Reads a dotenv file, which talhelper's `talenv.yaml` is despite its name.
    pub fn load(&mut self, file: &Text) -> Result<(), Problem> {
        let mut lines = file.content.lines().zip(1..);
        while let Some((line, number)) = lines.next() {
            let line = line.trim();
            if line.is_empty() || line == "---" || line.starts_with('#') {
                continue;
            }
            let line = line.strip_prefix("export ").unwrap_or(line);
            let (name, value) = line
                .split_once([':', '='])
                .ok_or(Problem::Assignment(number))?;
            let (name, mut raw) = (name.trim(), value.trim().to_owned());
            let mut is_secret = file.ciphertext.is_some();
            let value = loop {
                if let Some(value) = self.unquote(&raw, &mut is_secret) {
                    break value;
                }
                raw.push('\n');
                raw.push_str(lines.next().ok_or(Problem::Assignment(number))?.0);
            };
            if is_secret {
                self.encrypted.insert(name.to_owned());
            }
            self.values.insert(name.to_owned(), value);
        }
        Ok(())
    }

    /// Decodes a dotenv value. Returns `None` if its closing quote is on a later line.
    fn unquote(&self, raw: &str, is_secret: &mut bool) -> Option<String> {
        if let Some(rest) = raw.strip_prefix('\'') {
            return Some(rest.split_once('\'')?.0.to_owned());
        }
        let inner = raw.strip_prefix('"');
        let bare = raw
            .rsplit_once(" #")
            .map_or(raw, |(value, _)| value.trim_end());
        let mut chars = inner.unwrap_or(bare).chars();
        let mut value = String::new();
        while let Some(c) = chars.next() {
            let rest = chars.as_str();
            match c {
                '"' if inner.is_some() => return Some(value),
                '\\' if inner.is_some() || rest.starts_with('$') => {
                    value.push(match chars.next()? {
                        'n' => '\n',
                        'r' => '\r',
                        other => other,
                    });
                }
                '$' => {
                    let start = rest.strip_prefix('{').unwrap_or(rest);
                    let end =
                        start.trim_start_matches(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_'));
                    let name = &start[..start.len() - end.len()];
                    if name.is_empty() {
                        value.push(c);
                    } else {
                        *is_secret |= self.encrypted.contains(name);
                        value.push_str(self.values.get(name).map_or("", String::as_str));
                        chars = end.strip_prefix('}').unwrap_or(end).chars();
                    }
                }
                _ => value.push(c),
            }
        }
        inner.is_none().then_some(value)
    }

    /// Whether a variable is set, and has no content.
    pub fn is_empty(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(String::is_empty)
    }

    /// The value of a variable that is set and not empty.
    pub fn value(&mut self, name: &str) -> Option<String> {
        let value = self
            .values
            .get(name)
            .filter(|value| !value.is_empty())?
            .clone();
        let upper = name.to_uppercase();
        let is_secret = self.encrypted.contains(name)
            || contains_any(&upper, &["SECRET", "TOKEN", "PASS", "KEY"]);
        self.substituted.insert(name.to_owned(), is_secret);
        let is_presumed = !is_secret && !self.public.contains(name) && !is_harmless(&value);
        self.presumed_secret
            .extend(is_presumed.then(|| name.to_owned()));
        self.mark(
            &value,
            if is_secret || is_presumed {
                Sensitivity::Secret
            } else {
                Sensitivity::Possible
            },
        );
        Some(value)
    }

    /// Remembers `value`, and the parts into which a YAML parser may split it.
    pub fn mark(&mut self, value: &str, sensitivity: Sensitivity) {
        let parsed = Node::List(yaml::parse(value).unwrap_or_default());
        let parts = value.lines().chain(parsed.scalars()).map(str::trim);
        let parts = parts.filter(|part| !["", "true", "false", "---"].contains(part));
        for part in parts {
            self.mark_whole(part, sensitivity);
        }
    }

    /// Remembers a value that is not parsed again.
    pub fn mark_whole(&mut self, value: &str, sensitivity: Sensitivity) {
        if !value.is_empty() {
            self.inserted.insert((sensitivity, value.to_owned()));
        }
    }

    /// Whether `text` contains an inserted secret.
    pub fn is_secret(&self, text: &str) -> bool {
        self.sensitivity(&crate::tree::quoted(text)) == Sensitivity::Secret
    }

    /// The highest sensitivity of the inserted values that occur in `node`.
    pub fn sensitivity(&self, node: &Node) -> Sensitivity {
        fn contains(node: &Node, part: &str) -> bool {
            // A very short value would be found everywhere.
            let is_in = |text: &str| text == part || (part.len() > 3 && text.contains(part));
            is_in(node.string())
                || node
                    .children()
                    .any(|(key, value)| is_in(key) || contains(value, part))
        }
        let found = self.inserted.iter().rfind(|(_, part)| contains(node, part));
        found.map_or(Sensitivity::Public, |(sensitivity, _)| *sensitivity)
    }

    /// Substitutes in keys and values. An unquoted variable may expand to a list or a map.
    pub fn substitute(&mut self, node: &mut Node) {
        match node {
            Node::List(items) => {
                for item in items {
                    self.substitute(item);
                }
            }
            Node::Map(fields) => {
                for (key, value) in fields {
                    *key = self.expand(key);
                    self.substitute(value);
                }
            }
            Node::Scalar { text, plain } if text.contains('$') => {
                *text = self.expand(text);
                if std::mem::take(plain)
                    && let Ok([parsed]) = yaml::parse(&format!("value: {text}")).as_deref()
                {
                    *node = parsed.at("value").clone();
                }
            }
            _ => {}
        }
    }

    fn expand(&mut self, mut text: &str) -> String {
        let mut result = String::new();
        while let Some((before, rest)) = text.split_once('$') {
            result.push_str(before);
            let (expression, after) = match rest.strip_prefix('{') {
                Some(inner) => inner.split_once('}').unwrap_or_else(|| {
                    self.unresolved
                        .insert(format!("{} (no closing brace)", split_name(inner).0));
                    ("", rest)
                }),
                None => split_name(rest),
            };
            if matches!(expression, "" | "_") {
                result.push('$');
                text = rest.strip_prefix('$').unwrap_or(rest);
            } else {
                result.push_str(&self.evaluate(expression));
                text = after;
            }
        }
        result + text
    }

    fn evaluate(&mut self, expression: &str) -> String {
        let (name, rest) = split_name(expression);
        let (value, is_set) = (self.value(name), self.values.contains_key(name));
        let is_missing = if rest.starts_with(':') {
            value.is_none()
        } else {
            !is_set
        };
        match rest.strip_prefix(':').unwrap_or(rest).split_at_checked(1) {
            Some(("+", other)) if is_set => self.expand(other),
            Some(("+", _)) => String::new(),
            Some(("-" | "=", default)) if is_missing && !default.is_empty() => self.expand(default),
            _ => value.unwrap_or_else(|| {
                self.unresolved.insert(name.to_owned());
                String::new()
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expansion_follows_envsubst_and_dotenv() {
        let mut variables = Variables::default();
        let file = "---\r\n# comment\nA: a:1 # comment\nexport B=\"${A}\\n\nb\"\nC='$A'\nEMPTY:\n";
        let text = Text::within(file.as_bytes(), crate::files::MAX_BYTES).unwrap();
        variables.load(&text).unwrap();
        for (text, expected) in [
            ("$A/${A}x", "a:1/a:1x"),
            ("$B $C", "a:1\n\nb $A"),
            ("$$patch $${A} $_ $(A) 5$", "$patch ${A} $_ $(A) 5$"),
            ("${NONE:-$A} ${NONE=d} ${EMPTY:-d} ${A:-d}", "a:1 d d a:1"),
            ("${A:+x}${NONE+y}", "x"),
        ] {
            assert_eq!(variables.expand(text), expected);
        }
        assert!(variables.unresolved.is_empty());
        variables.expand("$NONE ${EMPTY} ${A");
        assert_eq!(variables.unresolved.len(), 3);
    }
}
