//! Implements `--watch`. A terminal is redrawn in place, a pipe gets the lines that changed, and
//! `-o json` or `-o yaml` gets a new document for each change.

pub mod explain;
pub mod machine;
pub mod operation;
pub mod store;
pub mod upgrade;

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};
use std::time::Duration;

use anstyle::AnsiColor;
use futures::{FutureExt as _, Stream, StreamExt as _};
use ichor_diagnosis::age::seconds_between;
use ichor_k8s::Namespaced;
use ichor_k8s::decode::Buffered;
use ichor_text::printable;
use ichor_text::wrap::columns;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::Api;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::utils::Backoff;
use kube::runtime::watcher::{self, watcher};
use serde::Serialize;
use tokio::time::Instant;

use crate::client::session::Session;
use crate::ui::error::{Error, Request, chain};
use crate::ui::format::{Format, Output};
use crate::ui::interrupt::{self, Listening};
use crate::ui::io::{Io, Size};
use crate::ui::output::{self, Unserializable};

/// Seconds without a response before a warning is shown. A watch pauses briefly when it reconnects.
const SILENCE: i64 = 3;

/// A restarted API server answers 403 or 404 until it has loaded roles and CRDs. Those answers
/// are retried for this long after an outage.
const RESTART: Duration = Duration::from_mins(2);

/// The longest delay before a watch is retried. A person is waiting for the result.
const RECONNECT: Duration = Duration::from_secs(2);

/// Delays that double up to [`RECONNECT`].
#[derive(Default)]
struct Reconnect(Duration);

impl Iterator for Reconnect {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.0 = (self.0 * 2).clamp(RECONNECT / 4, RECONNECT);
        Some(self.0)
    }
}

impl Backoff for Reconnect {
    fn reset(&mut self) {
        self.0 = Duration::ZERO;
    }
}

/// An event from a watch.
#[derive(Debug)]
pub enum Change<K> {
    /// The complete current list of objects.
    All(Vec<K>),
    /// An object was created or updated.
    Applied(K),
    /// An object was deleted.
    Gone(K),
    /// The watch was interrupted for this reason, and is reconnecting.
    Finding(String),
}

impl<K> Change<K> {
    /// Returns the reason if this event is an interruption.
    pub fn trouble(&self) -> Option<&str> {
        match self {
            Self::Finding(why) => Some(why),
            _ => None,
        }
    }
}

/// Lists and then watches. If the watch cannot resume, lists again so that no change is missed.
/// Ends only if the request is forbidden or the resource does not exist.
pub fn changes<K: Namespaced>(
    client: kube::Client,
    namespace: Option<&str>,
    field: &str,
    value: Option<&str>,
) -> impl Stream<Item = Result<Change<K>, Error>> + use<K> {
    let api: Api<Buffered<K>> = match namespace {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    };
    let config = watcher::Config {
        field_selector: value.map(|value| format!("{field}={value}")),
        ..watcher::Config::default()
    };
    let [list, watch] = ["list", "watch"].map(|verb| Request::of_path(verb, api.resource_url()));
    let mut listed: Vec<K> = Vec::new();
    let mut outage: Option<Instant> = None;
    watcher(api, config)
        .backoff(Reconnect::default())
        .filter_map(move |event| {
            let change = match event {
                Ok(watcher::Event::Init) => {
                    listed.clear();
                    None
                }
                Ok(watcher::Event::InitApply(object)) => {
                    listed.push(object.0);
                    None
                }
                Ok(watcher::Event::InitDone) => Some(Ok(Change::All(std::mem::take(&mut listed)))),
                Ok(watcher::Event::Apply(object)) => Some(Ok(Change::Applied(object.0))),
                Ok(watcher::Event::Delete(object)) => Some(Ok(Change::Gone(object.0))),
                // A restarted API server cannot resume a watch. The watcher lists again.
                Err(watcher::Error::WatchError(status)) if status.code == 410 => None,
                Err(error) => Some(match trouble(error, &list, &watch) {
                    Ok(transient) => {
                        outage = Some(Instant::now());
                        Ok(transient)
                    }
                    Err(error) if outage.is_some_and(|at| at.elapsed() < RESTART) => {
                        Ok(Change::Finding(error.to_string()))
                    }
                    Err(error) => Err(error),
                }),
            };
            futures::future::ready(change)
        })
}

/// Forbidden and not-found errors end the watch. All other errors are retried.
fn trouble<K>(error: watcher::Error, list: &Request, watch: &Request) -> Result<Change<K>, Error> {
    let told = chain(&error);
    let (request, source) = match error {
        watcher::Error::InitialListFailed(source) => (list, source),
        watcher::Error::WatchStartFailed(source) | watcher::Error::WatchFailed(source) => {
            (watch, source)
        }
        _ => return Ok(Change::Finding(told)),
    };
    let error = Error::api(request.clone(), source);
    if error.is_forbidden() || error.is_not_found() {
        Err(error)
    } else {
        Ok(Change::Finding(told))
    }
}

