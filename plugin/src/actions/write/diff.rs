//! Lists the lines in which two texts differ, without the lines around them.

use std::collections::HashMap;
use std::fmt::Write as _;

/// Returns the removed and added lines. Each group starts with its line number in `old`.
pub fn without_context(old: &str, new: &str) -> String {
    // How many more times each line occurs in the rest of `new` than in the rest of `old`.
    let mut surplus: HashMap<&str, isize> = HashMap::new();
    for (text, step) in [(old, -1), (new, 1)] {
        for line in text.lines() {
            *surplus.entry(line).or_default() += step;
        }
    }
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let (mut at_old, mut at_new, mut in_group) = (0, 0, false);
    let mut diff = String::new();
    loop {
        let (line, added) = match (old.get(at_old).copied(), new.get(at_new).copied()) {
            (None, None) => return diff,
            (Some(before), Some(after)) if before == after => {
                (at_old, at_new, in_group) = (at_old + 1, at_new + 1, false);
                continue;
            }
            (Some(before), Some(after)) if surplus[before] >= 0 && surplus[after] > 0 => {
                (after, true)
            }
            (Some(before), _) => (before, false),
            (None, Some(after)) => (after, true),
        };
        if !std::mem::replace(&mut in_group, true) {
            let _ = writeln!(diff, "@@ line {} @@", at_old + 1);
        }
        let (sign, step, position) = if added {
            ('+', -1, &mut at_new)
        } else {
            ('-', 1, &mut at_old)
        };
        *position += 1;
        *surplus.entry(line).or_default() += step;
        let _ = writeln!(diff, "{sign}{line}");
    }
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
            ("a\nb", "b\na", "@@ line 1 @@\n-a\n@@ line 3 @@\n+a\n"),
        ] {
            assert_eq!(without_context(old, new), diff);
        }
    }
}
