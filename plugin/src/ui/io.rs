//! The plugin's environment and standard streams, which tests can replace.
//!
//! Control characters are escaped here as a last defense. Line breaks are kept, so callers pass
//! text from objects through [`printable`] first. Text for a terminal is also wrapped here, so
//! callers write each paragraph as one line.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::path::PathBuf;

use ichor_text::shell::Command;
use ichor_text::wrap::wrap;
use ichor_text::{is_unprintable, printable};

use crate::ui::error::Error;
use crate::ui::format::Output;
use crate::ui::notes::Notes;

/// The program's environment.
#[derive(Clone, Debug, Default)]
pub struct Env {
    /// Environment variables.
    pub vars: BTreeMap<String, String>,
}

impl Env {
    /// Reads the process's environment. Variables that are not valid Unicode are skipped.
    pub fn from_process() -> Self {
        Self {
            vars: std::env::vars_os()
                .filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
                .collect(),
        }
    }

    /// A variable, unless it is unset or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.vars
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// Finds a program on the `PATH`. Relative entries do not count, because the program may run
    /// in another directory.
    pub fn program(&self, name: &str) -> Option<PathBuf> {
        let mut found = which::which_in_global(name, self.get("PATH")).ok()?;
        found.find(|program| program.is_absolute())
    }

    /// The home directory.
    pub fn home(&self) -> Option<PathBuf> {
        let name = if cfg!(windows) { "USERPROFILE" } else { "HOME" };
        self.get(name).map(PathBuf::from)
    }
}

/// Height and width of a terminal, in lines and columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Lines.
    pub height: usize,
    /// Columns.
    pub width: usize,
}

/// The standard streams, and which of them are terminals.
pub struct Io<'a> {
    /// Stdout, for results.
    out: Box<dyn Write + 'a>,
    /// Stderr, for progress and notes.
    err: Box<dyn Write + 'a>,
    /// Stdin, for answers to prompts.
    input: Box<dyn BufRead + 'a>,
    /// Whether stdout is a terminal.
    pub out_is_terminal: bool,
    /// Whether stderr is a terminal.
    pub err_is_terminal: bool,
    /// Whether stdin is a terminal.
    pub in_is_terminal: bool,
    /// Whether a terminal acts on escape sequences.
    pub has_escapes: bool,
    /// Whether to use colors on a terminal.
    pub colour: bool,
    /// Returns the size of the terminal.
    pub size: fn() -> Option<Size>,
    /// The format that `--output` requests.
    pub(super) output: Option<Output>,
    /// Sends `out_lines` to stderr, because stdout is reserved for documents or names.
    pub lines_to_stderr: bool,
    /// Whether a document has been printed, so that the next YAML document needs a separator.
    pub printed_document: bool,
    /// The namespace and connection flags that each suggested command repeats.
    pub here: String,
    /// Printed before any other text.
    pub(crate) notes: Notes,
    /// The error that has closed stdout.
    failure: Option<std::io::Error>,
}

impl<'a> Io<'a> {
    /// Wraps custom streams, none of which is a terminal.
    pub fn new(out: impl Write + 'a, err: impl Write + 'a, input: impl BufRead + 'a) -> Self {
        Self {
            out: Box::new(out),
            err: Box::new(err),
            input: Box::new(input),
            out_is_terminal: false,
            err_is_terminal: false,
            in_is_terminal: false,
            has_escapes: true,
            colour: false,
            size: || None,
            output: None,
            lines_to_stderr: false,
            printed_document: false,
            here: String::new(),
            notes: Notes::default(),
            failure: None,
        }
    }

    /// The requested format, if that is JSON or YAML.
    pub fn document_format(&self) -> Option<Output> {
        self.output
            .filter(|form| matches!(form, Output::Json | Output::Yaml))
    }

