//! Builds the shell commands that messages suggest.
//!
//! Administrators paste these commands, and other users choose many of the names in them.
//! Only string literals are written as they are. Every other argument is quoted.

use std::fmt::{Display, Write as _};

use crate::is_unprintable;

/// A command on one line, safe to paste into a POSIX shell.
///
/// ```
/// use ichor_text::shell::Command;
///
/// let command = Command::new("kubectl describe").object("pdb", "web$(id)").namespace("shop");
/// assert_eq!(command.to_string(), "kubectl describe pdb 'web$(id)' -n shop");
/// ```
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[must_use]
pub struct Command(String);

impl Command {
    /// Starts with literal words, such as `kubectl ichor why`. Without words, the result is a
    /// suffix for another command and starts with a space.
    pub fn new(words: &'static str) -> Self {
        Self(words.to_owned())
    }

    /// Appends literal words: flags, subcommands or placeholders.
    pub fn words(self, words: &'static str) -> Self {
        self.push(words)
    }

    /// Appends one quoted argument.
    pub fn arg(self, value: impl Display) -> Self {
        self.push(&quote(&value.to_string()))
    }

    /// Appends each value as one quoted argument.
    pub fn args(self, values: impl IntoIterator<Item = impl Display>) -> Self {
        values.into_iter().fold(self, Self::arg)
    }

    /// Appends a flag and its quoted value.
    pub fn flag(self, name: &'static str, value: impl Display) -> Self {
        self.words(name).arg(value)
    }

    /// Appends `-n NAMESPACE`.
    pub fn namespace(self, namespace: impl Display) -> Self {
        self.flag("-n", namespace)
    }

    /// Appends a kubectl resource type and name.
    ///
    /// Some kinds allow a name such as `--server=HOST`, which kubectl would read as a flag even
    /// in quotes. Such a name is written as `TYPE/NAME`.
    pub fn object(self, resource: impl Display, name: impl Display) -> Self {
        let name = name.to_string();
        if name.starts_with('-') {
            self.arg(format_args!("{resource}/{name}"))
        } else {
            self.arg(resource).arg(name)
        }
    }

    /// Appends the flags of `kubectl patch` for a JSON merge patch.
    pub fn merge_patch(self, patch: &serde_json::Value) -> Self {
        self.words("--type merge").flag("-p", patch)
    }

    fn push(mut self, text: &str) -> Self {
        if !text.is_empty() {
            self.0.push(' ');
            self.0.push_str(text);
        }
        self
    }
}

impl From<Command> for String {
    fn from(command: Command) -> Self {
        command.0
    }
}

/// Unlike `shlex`, this never emits a control character, which a terminal would act on before
/// the shell reads the line.
fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@+".contains(c);
    // zsh expands a leading `=`.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let mut quoted = String::from("'");
    for character in word.chars() {
        // fish reads a backslash as an escape even inside single quotes.
        if matches!(character, '\'' | '\\') {
            let _ = write!(quoted, "'\\{character}'");
        } else if is_unprintable(character) {
            quoted.push_str("'$'");
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(quoted, "\\x{byte:02x}");
            }
            quoted.push_str("''");
        } else {
            quoted.push(character);
        }
    }
    quoted.push('\'');
    quoted
}