/// What to show after a change.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// The initial lists are not complete yet.
    NotYet,
    /// Lines to show.
    Show(Vec<String>),
    /// The final lines, after which the watch ends.
    End(Vec<String>),
    /// A report for `-o json` or `-o yaml`.
    Document {
        /// The output format.
        form: Output,
        /// The serialized report.
        text: Result<String, Unserializable>,
        /// Whether the watch ends after it.
        last: bool,
    },
}

impl Frame {
    /// A report that is printed if it differs from the previous one.
    pub fn document(form: Output, report: &impl Serialize) -> Self {
        Self::Document {
            form,
            text: output::serialize(form, report),
            last: false,
        }
    }

    /// Ends the watch after this frame.
    #[must_use]
    pub fn last(self) -> Self {
        match self {
            Self::NotYet => Self::End(Vec::new()),
            Self::Show(lines) | Self::End(lines) => Self::End(lines),
            Self::Document { form, text, .. } => Self::Document {
                form,
                text,
                last: true,
            },
        }
    }
}

/// Whether frames replace each other on a terminal.
fn redraws(io: &Io<'_>) -> bool {
    io.out_is_terminal && !io.lines_to_stderr
}

/// The format of a watch. A log has absolute times, so that its lines change only with the state.
pub fn format(session: &Session, io: &Io<'_>) -> Format {
    let mut format = session.format(io);
    if !redraws(io) {
        format.clock = format.clock.for_lines();
    }
    format
}

/// The state of the displayed output.
#[derive(Debug, Default)]
struct Screen {
    /// The frame that the cursor is below. Empty after other output.
    drawn: Vec<String>,
    document: String,
    shown: BTreeSet<String>,
    troubles: BTreeSet<String>,
}

impl Screen {
    /// The last frame is not redrawn, so it may be taller than the terminal.
    fn show(&mut self, io: &mut Io<'_>, lines: &[String], is_last: bool) {
        if !redraws(io) {
            return self.append(io, lines);
        }
        let size = (io.size)();
        let mut lines: Vec<String> = lines
            .iter()
            .flat_map(|line| {
                let wrapped = io.prepare(line, true);
                wrapped.split('\n').map(str::to_owned).collect::<Vec<_>>()
            })
            .collect();
        if let Some(size) = size.filter(|_| !is_last) {
            fit(&mut lines, size);
        }
        // Redrawing would clear the user's selection.
        if lines == self.drawn {
            return;
        }
        let mut text = String::new();
        if !self.drawn.is_empty() {
            // Move the cursor to the start of the previous frame, and clear from there.
            let _ = write!(text, "\x1b[{}F\x1b[J", rows(&self.drawn, size));
        }
        for line in &lines {
            text.push_str(line);
            text.push('\n');
        }
        self.drawn = lines;
        io.out(&text);
    }

    /// Prints the lines that the previous frame lacks. A wider column is not a change.
    fn append(&mut self, io: &mut Io<'_>, lines: &[String]) {
        let words = |line: &String| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_new = |line: &&String| !line.is_empty() && !self.shown.contains(&words(line));
        io.out_lines(lines.iter().filter(is_new));
        self.shown = lines.iter().map(words).collect();
    }
}

/// The rows that `lines` take. The terminal itself wraps a command that is too long.
fn rows(lines: &[String], size: Option<Size>) -> usize {
    let width = size.map_or(usize::MAX, |size| size.width.max(1));
    let each = lines
        .iter()
        .map(|line| columns(line).div_ceil(width).max(1));
    each.sum()
}

/// Truncates `lines` to the terminal's height, because the cursor cannot move above the screen.
fn fit(lines: &mut Vec<String>, size: Size) {
    let height = size.height.saturating_sub(1).max(1);
    if rows(lines, Some(size)) <= height {
        return;
    }
    let kept = (1..height.min(lines.len()))
        .take_while(|kept| rows(&lines[..*kept], Some(size)) < height)
        .count();
    let hidden = lines.len() - kept;
    lines.truncate(kept);
    lines.push(format!("... {hidden} more lines"));
}