    /// Uses the process's standard streams.
    pub fn from_process() -> Io<'static> {
        use std::io::IsTerminal as _;
        let mut io = Io::new(
            std::io::stdout(),
            std::io::stderr(),
            std::io::BufReader::new(std::io::stdin()),
        );
        io.out_is_terminal = std::io::stdout().is_terminal();
        io.err_is_terminal = std::io::stderr().is_terminal();
        io.in_is_terminal = std::io::stdin().is_terminal();
        io.size = terminal_size;
        // The classic Windows console prints escape sequences as text until they are enabled.
        io.has_escapes = anstyle_query::windows::enable_ansi_colors() != Some(false);
        io
    }

    /// Whether stdout has been closed, as with `… | head`. A watch then ends.
    pub fn closed(&self) -> bool {
        self.failure.is_some()
    }

    /// Writes to stdout. Does nothing once stdout is closed, because the command's work and exit
    /// code must not depend on the reader.
    pub fn out(&mut self, text: &str) {
        self.print_notes();
        if self.closed() {
            return;
        }
        let written = self
            .out
            .write_all(text.as_bytes())
            .and_then(|()| self.out.flush());
        self.failure = written.err();
    }

    /// The error that prevented writing to stdout, such as a full disk. A broken pipe does not
    /// count.
    pub fn lost(&self) -> Option<&std::io::Error> {
        let failure = self.failure.as_ref();
        failure.filter(|error| error.kind() != std::io::ErrorKind::BrokenPipe)
    }

    /// Writes lines of results.
    pub fn out_lines<S: AsRef<str>>(&mut self, lines: impl IntoIterator<Item = S>) {
        let mut text = String::new();
        for line in lines {
            text.push_str(line.as_ref().trim_end());
            text.push('\n');
        }
        if self.lines_to_stderr {
            self.write_err(&text);
        } else {
            self.out(&self.prepare(&text, self.out_is_terminal));
        }
    }

    /// Writes the content of a file or a patch to stdout, without wrapping it.
    pub fn out_verbatim(&mut self, text: &str) {
        if self.lines_to_stderr {
            return self.note_verbatim(text);
        }
        let text = escape(text.trim_end_matches('\n'), false);
        self.out(&format!("{text}\n"));
    }

    /// Writes the content of a file or a patch to stderr, without wrapping it.
    pub fn note_verbatim(&mut self, text: &str) {
        self.print_notes();
        let text = escape(text.trim_end_matches('\n'), false);
        let _ = writeln!(self.err, "{text}").and_then(|()| self.err.flush());
    }

    /// Escapes `text`, and wraps it if it goes to a terminal.
    pub(crate) fn prepare(&self, text: &str, is_terminal: bool) -> String {
        let text = escape(text, self.colour && is_terminal);
        match (self.size)().filter(|_| is_terminal) {
            Some(size) => wrap(&text, size.width),
            None => text.into_owned(),
        }
    }

    /// Writes a note of one or more lines to stderr.
    pub fn note(&mut self, text: &str) {
        self.write_err(&format!("{text}\n"));
    }

    /// Suggests a command on stderr.
    pub fn hint(&mut self, text: impl std::fmt::Display, command: Command) {
        self.note(&format!("{text}\n  {command}{}", self.here));
    }

    /// Prints `error` with its hints, and returns its exit code.
    pub fn fail(&mut self, error: &Error) -> u8 {
        if !error.is_interrupted() {
            self.note(&format!("error: {}", error.text(&self.here)));
        }
        error.exit_code()
    }

    /// Prints the pending notes, and returns whether there were any.
    pub fn print_notes(&mut self) -> bool {
        let notes = self.notes.take();
        for note in &notes {
            self.note(note);
        }
        !notes.is_empty()
    }

    fn write_err(&mut self, text: &str) {
        self.print_notes();
        let text = self.prepare(text, self.err_is_terminal);
        let _ = self.err.write_all(text.as_bytes());
        let _ = self.err.flush();
    }

    /// Reads stdin to its end, but no more than `at_most` + 1 bytes.
    pub fn read_all(&mut self, at_most: u64) -> std::io::Result<Vec<u8>> {
        use std::io::Read as _;
        let mut bytes = Vec::new();
        (&mut self.input)
            .take(at_most.saturating_add(1))
            .read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Whether a person can see a question and answer it.
    pub fn is_interactive(&self) -> bool {
        self.in_is_terminal && self.err_is_terminal
    }

    /// Asks a question whose default answer is no.
    pub(crate) fn confirm(&mut self, question: &str) -> bool {
        let answer = self.ask(&format!("{question} [y/N] "));
        answer.is_some_and(|a| matches!(a.to_ascii_lowercase().as_str(), "y" | "yes"))
    }

    /// Prompts on stderr and reads a line. Returns `None` at end of input or on an error.
    pub(crate) fn ask(&mut self, question: &str) -> Option<String> {
        self.write_err(question);
        let mut line = String::new();
        match self.input.read_line(&mut line) {
            Ok(read) if read > 0 => Some(line.trim().to_owned()),
            _ => None,
        }
    }
}

