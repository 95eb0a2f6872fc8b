//! Fuzzes the label selector parser against an oracle that shares no code with it: the grammar as
//! a regular expression, and kube's implementation of matching.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use ichor_rules::drain::LabelQuery;
use ichor_test_inputs::selectors as inputs;
use ichor_text::is_unprintable;
use kube::core::{Expression, SelectorExt as _};
use regex::Regex;

/// One requirement and the comma after it.
static REQUIREMENT: LazyLock<Regex> = LazyLock::new(|| {
    let name = "[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?";
    let label = "[a-z0-9](?:[-a-z0-9]*[a-z0-9])?";
    let value = format!(" *(?:{name})? *");
    let comparisons = [
        format!(" *(?<equality>==?|!=)(?<value>{value})"),
        format!(r" +(?<set>in|notin) *\((?<values>{value}(?:,{value})*)\)"),
        " *(?<order>[<>]) *(?<bound>[-+]?[0-9]+)".to_owned(),
    ]
    .join("|");
    let key = format!(r"(?:(?<prefix>{label}(?:\.{label})*)/)?{name}");
    Regex::new(&format!(
        "^ *(?<not>!)? *(?<key>{key})(?<comparison>{comparisons})? *,"
    ))
    .unwrap()
});

/// Whether `selector` matches each label set, or `None` if it is invalid.
fn oracle(selector: &str, sets: &[BTreeMap<String, String>]) -> Option<Vec<bool>> {
    let text = selector.replace(['\t', '\r', '\n'], " ") + ",";
    if text.trim_start_matches(' ') == "," {
        return Some(vec![false; sets.len()]);
    }
    let mut selected = vec![true; sets.len()];
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let found = REQUIREMENT.captures(rest)?;
        rest = &rest[found[0].len()..];
        let part = |name| found.name(name).map_or("", |m| m.as_str().trim());
        if part("prefix").len() > 253 || (!part("set").is_empty() && part("values").is_empty()) {
            return None;
        }
        let key = part("key").to_owned();
        let values = part("values")
            .split(',')
            .map(|v| v.trim().to_owned())
            .collect();
        let expression = match (part("not"), part("equality"), part("set")) {
            ("!", ..) if !part("comparison").is_empty() => return None,
            ("!", ..) => Expression::DoesNotExist(key),
            (_, "=" | "==", _) => Expression::Equal(key, part("value").to_owned()),
            (_, "!=", _) => Expression::NotEqual(key, part("value").to_owned()),
            (.., "in") => Expression::In(key, values),
            (.., "notin") => Expression::NotIn(key, values),
            _ => Expression::Exists(key),
        };
        for (labels, selected) in sets.iter().zip(&mut selected) {
            *selected &= expression.matches(labels);
            if !part("order").is_empty() {
                let bound: i64 = part("bound").parse().ok()?;
                let number = labels.get(part("key")).and_then(|v| v.parse::<i64>().ok());
                *selected &= number.is_some_and(|n| {
                    if part("order") == ">" {
                        n > bound
                    } else {
                        n < bound
                    }
                });
            }
        }
    }
    Some(selected)
}

#[test]
fn mutated_selectors_agree_with_the_oracle() {
    let sets = inputs::label_sets();
    let (mut valid, mut invalid) = (0, 0);
    for selector in inputs::selectors(20_000) {
        let selected = match LabelQuery::parse(&selector) {
            Ok(query) => {
                valid += 1;
                let selects = |labels| query.as_ref().is_some_and(|q| q.matches(Some(labels)));
                Some(sets.iter().map(selects).collect())
            }
            Err(error) => {
                invalid += 1;
                assert!(!error.to_string().contains(is_unprintable), "{selector:?}");
                None
            }
        };
        assert_eq!(selected, oracle(&selector, &sets), "{selector:?}");
    }
    assert!(
        valid.min(invalid) >= (valid + invalid) / 20,
        "{valid} valid, {invalid} invalid"
    );
}
