//! Output settings: terminal width, colors, the current time and the connection flags that
//! suggested commands repeat.

use std::path::Path;

use anstyle::AnsiColor;
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::{Given, Reader};
use ichor_gitops::forecast::Forecast;
use ichor_text::printable;
use ichor_text::shell::Command;

use crate::cli::ConnectionFlags;

/// The flags that suggested commands repeat. `namespace` is the default namespace.
pub fn given(flags: &ConnectionFlags, namespace: &str) -> Given {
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
    Given {
        place,
        impersonation: written(&mut user.chain(uid).chain(groups).chain(extra)),
        namespace: namespace.to_owned(),
        has_namespace: flags.namespace.is_some(),
    }
}

/// Formats a forecast's notice. If it ends with a command, appends the connection flags.
pub fn notice(given: &Given, forecast: &Forecast) -> String {
    let with_flags = |line: &str| {
        if line.starts_with("  ") {
            format!("{line}{}", given.flags())
        } else {
            line.to_owned()
        }
    };
    forecast
        .notice
        .lines()
        .map(with_flags)
        .collect::<Vec<_>>()
        .join("\n")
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

impl<'a> From<&'a Format> for Reader<'a> {
    fn from(format: &'a Format) -> Self {
        Self {
            clock: format.clock,
            given: &format.given,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_repeat_the_connection_flags() {
        let plain = given(&ConnectionFlags::default(), "default");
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
            given(&flags, "default").at("default"),
            " -n default --context 'my prod' --as-group a --as-group b"
        );
    }
}