/// Follows `changes` until a final frame, a closed stdout, or Ctrl-C.
///
/// `frame` is called with each change, or with `None` when only time has passed. Its output is
/// marked as stale while the API server is unreachable.
pub async fn run<C>(
    session: &Session,
    io: &mut Io<'_>,
    changes: impl Stream<Item = Result<Change<C>, Error>>,
    mut frame: impl FnMut(Option<Change<C>>, &Format) -> Frame,
) -> Result<(), Error> {
    let mut changes = std::pin::pin!(changes);
    let mut screen = Screen::default();
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let _listening = Listening::begin();
    let mut interrupt = std::pin::pin!(interrupt::pressed());
    loop {
        let format = format(session, io);
        let mut next = tokio::select! {
            biased;
            () = &mut interrupt => return Err(Error::Interrupted),
            change = changes.next() => match change {
                None => return Ok(()),
                Some(change) => take(io, &mut screen, change?, &mut frame, &format),
            },
            _ = tick.tick() => frame(None, &format),
        };
        // Fold changes that have already arrived into the same frame.
        while !matches!(next, Frame::End(_) | Frame::Document { last: true, .. }) {
            match changes.next().now_or_never() {
                Some(Some(change)) => next = take(io, &mut screen, change?, &mut frame, &format),
                _ => break,
            }
        }
        if session.tell(io) {
            screen.drawn.clear();
        }
        match next {
            Frame::NotYet => {}
            Frame::Show(mut lines) => {
                let silent = session.silent_since().filter(|_| redraws(io));
                let long = |at: &Time| seconds_between(at, format.clock.now) > SILENCE;
                if let Some(since) = silent.filter(long) {
                    let since = format.clock.lasting(Some(&since));
                    let told = format!("NO CONTACT WITH THE API SERVER{since}");
                    let told = format.paint(AnsiColor::Red, &told);
                    lines.insert(0, format!("{told}. The status below may be out of date."));
                }
                screen.show(io, &lines, false);
            }
            Frame::Document { form, text, last } => {
                let text = text?;
                if text != screen.document {
                    output::print_serialized(io, form, &text);
                    screen.document = text;
                }
                if last {
                    return Ok(());
                }
            }
            Frame::End(lines) => {
                screen.show(io, &lines, true);
                return Ok(());
            }
        }
        if io.closed() {
            return Ok(());
        }
    }
}

fn take<C>(
    io: &mut Io<'_>,
    screen: &mut Screen,
    change: Change<C>,
    frame: &mut impl FnMut(Option<Change<C>>, &Format) -> Frame,
    format: &Format,
) -> Frame {
    if let Change::Finding(why) = &change {
        // Warn once, not on every retry, and keep showing the last known state.
        if screen.troubles.insert(why.clone()) {
            io.note(&format!(
                "Warning: watch interrupted, reconnecting: {}",
                printable(why)
            ));
            screen.drawn.clear();
        }
        return frame(None, format);
    }
    frame(Some(change), format)
}

/// Watches the object `name` in the session's namespace.
pub fn named<K: Namespaced>(
    session: &Session,
    name: &str,
) -> impl Stream<Item = Result<Change<K>, Error>> + use<K> {
    let namespace = Some(session.namespace.as_str());
    changes(session.client(), namespace, "metadata.name", Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[tokio::test]
    async fn an_expired_watch_is_listed_again_promptly_and_without_a_warning() {
        assert_eq!(Reconnect::default().take(100).max(), Some(RECONNECT));

        let service = tower::service_fn(async |request: http::Request<kube::client::Body>| {
            let body = if request.uri().to_string().contains("watch=true") {
                r#"{"type": "ERROR", "object": {"status": "Failure", "reason": "Expired", "message": "too old", "code": 410}}"#
            } else {
                r#"{"metadata": {"resourceVersion": "1"}, "items": []}"#
            };
            let body = kube::client::Body::from(format!("{body}\n").into_bytes());
            Ok::<_, std::convert::Infallible>(http::Response::new(body))
        });
        let api: Api<ichor_api::TalosOperation> = Api::all(kube::Client::new(service, "default"));
        let watch = changes::<ichor_api::TalosOperation>(api.into_client(), None, "", None);
        let seen: Vec<_> = watch.take(2).map(Result::unwrap).collect().await;
        assert!(
            matches!(seen[..], [Change::All(_), Change::All(_)]),
            "{seen:?}"
        );
    }

    #[test]
    fn on_a_pipe_only_lines_that_changed_are_printed() {
        let mut out = Vec::new();
        let mut io = Io::new(&mut out, std::io::sink(), std::io::empty());
        let mut screen = Screen::default();
        screen.show(&mut io, &lines("head\n\na 1\nb 1"), false);
        screen.show(&mut io, &lines("head\n\na 1\nb 2"), false);
        screen.show(&mut io, &lines("head\n\na   1\nb   2"), false);
        screen.show(&mut io, &lines("head\n\na 1\nb 1"), false);
        drop(io);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "head\na 1\nb 1\nb 2\nb 1\n"
        );
    }

    #[test]
    fn terminal_frames_replace_the_previous_frame() {
        let mut out = Vec::new();
        let mut io = Io::new(&mut out, std::io::sink(), std::io::empty());
        io.out_is_terminal = true;
        io.size = || {
            Some(Size {
                height: 24,
                width: 4,
            })
        };
        let mut screen = Screen::default();
        screen.show(&mut io, &lines("ab cd\n\nkubectl x"), false);
        screen.show(&mut io, &lines("y"), false);
        screen.show(&mut io, &lines("y"), true);
        drop(io);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "ab\ncd\n\nkubectl x\n\x1b[6F\x1b[Jy\n"
        );
    }

    #[test]
    fn a_frame_never_scrolls_the_terminal() {
        let size = Size {
            height: 4,
            width: 20,
        };
        let long = format!("1\n{}\n3", "x".repeat(50));
        for (text, expected) in [
            ("1\n2\n3\n4\n5", "1\n2\n... 3 more lines"),
            ("1\n2\n3", "1\n2\n3"),
            (long.as_str(), "1\n... 2 more lines"),
        ] {
            let mut frame = lines(text);
            fit(&mut frame, size);
            assert_eq!(frame, lines(expected));
        }
    }
}
