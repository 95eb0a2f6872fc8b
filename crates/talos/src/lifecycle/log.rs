//! Finds installer runs in the log of machined, a ring buffer that is cleared at boot.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};

/// Not every line has a timestamp, so a position is identified by this many consecutive lines.
const CURSOR_LINES: usize = 6;

/// The log of machined.
#[derive(Debug)]
pub struct InstallerLog(pub(super) String);

/// What the log proves about the latest installer run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstallerRun {
    /// No installer has started since the cursor.
    NotStarted,
    /// Talos accepted a request.
    Started {
        /// The image as it was requested.
        image: String,
        /// Absent if the installer is running, or Talos failed to run it.
        exit_code: Option<i32>,
    },
    /// The log shows no run, but may have dropped one.
    Unknown,
}

impl InstallerLog {
    /// Identifies the current end of the log.
    pub fn cursor(&self) -> String {
        let lines = self.lines();
        digest(&lines[lines.len().saturating_sub(CURSOR_LINES)..])
    }

    /// The last line that names `image`. Talos also logs the errors of the pulls that it retries.
    pub fn last_mention(&self, image: &str) -> Option<&str> {
        self.0.lines().rfind(|line| line.contains(image))
    }

    /// The latest run that the log still contains.
    pub fn last_run(&self) -> InstallerRun {
        last_run(&self.lines()).unwrap_or(InstallerRun::Unknown)
    }

    /// The latest run after `cursor`, which must be from the same boot.
    pub fn run_since(&self, cursor: &str) -> InstallerRun {
        let lines = self.lines();
        let mut matches = lines
            .windows(CURSOR_LINES)
            .enumerate()
            .filter(|(_, window)| digest(window) == cursor);
        match (matches.next(), matches.next()) {
            (Some((at, _)), None) => {
                last_run(&lines[at + CURSOR_LINES..]).unwrap_or(InstallerRun::NotStarted)
            }
            // The cursor was dropped, so every remaining line is newer.
            (None, _) => self.last_run(),
            (Some(_), Some(_)) => InstallerRun::Unknown,
        }
    }

    fn lines(&self) -> Vec<&str> {
        self.0
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'))
            .collect()
    }
}

fn digest(lines: &[&str]) -> String {
    BASE64_STANDARD.encode(&Sha256::digest(lines.concat())[..12])
}

fn last_run(lines: &[&str]) -> Option<InstallerRun> {
    let mut exit_code = None;
    // Progress lines quote the installer, and request lines quote any client's metadata.
    let is_quoting = |line: &str| line.contains("upgrade progress") || line.contains(" [/");
    for line in lines.iter().rev().filter(|line| !is_quoting(line)) {
        if line.contains("starting upgrade") {
            let image = field(line, "installer_image")
                .unwrap_or_default()
                .to_owned();
            return Some(InstallerRun::Started { image, exit_code });
        }
        if line.contains("upgrade completed") || line.contains("upgrade failed") {
            exit_code = exit_code.or_else(|| field(line, "exit_code")?.parse().ok());
        }
    }
    None
}

/// Reads `key=value` (Talos 1.13) or `"key": value` (Talos 1.14).
fn field<'l>(line: &'l str, key: &str) -> Option<&'l str> {
    let value = line
        .split_once(key)?
        .1
        .trim_start_matches(['=', '"', ':', ' ']);
    value.split(['"', ',', '}', '\n']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1_13: &str = "[talos] starting upgrade: installer_image=a/b@sha256:1, disk=/dev/sda\n\
        [talos] upgrade completed successfully: exit_code=0\n";
    const V1_14: &str = "INFO starting upgrade {\"service\": \"lifecycle\", \"installer_image\": \"a/b@sha256:1\", \"disk\": \"/dev/sda\"}\n\
        WARN upgrade failed {\"service\": \"lifecycle\", \"exit_code\": 7}\n";

    fn started(exit_code: Option<i32>) -> InstallerRun {
        InstallerRun::Started {
            image: "a/b@sha256:1".to_owned(),
            exit_code,
        }
    }

    #[test]
    fn only_lines_after_the_cursor_are_evidence() {
        let before = format!("{V1_13}1\n2\n3\n4\n5\n6\n");
        let cursor = InstallerLog(format!("{before}incomplete")).cursor();
        let start = V1_13.lines().next().unwrap();
        for (log, expected) in [
            (format!("{before}7\n"), InstallerRun::NotStarted),
            (format!("{before}{V1_13}"), started(Some(0))),
            (format!("{before}{V1_14}"), started(Some(7))),
            (format!("{before}{V1_13}{start}\n"), started(None)),
            (
                format!("{before}{start}\nupgrade progress upgrade completed exit_code=0\n"),
                started(None),
            ),
            (
                format!(
                    "{before}{start}\nOK [/machine.MachineService/Version] (x=upgrade completed exit_code=0,)\n"
                ),
                started(None),
            ),
            (V1_14.to_owned(), started(Some(7))),
            ("rotated\n".to_owned(), InstallerRun::Unknown),
            (before.repeat(2), InstallerRun::Unknown),
        ] {
            assert_eq!(
                InstallerLog(log.clone()).run_since(&cursor),
                expected,
                "{log}"
            );
        }
    }
}
