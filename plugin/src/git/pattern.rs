//! Matches paths against Argo CD's `include` and `exclude` patterns and Flux's ignore rules.
//!
//! Git's own matching does not fit: unlike Git, Flux can re-include a file whose parent directory
//! is excluded, and its documentation relies on that.

/// Bounds the work for a pattern with many `{a,b}` groups.
const ALTERNATIVES: usize = 1024;

/// Matches `*`, `?`, `[a-z]` and `\`. A `*` also matches `/`.
pub(super) fn wildcard(pattern: &str, text: &str) -> bool {
    let (mut pattern, mut text) = (pattern, text.chars());
    let mut star = None;
    loop {
        if let Some(rest) = pattern.strip_prefix('*') {
            pattern = rest;
            star = Some((rest, text.clone()));
            continue;
        }
        let Some(character) = text.next() else {
            return pattern.is_empty();
        };
        if let Some(rest) = consume(pattern, character) {
            pattern = rest;
        } else if let Some((rest, skipped)) = &mut star {
            skipped.next();
            (pattern, text) = (*rest, skipped.clone());
        } else {
            return false;
        }
    }
}

/// The rest of `pattern`, if its first element matches `character`.
fn consume(pattern: &str, character: char) -> Option<&str> {
    if let Some(class) = pattern.strip_prefix('[') {
        let (class, rest) = class.split_once(']')?;
        let negated = class.strip_prefix(['!', '^']);
        let class: Vec<char> = negated.unwrap_or(class).chars().collect();
        let (mut class, mut found) = (class.as_slice(), false);
        while let [low, '-', high, more @ ..] | [low @ high, more @ ..] = class {
            found |= (*low..=*high).contains(&character);
            class = more;
        }
        return (found == negated.is_none()).then_some(rest);
    }
    let literal = pattern.strip_prefix('\\').unwrap_or(pattern);
    pattern
        .strip_prefix('?')
        .or(literal.strip_prefix(character))
}

/// Expands `{a,b}` groups. Returns `None` if there are too many combinations.
pub(super) fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let (mut pending, mut done) = (vec![pattern.to_owned()], Vec::new());
    while let Some(pattern) = pending.pop() {
        if let Some((before, rest)) = pattern.rsplit_once('{')
            && let Some((group, after)) = rest.split_once('}')
        {
            let choices = group.split(',').take(ALTERNATIVES + 1);
            pending.extend(choices.map(|choice| format!("{before}{choice}{after}")));
        } else {
            done.push(pattern);
        }
        if pending.len() + done.len() > ALTERNATIVES {
            return None;
        }
    }
    Some(done)
}

/// The rules of `.sourceignore` files and `spec.ignore`, each with its directory.
#[derive(Debug, Default)]
pub(super) struct Ignore(Vec<(String, String)>);

/// The manifest-like files that Flux excludes when a source has no rules of its own.
const DEFAULTS: [&str; 12] = [
    ".circleci/",
    ".drone.yml",
    ".flux.yaml",
    ".github/",
    ".gitlab-ci.yml",
    ".goreleaser.yml",
    ".sops.yaml",
    ".travis.yml",
    "appveyor.yml",
    "cloudbuild.yaml",
    "codeship-services.yml",
    "codeship-steps.yml",
];

impl Ignore {
    /// Adds rules that take precedence over earlier ones. `prefix` is empty or ends with `/`.
    pub fn add(&mut self, prefix: &str, text: &str) {
        let lines = text.lines().map(str::trim_end);
        let rules = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        self.0
            .extend(rules.map(|rule| (prefix.to_owned(), rule.to_owned())));
    }

    pub fn excludes(&self, file: &str) -> bool {
        if self.0.is_empty() {
            return DEFAULTS.iter().any(|rule| rule_matches(rule, file));
        }
        let last = self.0.iter().rfind(|(prefix, rule)| {
            let rule = rule.strip_prefix('!').unwrap_or(rule);
            file.strip_prefix(prefix.as_str())
                .is_some_and(|file| rule_matches(rule, file))
        });
        last.is_some_and(|(_, rule)| !rule.starts_with('!'))
    }
}

/// Whether a rule matches the file or one of its parent directories.
fn rule_matches(rule: &str, file: &str) -> bool {
    let mut names: Vec<&str> = file.split('/').collect();
    if rule.ends_with('/') {
        names.pop();
    }
    let rule = rule.trim_end_matches('/');
    if !rule.contains('/') {
        return names.iter().any(|name| wildcard(rule, name));
    }
    // The numbers of leading names that the rule so far can match, in ascending order.
    let mut reached = vec![0];
    for part in rule.split('/').filter(|part| !part.is_empty()) {
        let fits = |at: &usize| names.get(*at).is_some_and(|name| wildcard(part, name));
        reached = match reached.first().copied() {
            Some(first) if part == "**" => (first..names.len()).collect(),
            _ => reached.into_iter().filter(fits).map(|at| at + 1).collect(),
        };
    }
    !reached.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignore_rules_match_as_in_flux() {
        for (rules, excluded, kept) in [
            ("", "a/.sops.yaml", "a/m.yaml"),
            ("# none", ".github/x/m.yaml", ".github"),
            ("*.md", "a/b.md", ".sops.yaml"),
            ("old/", "a/old/m.yaml", "a/old"),
            ("/old", "old/m.yaml", "a/old/m.yaml"),
            ("/*\n!/a/b/", "a/c/m.yaml", "a/b/m.yaml"),
            ("a/**/m[0-3x].y?ml", "a/b/c/m2.yaml", "a/m4.yaml"),
            ("a/**/[^n]*l", "a/ml.yaml", "a/n.yaml"),
            ("a/*.yaml", "a/m.yaml", "a/b/m.yaml"),
            ("\\!a", "!a", "a"),
        ] {
            let mut ignore = Ignore::default();
            ignore.add("", rules);
            assert!(
                ignore.excludes(excluded) && !ignore.excludes(kept),
                "{rules}"
            );
        }
    }

    #[test]
    fn groups_expand_within_a_bound() {
        assert_eq!(alternatives("*.{yaml,yml}").unwrap(), ["*.yml", "*.yaml"]);
        assert_eq!(alternatives(&"{a,b}".repeat(40)), None);
    }
}
