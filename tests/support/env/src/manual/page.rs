//! Reads the commands and the recorded output of a page.

use std::ops::Range;
use std::path::PathBuf;

use regex::Regex;

/// A line of recorded output that stands for any number of lines.
pub const ELLIPSIS: &str = "...";

#[derive(Debug, PartialEq, Eq)]
pub enum Start {
    /// Start a playground with these options.
    Fresh(String),
    /// Continue on the playground of the page with this file name.
    After(String),
}

#[derive(Debug)]
pub enum Step {
    Start(Start),
    /// A code block that later commands read as a file.
    File {
        name: String,
        text: String,
    },
    /// A command in a comment, which must succeed.
    Hidden(String),
    Shown(Shown),
}

/// A command in a `console` block.
#[derive(Debug)]
pub struct Shown {
    pub command: String,
    /// The expected exit code.
    pub exit: i32,
    output: Vec<String>,
    indent: usize,
    /// The position of `output` in the page.
    lines: Range<usize>,
}

pub struct Page {
    pub name: PathBuf,
    pub steps: Vec<Step>,
    lines: Vec<String>,
}

impl Page {
    pub fn parse(name: PathBuf, text: &str) -> Self {
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let (mut steps, mut file, mut exit) = (Vec::new(), None, 0);
        let mut rest = lines.iter().enumerate();
        while let Some((_, line)) = rest.next() {
            let trimmed = line.trim_start();
            if let Some(language) = trimmed.strip_prefix("```") {
                let indent = line.len() - trimmed.len();
                let block = rest
                    .by_ref()
                    .take_while(|(_, line)| line.trim() != "```")
                    .map(|(number, line)| (number, line.get(indent..).unwrap_or_default()));
                let block: Vec<_> = block.collect();
                if let Some(name) = file.take() {
                    let text = block.iter().flat_map(|(_, line)| [*line, "\n"]).collect();
                    steps.push(Step::File { name, text });
                } else if language == "console" {
                    let commands = Shown::all(&block, indent, std::mem::take(&mut exit));
                    steps.extend(commands.map(Step::Shown));
                }
            } else if let Some(comment) = trimmed.strip_prefix("<!-- ") {
                let comment = comment.trim_end_matches("-->").trim_end();
                match comment.split_once(' ') {
                    Some(("$", command)) => steps.push(Step::Hidden(command.to_owned())),
                    Some(("exit:", code)) => exit = code.parse().unwrap(),
                    Some(("file:", name)) => file = Some(name.to_owned()),
                    Some(("playground:", options)) => {
                        steps.push(Step::Start(match options.strip_prefix("after ") {
                            Some(page) => Start::After(page.to_owned()),
                            None => Start::Fresh(options.to_owned()),
                        }));
                    }
                    _ => {}
                }
            }
        }
        Self { name, steps, lines }
    }

    pub fn file_name(&self) -> &str {
        self.name.file_name().unwrap().to_str().unwrap()
    }

    pub fn start(&self) -> Option<&Start> {
        match self.steps.first()? {
            Step::Start(start) => Some(start),
            _ => None,
        }
    }

    /// The page with new output for these commands, which are in the page's order.
    pub fn updated(&self, outputs: &[(&Shown, String)]) -> String {
        let mut lines = self.lines.clone();
        for (shown, output) in outputs.iter().rev() {
            let indent = " ".repeat(shown.indent);
            let indented = |line| format!("{indent}{line}").trim_end().to_owned();
            lines.splice(shown.lines.clone(), output.trim_end().lines().map(indented));
        }
        lines.join("\n") + "\n"
    }
}

impl Shown {
    pub fn all(block: &[(usize, &str)], indent: usize, exit: i32) -> impl Iterator<Item = Self> {
        let commands = block.chunk_by(|_, (_, next)| !next.starts_with("$ "));
        commands.map(move |lines| {
            let (number, command) = lines[0];
            let output = lines[1..].iter().map(|(_, line)| (*line).to_owned());
            Self {
                command: command.strip_prefix("$ ").unwrap().to_owned(),
                exit,
                output: output.collect(),
                indent,
                lines: number + 1..number + lines.len(),
            }
        })
    }

    pub fn matches(&self, output: &str, volatile: &Volatile) -> bool {
        matches(
            &volatile.mask(&self.output.join("\n")),
            &volatile.mask(output),
        )
    }
}

pub fn matches(recorded: &[String], actual: &[String]) -> bool {
    match recorded.split_first() {
        None => actual.is_empty(),
        Some((line, rest)) if line == ELLIPSIS => {
            (0..=actual.len()).any(|skipped| matches(rest, &actual[skipped..]))
        }
        Some((line, rest)) => actual.first() == Some(line) && matches(rest, &actual[1..]),
    }
}

/// The parts of output that differ between runs.
pub struct Volatile(Vec<Regex>);

impl Volatile {
    /// Reads one regular expression per line.
    pub fn parse(text: &str) -> Self {
        let patterns = text
            .lines()
            .filter(|l| !l.is_empty() && !l.starts_with('#'));
        Self(patterns.map(|line| Regex::new(line).unwrap()).collect())
    }

    /// The lines without those parts. Spacing is ignored, because it depends on their width.
    pub fn mask(&self, text: &str) -> Vec<String> {
        let masked = self.0.iter().fold(text.to_owned(), |text, pattern| {
            pattern.replace_all(&text, "*").into_owned()
        });
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let lines = masked.lines().map(words);
        lines.filter(|line| !line.is_empty()).collect()
    }
}

/// The patterns of output that differs between runs.
pub const VOLATILE: &str = include_str!("volatile.txt");
