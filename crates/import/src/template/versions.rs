//! Sprig's `semverCompare`.

use std::cmp::Ordering;

use semver::{Version, VersionReq};

/// Whether `version` meets `constraints`. `None` if either is invalid or not supported.
pub fn compare(constraints: &str, version: &str) -> Option<bool> {
    let (version, _) = parse(version)?;
    let mut result = false;
    for alternative in constraints.split("||") {
        let mut words = alternative
            .split([',', ' '])
            .filter(|word| !word.is_empty())
            .peekable();
        words.peek()?;
        let mut meets_all = true;
        while let Some(word) = words.next() {
            let bound = word.trim_start_matches(['<', '>', '=', '!', '~', '^']);
            let operator = &word[..word.len() - bound.len()];
            let bound = if bound.is_empty() {
                words.next()?
            } else {
                bound
            };
            meets_all &= meets(&version, operator, bound)?;
        }
        result |= meets_all;
    }
    Some(result)
}

/// A version in which missing numbers are zero, and whether it had all three.
fn parse(text: &str) -> Option<(Version, bool)> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (numbers, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    let missing = 2_usize.checked_sub(numbers.matches('.').count())?;
    let version = Version::parse(&format!("{numbers}{}{suffix}", ".0".repeat(missing))).ok()?;
    Some((version, missing == 0))
}

fn meets(version: &Version, operator: &str, bound: &str) -> Option<bool> {
    let test: Option<fn(Ordering) -> bool> = match operator {
        "" | "=" => Some(Ordering::is_eq),
        "!=" => Some(Ordering::is_ne),
        ">" => Some(Ordering::is_gt),
        ">=" => Some(Ordering::is_ge),
        "<" => Some(Ordering::is_lt),
        "<=" => Some(Ordering::is_le),
        _ => None,
    };
    if let (Some(test), Some((bound, is_complete))) = (test, parse(bound))
        && (is_complete || matches!(operator, ">=" | "<"))
    {
        // Only a constraint that names a prerelease accepts one.
        if !version.pre.is_empty() && bound.pre.is_empty() {
            return (operator != "!=").then_some(false);
        }
        return Some(test(version.cmp_precedence(&bound)));
    }
    // Ranges have the same meaning in Cargo, except for prereleases.
    let operator = if operator.is_empty() { "=" } else { operator };
    let range = VersionReq::parse(&format!("{operator}{}", bound.trim_start_matches('v'))).ok()?;
    version.pre.is_empty().then(|| range.matches(version))
}
