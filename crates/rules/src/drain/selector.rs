//! Parses label selectors in kubectl's notation (`app=web,tier!=db,zone in (a, b),!debug`).
//!
//! Keys and values are validated as Kubernetes validates them, so that a mistyped
//! `spec.drain.skipSelector` is an error. Unlike Kubernetes, this parser rejects the empty list
//! `()` and accepts a signed number after `<` or `>`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An invalid label selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid label selector {selector:?}: {why}")]
pub struct SelectorError {
    /// The selector as written.
    pub selector: String,
    /// What is wrong with it.
    pub why: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Requirement {
    In(String, BTreeSet<String>),
    NotIn(String, BTreeSet<String>),
    Exists(String),
    DoesNotExist(String),
    GreaterThan(String, i64),
    LessThan(String, i64),
}

impl Requirement {
    fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        let number = |key: &String| labels.get(key).and_then(|v| v.parse::<i64>().ok());
        match self {
            Self::In(key, values) => labels.get(key).is_some_and(|v| values.contains(v)),
            Self::NotIn(key, values) => labels.get(key).is_none_or(|v| !values.contains(v)),
            Self::Exists(key) => labels.contains_key(key),
            Self::DoesNotExist(key) => !labels.contains_key(key),
            Self::GreaterThan(key, bound) => number(key).is_some_and(|v| v > *bound),
            Self::LessThan(key, bound) => number(key).is_some_and(|v| v < *bound),
        }
    }
}

/// A parsed selector. All of its requirements must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelQuery {
    requirements: Vec<Requirement>,
}

impl LabelQuery {
    /// Parses `selector`. Returns `None` if it is empty: kubectl treats an empty `--selector` as
    /// unset, and an empty `skipSelector` must not skip every pod.
    pub fn parse(selector: &str) -> Result<Option<Self>, SelectorError> {
        let requirements = Parser::new(selector)
            .requirements()
            .map_err(|why| SelectorError {
                selector: selector.to_owned(),
                why,
            })?;
        Ok((!requirements.is_empty()).then_some(Self { requirements }))
    }

    /// Whether `labels` satisfy every requirement.
    pub fn matches(&self, labels: Option<&BTreeMap<String, String>>) -> bool {
        let none = BTreeMap::new();
        let labels = labels.unwrap_or(&none);
        self.requirements.iter().all(|r| r.matches(labels))
    }
}

fn is_symbol(c: char) -> bool {
    matches!(c, '=' | '!' | '(' | ')' | ',' | '>' | '<')
}

struct Parser<'s> {
    /// The symbols and words that have not been read yet.
    tokens: VecDeque<&'s str>,
}

impl<'s> Parser<'s> {
    fn new(selector: &'s str) -> Self {
        let mut tokens = VecDeque::new();
        for mut rest in selector.split([' ', '\t', '\r', '\n']) {
            while !rest.is_empty() {
                let length = match rest.find(is_symbol) {
                    Some(0) if rest.starts_with("==") || rest.starts_with("!=") => 2,
                    Some(0) => 1,
                    end => end.unwrap_or(rest.len()),
                };
                tokens.push_back(&rest[..length]);
                rest = &rest[length..];
            }
        }
        Self { tokens }
    }

    fn at(&self, token: &str) -> bool {
        self.tokens.front().is_some_and(|next| *next == token)
    }

    fn take(&mut self, token: &str) -> bool {
        self.tokens.pop_front_if(|next| *next == token).is_some()
    }

    /// A word; `in` and `notin` are words too where a key or value is expected.
    fn word(&mut self) -> Option<String> {
        let word = self
            .tokens
            .pop_front_if(|next| !next.starts_with(is_symbol));
        word.map(str::to_owned)
    }

    fn here(&self) -> String {
        match self.tokens.front() {
            None => "the end of the selector".to_owned(),
            Some(token) => format!("{token:?}"),
        }
    }

    fn requirements(mut self) -> Result<Vec<Requirement>, String> {
        let mut found = Vec::new();
        while !self.tokens.is_empty() {
            if !found.is_empty() && !self.take(",") {
                return Err(format!("expected a comma, found {}", self.here()));
            }
            found.push(self.requirement()?);
        }
        Ok(found)
    }

    fn requirement(&mut self) -> Result<Requirement, String> {
        let absent = self.take("!");
        let Some(key) = self.word() else {
            return Err(format!("expected a label key, found {}", self.here()));
        };
        check_key(&key)?;
        if absent {
            return Ok(Requirement::DoesNotExist(key));
        }
        if self.tokens.is_empty() || self.at(",") {
            return Ok(Requirement::Exists(key));
        }
        let operator = self.tokens.pop_front().unwrap_or_default();
        match operator {
            "=" | "==" => Ok(Requirement::In(key, [self.exact_value()?].into())),
            "!=" => Ok(Requirement::NotIn(key, [self.exact_value()?].into())),
            ">" => Ok(Requirement::GreaterThan(key, self.number()?)),
            "<" => Ok(Requirement::LessThan(key, self.number()?)),
            "in" => Ok(Requirement::In(key, self.value_list()?)),
            "notin" => Ok(Requirement::NotIn(key, self.value_list()?)),
            _ => Err(format!(
                "expected an operator (=, ==, !=, in, notin, <, >) after {key:?}, found {operator:?}"
            )),
        }
    }

