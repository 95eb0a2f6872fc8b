//! Escapes text for pull request descriptions and job summaries.
//!
//! A backslash does not stop Git hosts from acting on mentions, issue references or URLs, but a
//! code span does. Every word that is not plain letters and digits becomes its own code span,
//! which also breaks up phrases such as "closes #1" that hosts match in the raw text.

use ichor_text::printable;
use itertools::Itertools as _;

/// Returns one line of Markdown that displays `text` and has no other effect.
pub fn escape(text: &str) -> String {
    printable(text).split_whitespace().map(word).join(" ")
}

fn word(word: &str) -> String {
    let rest = word.trim_start_matches('(');
    let core = rest.trim_end_matches(['.', ',', ':', ';', ')']);
    if core.chars().all(|c| c.is_ascii_alphanumeric() || c == '\'') {
        return word.to_owned();
    }
    let (before, after) = (&word[..word.len() - rest.len()], &rest[core.len()..]);
    format!("{before}{}{after}", code(core))
}

/// Returns a code span that displays `text`.
pub fn code(text: &str) -> String {
    let longest_run = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest_run + 1);
    let padding = if longest_run > 0 { " " } else { "" };
    format!("{fence}{padding}{}{padding}{fence}", printable(text))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;

    use super::*;

    /// Parses code spans as CommonMark does. Returns the displayed text, and the part of it that
    /// is outside code spans.
    fn render(markdown: &str) -> (String, String) {
        let characters: Vec<char> = markdown.chars().collect();
        let runs = characters.chunk_by(|a, b| (*a == '`') == (*b == '`'));
        let runs: Vec<String> = runs.map(|run| run.iter().collect()).collect();
        let (mut displayed, mut outside) = (String::new(), String::new());
        let mut rest = &runs[..];
        while let [run, after @ ..] = rest {
            rest = after;
            if run.starts_with('`')
                && let Some(end) = after.iter().position(|other| other == run)
            {
                let code = after[..end].concat();
                let unpadded = code
                    .strip_prefix(' ')
                    .and_then(|code| code.strip_suffix(' '));
                displayed.push_str(unpadded.unwrap_or(&code));
                rest = &after[end + 1..];
            } else {
                displayed.push_str(run);
                outside.push_str(run);
            }
        }
        (displayed, outside)
    }

    #[test]
    fn random_text_is_displayed_unchanged_and_has_no_active_markup() {
        let pieces = [
            "@all",
            "#1",
            "!2",
            "GH-3",
            "`",
            "``",
            "```",
            "\\",
            "*",
            "_",
            "~~~",
            "[a](b)",
            "<img>",
            "<!-- ichor: ",
            "&#64;",
            "https://a.example",
            "www.a.example",
            "/merge",
            ":tada:",
            "$",
            "|",
            "\n",
            "\r",
            "\t",
            "\u{1b}",
            "\u{202e}",
            " ",
            " ",
            "(",
            ")",
            ".",
            "a",
            "é",
        ];
        for seed in 0..5000 {
            let mut random = StdRng::seed_from_u64(seed);
            let text: String = (0..seed % 12)
                .map(|_| *pieces.choose(&mut random).unwrap())
                .collect();
            let markdown = escape(&text);
            let (displayed, outside) = render(&markdown);
            let case = format!("seed {seed}: {text:?} became {markdown:?}");
            assert!(
                displayed
                    .split_whitespace()
                    .eq(printable(&text).split_whitespace()),
                "{case}"
            );
            let is_inert = |c: char| c.is_ascii_alphanumeric() || " ().,:;".contains(c);
            assert!(outside.chars().all(is_inert), "{case}");
            assert!(
                !outside.contains("example") && !outside.contains("tada"),
                "{case}"
            );
            assert!(
                !markdown.contains(char::is_control) && !markdown.contains("<!-- ichor"),
                "{case}"
            );
        }
    }
}
