//! Output settings: terminal width, colors, the current time and the connection flags that
//! suggested commands repeat.

use anstyle::AnsiColor;
use clap::ValueEnum;
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::{Given, Reader};
use ichor_text::printable;

/// What `-o` takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// JSON
    Json,
    /// YAML
    Yaml,
    /// Text with more detail
    Wide,
    /// Resource names only, as in kubectl get -o name
    Name,
}

/// Escapes each line, so that text from an object cannot add lines or colors.
pub fn escaped(lines: impl IntoIterator<Item = String>) -> Vec<String> {
    lines
        .into_iter()
        .map(|line| printable(&line).into_owned())
        .collect()
}

/// Appends `paragraph` after a blank line, unless it is empty.
pub fn add_paragraph(lines: &mut Vec<String>, paragraph: impl IntoIterator<Item = String>) {
    let mut paragraph = paragraph.into_iter().peekable();
    lines.extend(paragraph.peek().map(|_| String::new()));
    lines.extend(paragraph);
}

/// Options for formatting output.
#[derive(Clone, Debug)]
pub struct Format {
    /// The current time.
    pub clock: Clock,
    /// The terminal's width in columns, or `None` if the output is not a terminal.
    pub width: Option<usize>,
    /// Whether colours are shown.
    pub colour: bool,
    /// The connection flags for suggested commands.
    pub given: Given,
    /// JSON or YAML, if a watch prints documents.
    pub document: Option<Output>,
}

impl Format {
    /// The format for output that is not a terminal.
    pub fn plain(clock: Clock, given: Given) -> Self {
        Self {
            clock,
            width: None,
            colour: false,
            document: None,
            given,
        }
    }

    /// Whether a watch appends its lines to a pipe or a file, where each change takes one line.
    pub fn is_log(&self) -> bool {
        self.clock.absolute
    }

    /// Formats `text` in bold and `colour`, if colors are enabled.
    pub fn paint(&self, colour: AnsiColor, text: &str) -> String {
        let text = printable(text);
        if !self.colour {
            return text.into_owned();
        }
        let style = colour.on_default().bold();
        format!("{style}{text}{style:#}")
    }

    /// A line that starts with a highlighted `head`. Both parts are escaped.
    pub fn headline(&self, colour: AnsiColor, head: &str, rest: &str) -> String {
        self.paint(colour, head) + &printable(rest)
    }
}

impl<'a> From<&'a Format> for Reader<'a> {
    fn from(format: &'a Format) -> Self {
        Self {
            clock: format.clock,
            given: &format.given,
        }
    }
}
