//! Matches paths against Argo CD's `include` and `exclude` patterns and Flux's ignore rules.
//!
//! Git's own matching does not fit: unlike Git, Flux can re-include a file whose parent directory
//! is excluded, and its documentation relies on that.

use std::collections::BTreeSet;

use globset::{GlobBuilder, GlobSet};

/// Compiles a pattern of Argo CD, in which `*` also matches `/`, and `**` means the same.
pub(super) fn wildcard(pattern: &str) -> Result<GlobSet, globset::Error> {
    let pattern = pattern.replace("**", "*");
    let mut glob = GlobBuilder::new(&pattern);
    GlobSet::new([glob.backslash_escape(true).empty_alternates(true).build()?])
}

/// The rules of `.sourceignore` files and `spec.ignore`.
#[derive(Debug, Default)]
pub(super) struct Ignore(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    files: GlobSet,
    excludes: bool,
}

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
        self.0.extend(rules.map(|rule| Rule::new(prefix, rule)));
    }

    /// Removes the excluded files.
    pub fn filter(mut self, files: &mut BTreeSet<String>) {
        if self.0.is_empty() {
            self.add("", &DEFAULTS.join("\n"));
        }
        let last = |file: &String| self.0.iter().rfind(|rule| rule.files.is_match(file));
        files.retain(|file| last(file).is_none_or(|rule| !rule.excludes));
    }
}

impl Rule {
    /// A rule matches a file or one of its parent directories. An invalid rule matches nothing.
    fn new(prefix: &str, line: &str) -> Self {
        let rule = line.strip_prefix('!').unwrap_or(line);
        // A final `**/` matches the same directories as `*/`.
        let rule = rule
            .strip_suffix("**/")
            .map_or(rule.to_owned(), |start| format!("{start}*/"));
        // Unlike globs, ignore rules have no `{a,b}` groups.
        let path = rule
            .trim_end_matches('/')
            .replace('{', "[{]")
            .replace('}', "[}]");
        let depth = if path.contains('/') { "" } else { "**/" };
        let path = format!(
            "{}{depth}{}",
            globset::escape(prefix),
            path.trim_start_matches('/')
        );
        let patterns = [
            Some(format!("{path}/**/*")),
            (!rule.ends_with('/')).then_some(path),
        ];
        let globs = patterns.iter().flatten().flat_map(|pattern| {
            let mut glob = GlobBuilder::new(pattern);
            glob.backslash_escape(true).literal_separator(true).build()
        });
        Self {
            files: GlobSet::new(globs).unwrap_or_default(),
            excludes: !line.starts_with('!'),
        }
    }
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
            ("{a,b}", "{a,b}", "a"),
            ("a/**/", "a/b/c/m.yaml", "a/m.yaml"),
            ("a/**", "a/b/m.yaml", "b/a/m.yaml"),
        ] {
            let mut ignore = Ignore::default();
            ignore.add("", rules);
            let mut files = [excluded, kept].map(str::to_owned).into();
            ignore.filter(&mut files);
            assert_eq!(Vec::from_iter(files), [kept], "{rules}");
        }
    }

    #[test]
    fn a_star_of_argo_cd_also_matches_a_slash() {
        for (pattern, matching, other) in [
            ("*.{yaml,yml}", "a/m.yml", "m.json"),
            ("**/m.yaml", "a/b/m.yaml", "m.yaml"),
            ("{a/,}m[0-3].y?ml", "m2.yaml", "b/m2.yaml"),
            (&"{a,b}".repeat(40), &"ab".repeat(20), "ab"),
        ] {
            let glob = wildcard(pattern).unwrap();
            assert!(
                glob.is_match(matching) && !glob.is_match(other),
                "{pattern}"
            );
        }
    }
}
