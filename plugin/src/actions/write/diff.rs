//! Lists the lines in which two texts differ, without the lines around them.

use std::time::Duration;

use similar::{DiffTag, TextDiff};

/// Returns the removed and added lines. Each group starts with its line number in `old`.
pub fn without_context(old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(|text| text.lines().collect::<Vec<_>>());
    let diff = TextDiff::configure()
        .timeout(Duration::from_secs(1))
        .diff_slices(&old, &new);
    let mut lines = Vec::new();
    for group in diff.ops().iter().filter(|op| op.tag() != DiffTag::Equal) {
        lines.push(format!("@@ line {} @@\n", group.old_range().start + 1));
        lines.extend(
            diff.iter_changes(group)
                .map(|line| format!("{}{}\n", line.tag(), line.value())),
        );
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::without_context;

    #[test]
    fn only_changed_lines_are_listed() {
        for (old, new, diff) in [
            ("a\nb", "a\nb", ""),
            (
                "a\nsecret\nb",
                "c\nsecret",
                "@@ line 1 @@\n-a\n+c\n@@ line 3 @@\n-b\n",
            ),
            ("secret\na", "a\nsecret\na", "@@ line 1 @@\n+a\n"),
            ("a\nb", "b\na", "@@ line 1 @@\n+b\n@@ line 2 @@\n-b\n"),
        ] {
            assert_eq!(without_context(old, new), diff);
        }
    }
}