    fn exact_value(&mut self) -> Result<String, String> {
        if self.tokens.is_empty() || self.at(",") {
            return Ok(String::new());
        }
        let Some(value) = self.word() else {
            return Err(format!("expected a label value, found {}", self.here()));
        };
        check_value(&value)?;
        Ok(value)
    }

    fn number(&mut self) -> Result<i64, String> {
        let here = self.here();
        self.word()
            .and_then(|w| w.parse().ok())
            .ok_or_else(|| format!("expected an integer, found {here}"))
    }

    fn value_list(&mut self) -> Result<BTreeSet<String>, String> {
        if !self.take("(") {
            return Err(format!("expected \"(\", found {}", self.here()));
        }
        if self.at(")") {
            return Err("the list of values is empty".to_owned());
        }
        let mut values = BTreeSet::new();
        loop {
            // As in kubectl, nothing between two commas is the empty value.
            let value = self.word().unwrap_or_default();
            check_value(&value)?;
            values.insert(value);
            if self.take(")") {
                return Ok(values);
            }
            if !self.take(",") {
                return Err(format!("expected \",\" or \")\", found {}", self.here()));
            }
        }
    }
}

/// Up to 63 letters, digits, `-`, `_`, `.`, the first and last a letter or digit.
fn is_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
    bytes.len() <= 63
        && edge(bytes.first())
        && edge(bytes.last())
        && bytes
            .iter()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
}

fn is_dns_subdomain(text: &str) -> bool {
    text.len() <= 253
        && text.split('.').all(|part| {
            let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
            !part.is_empty() && part.trim_matches('-') == part && part.bytes().all(is_allowed)
        })
}

/// Checks a label as the API server does.
///
/// # Errors
/// Why the key or the value is invalid.
pub fn check_label(key: &str, value: &str) -> Result<(), String> {
    check_key(key).and_then(|()| check_value(value))
}

fn check_key(key: &str) -> Result<(), String> {
    let good = match key.split_once('/') {
        None => is_name(key),
        Some((prefix, name)) => is_dns_subdomain(prefix) && is_name(name),
    };
    good.then_some(())
        .ok_or_else(|| format!("{key:?} is not a valid label key"))
}

fn check_value(value: &str) -> Result<(), String> {
    (value.is_empty() || is_name(value))
        .then_some(())
        .ok_or_else(|| format!("{value:?} is not a valid label value"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(text: &str) -> BTreeMap<String, String> {
        text.split_whitespace()
            .map(|pair| {
                let (key, value) = pair.split_once('=').unwrap();
                (key.to_owned(), value.to_owned())
            })
            .collect()
    }

    fn selects(selector: &str, on: &str) -> bool {
        LabelQuery::parse(selector)
            .unwrap()
            .unwrap()
            .matches(Some(&labels(on)))
    }

    #[test]
    fn selectors_match_as_kubectl_does() {
        let cases = [
            ("app=web", "app=web", true),
            ("app==web", "app=web", true),
            ("app=web", "app=db", false),
            ("app=web", "", false),
            ("app!=web", "", true),
            ("app!=web", "app=web", false),
            ("app", "app=", true),
            ("!app", "app=x", false),
            ("!app", "other=x", true),
            ("app in (web, db)", "app=db", true),
            ("app in (web,db)", "app=x", false),
            ("app in (web,db)", "", false),
            ("app notin (web)", "", true),
            ("app notin (web)", "app=web", false),
            ("app=", "app=", true),
            ("app=,tier=db", "app= tier=db", true),
            ("app in (,a)", "app=", true),
            ("n > 3", "n=4", true),
            ("n > 3", "n=3", false),
            ("n>3", "n=x", false),
            ("n<3", "n=2", true),
            ("app=web, tier!=db , !debug", "app=web tier=x", true),
            ("app=web,tier!=db,!debug", "app=web debug=1", false),
            ("ichor.example/skip=true", "ichor.example/skip=true", true),
            ("in in (in)", "in=in", true),
            ("a=in", "a=in", true),
            ("a=notin,b", "a=notin b=1", true),
        ];
        for (selector, on, expected) in cases {
            assert_eq!(selects(selector, on), expected, "{selector:?} on {on:?}");
        }
    }

    #[test]
    fn selectors_that_kubectl_rejects_are_rejected() {
        for selector in [
            "app=web,",
            ",app",
            "app web",
            "app in web",
            "app in (",
            "app in ()",
            "app in (a b)",
            "app in (a",
            "app===web",
            "a=b=c",
            "a>x",
            "a>",
            "-a=b",
            "a/b/c=d",
            "A.B/c=d",
            "/c=d",
            "a=-b",
            "a=b c",
            "!",
            "!a=b",
            "a=(b)",
            "a)",
            "a=é",
        ] {
            assert!(LabelQuery::parse(selector).is_err(), "{selector:?}");
        }
        let long = "x".repeat(64);
        assert!(LabelQuery::parse(&long).is_err());
        assert!(LabelQuery::parse(&format!("a={long}")).is_err());
        assert!(LabelQuery::parse(&long[..63]).is_ok());
    }

    #[test]
    fn error_names_the_selector_and_the_position() {
        let error = LabelQuery::parse("app in web").unwrap_err();
        assert!(error.to_string().contains("\"app in web\""), "{error}");
        assert!(
            error.why.contains("\"(\"") && error.why.contains("\"web\""),
            "{error}"
        );
    }

    #[test]
    fn an_empty_selector_selects_nothing() {
        assert_eq!(LabelQuery::parse("").unwrap(), None);
        assert_eq!(LabelQuery::parse(" \t").unwrap(), None);
    }
}
