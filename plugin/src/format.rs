//! Output settings: terminal width, colors, the current time and the connection flags that
//! suggested commands repeat.

use std::path::Path;

use anstyle::AnsiColor;
use ichor_gitops::forecast::Forecast;
use ichor_text::printable;
use ichor_text::shell::Command;

use crate::age::Clock;
use crate::cli::ConnectionFlags;

/// The connection flags of this run. Suggested commands repeat them, so that a pasted command
/// cannot reach a different cluster.
#[derive(Clone, Debug, Default)]
pub struct Given {
    /// The flags that select the cluster and the credentials.
    place: String,
    /// The impersonation flags.
    impersonation: String,
    namespace: String,
    has_namespace: bool,
}

impl Given {
    /// `namespace` is the default for commands that do not specify one.
    pub fn new(flags: &ConnectionFlags, namespace: &str) -> Self {
        let path = |path: &Option<std::path::PathBuf>| {
            path.as_deref().map(Path::to_string_lossy).map(String::from)
        };
        // Omit the token, which must not be printed.
        let single = [
            ("--kubeconfig", path(&flags.kubeconfig)),
            ("--context", flags.context.clone()),
            ("--cluster", flags.cluster.clone()),
            ("--user", flags.user.clone()),
            ("--server", flags.server.clone()),
            ("--tls-server-name", flags.tls_server_name.clone()),
            (
                "--certificate-authority",
                path(&flags.certificate_authority),
            ),
            ("--client-certificate", path(&flags.client_certificate)),
            ("--client-key", path(&flags.client_key)),
        ];
        let written = |flags: &mut dyn Iterator<Item = (&'static str, &String)>| {
            let append = |suffix: Command, (flag, value)| suffix.flag(flag, value);
            flags.fold(Command::new(""), append).to_string()
        };
        let single = single.iter().map(|(flag, value)| (*flag, value.as_ref()));
        let mut place = written(&mut single.filter_map(|(flag, value)| Some((flag, value?))));
        if flags.insecure_skip_tls_verify {
            place.push_str(" --insecure-skip-tls-verify");
        }
        let user = flags.as_user.iter().map(|user| ("--as", user));
        let uid = flags.as_uid.iter().map(|uid| ("--as-uid", uid));
        let groups = flags.as_group.iter().map(|group| ("--as-group", group));
        let extra = flags.as_user_extra.iter();
        let extra = extra.map(|extra| ("--as-user-extra", extra));
        Self {
            place,
            impersonation: written(&mut user.chain(uid).chain(groups).chain(extra)),
            namespace: namespace.to_owned(),
            has_namespace: flags.namespace.is_some(),
        }
    }

    /// The flags to append to a command for an object in `namespace`.
    pub fn at(&self, namespace: &str) -> String {
        if self.has_namespace || namespace != self.namespace {
            self.named(namespace)
        } else {
            self.flags()
        }
    }

    /// Like [`at`](Self::at), but always includes the namespace.
    pub fn named(&self, namespace: &str) -> String {
        Command::new("").namespace(namespace).to_string() + &self.flags()
    }

    /// The flags for a command that another user runs as themselves. Omits an empty `namespace`.
    pub fn by_others(&self, namespace: &str) -> String {
        // The caller's flags select the credentials that were denied, unless `--as` replaced them.
        // A placeholder keeps the command from reaching whichever cluster is the default.
        let place = if self.place.is_empty() || self.impersonates() {
            &self.place
        } else {
            " --context ADMIN_CONTEXT"
        };
        match namespace {
            "" => place.to_owned(),
            namespace => Command::new("").namespace(namespace).to_string() + place,
        }
    }

    /// Formats a forecast's notice. If it ends with a command, appends the connection flags.
    pub fn notice(&self, forecast: Forecast) -> String {
        if forecast.ends_with_command {
            forecast.notice + &self.flags()
        } else {
            forecast.notice
        }
    }

    /// Whether the user passed `--as` or a related flag.
    pub fn impersonates(&self) -> bool {
        !self.impersonation.is_empty()
    }

    /// Whether `namespace` is the default for commands that do not specify one.
    pub fn is_default(&self, namespace: &str) -> bool {
        self.namespace == namespace
    }

    /// The flags to append to a command that has its own namespace flag or needs none.
    pub fn flags(&self) -> String {
        format!("{}{}", self.place, self.impersonation)
    }
}

/// Lists the first `shown` names and counts the rest: "a, b and 3 more".
pub fn abridged(names: &[impl std::borrow::Borrow<str>], shown: usize) -> String {
    match names.split_at_checked(shown) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Escapes each line, so that text from an object cannot add lines or colors.
pub fn escaped(lines: impl IntoIterator<Item = String>) -> Vec<String> {
    lines
        .into_iter()
        .map(|line| printable(&line).into_owned())
        .collect()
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
}

impl Format {
    /// The format for output that is not a terminal.
    pub fn plain(clock: Clock, given: Given) -> Self {
        Self {
            clock,
            width: None,
            colour: false,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_repeat_the_connection_flags() {
        let plain = Given::new(&ConnectionFlags::default(), "default");
        assert_eq!(plain.at("default"), "");
        assert_eq!(plain.at("other"), " -n other");
        let flags = ConnectionFlags {
            context: Some("my prod".into()),
            namespace: Some("default".into()),
            token: Some("hidden".into()),
            as_group: vec!["a".into(), "b".into()],
            ..ConnectionFlags::default()
        };
        assert_eq!(
            Given::new(&flags, "default").at("default"),
            " -n default --context 'my prod' --as-group a --as-group b"
        );
    }
}