/// Escapes control characters other than line breaks and tabs. `keep_styles` also keeps the
/// plugin's own styles: bold, underline, red, green and yellow.
fn escape(text: &str, keep_styles: bool) -> Cow<'_, str> {
    let is_unsafe = |c: char| is_unprintable(c) && c != '\n' && c != '\t';
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let (mut escaped, mut copied) = (String::new(), 0);
    for (at, character) in text.match_indices(is_unsafe) {
        if !(keep_styles && starts_with_style(&text[at..])) {
            escaped.push_str(&text[copied..at]);
            escaped.push_str(&printable(character));
            copied = at + character.len();
        }
    }
    Cow::Owned(escaped + &text[copied..])
}

fn starts_with_style(text: &str) -> bool {
    let style = text
        .strip_prefix("\x1b[")
        .and_then(|rest| rest.split_once('m'));
    let is_own = |code: &str| matches!(code, "" | "0" | "1" | "4" | "31" | "32" | "33");
    style.is_some_and(|(codes, _)| codes.split(';').all(is_own))
}

fn terminal_size() -> Option<Size> {
    let (width, height) = terminal_size::terminal_size()?;
    Some(Size {
        height: height.0.into(),
        width: width.0.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Closed;
    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            Err(std::io::ErrorKind::BrokenPipe.into())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn control_sequences_in_untrusted_text_are_escaped() {
        let hostile = "m1 \x1b]0;t\x07\x1b[2J\x1b[8m\u{9b}2J\rx";
        assert_eq!(
            escape(hostile, true),
            r"m1 \u{1b}]0;t\u{7}\u{1b}[2J\u{1b}[8m\u{9b}2J\rx"
        );
        let ours = "\x1b[1m\x1b[31mdemo\x1b[0m\n\tx";
        assert_eq!(escape(ours, true), ours);
        assert!(!escape(ours, false).contains('\x1b'));
    }

    #[test]
    fn only_prose_for_a_terminal_is_wrapped() {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut io = Io::new(&mut out, &mut err, std::io::empty());
        io.err_is_terminal = true;
        io.size = || {
            Some(Size {
                height: 24,
                width: 8,
            })
        };
        io.out_lines(["one two three"]);
        io.note("one two three");
        io.note_verbatim("+key: a long value\n");
        drop(io);
        assert_eq!(out, b"one two three\n");
        assert_eq!(err, b"one two\nthree\n+key: a long value\n");
    }

    #[test]
    fn broken_pipe_is_not_an_error() {
        let mut err = Vec::new();
        let mut io = Io::new(Closed, &mut err, std::io::empty());
        io.out("one\n");
        io.out("two\n");
        assert!(io.closed());
        drop(io);
        assert!(err.is_empty());
    }

    #[test]
    fn write_errors_other_than_broken_pipe_are_recorded() {
        struct Full;
        impl Write for Full {
            fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
                Err(std::io::ErrorKind::StorageFull.into())
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let mut io = Io::new(Full, std::io::sink(), std::io::empty());
        assert!(io.lost().is_none());
        io.out("one\n");
        assert!(io.lost().is_some());
        let mut io = Io::new(Closed, std::io::sink(), std::io::empty());
        io.out("one\n");
        assert!(io.lost().is_none());
    }

    #[test]
    #[cfg(unix)]
    fn only_an_executable_file_at_an_absolute_entry_is_a_program() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("sh"), "").unwrap();
        let path = format!(
            "{}:{}bin:/bin",
            directory.path().display(),
            "../".repeat(32)
        );
        let vars = [("PATH".to_owned(), path)].into();
        assert_eq!(Env { vars }.program("sh"), Some("/bin/sh".into()));
    }

    #[test]
    fn end_of_input_differs_from_an_empty_answer() {
        let mut io = Io::new(std::io::sink(), std::io::sink(), &b"\n"[..]);
        assert_eq!(io.ask("? "), Some(String::new()));
        assert_eq!(io.ask("? "), None);
    }
}
