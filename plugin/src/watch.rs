//! Waits for the cluster: [`Watch`] implements `--watch`, and [`wait`] polls.

pub mod explain;
pub mod join;
pub mod machine;
pub mod operation;
mod screen;
pub mod store;
pub mod stream;
pub mod upgrade;
pub mod wait;
pub mod work;

use std::fmt::Debug;
use std::time::Duration;

use anstyle::AnsiColor;
use futures::stream::{LocalBoxStream, SelectAll};
use futures::{FutureExt as _, StreamExt as _};
use ichor_diagnosis::age::seconds_between;
use serde::Serialize;
use tokio::sync::watch::Sender;

use self::explain::{Explanation, Topic, without_causes_in};
use self::screen::{Screen, redraws};
use self::store::{Select, Store, Stored};
use self::stream::Change;
use crate::client::objects::Objects;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::{Format, Output};
use crate::ui::interrupt::{self, Listening};
use crate::ui::io::Io;
use crate::ui::output;

/// What to show after a change. The default shows nothing new.
#[derive(Debug, Default)]
pub struct Frame {
    lines: Option<Vec<String>>,
    document: Option<(Output, Result<String, Error>)>,
    topic: Option<Topic>,
    code: Option<u8>,
}

impl Frame {
    pub fn lines(lines: impl Into<Vec<String>>) -> Self {
        Self {
            lines: Some(lines.into()),
            ..Self::default()
        }
    }

    /// Shows `report` as a document if that is the `format`, or else `lines`. A document is printed
    /// if it differs from the previous one.
    pub fn of(format: &Format, report: &impl Serialize, lines: impl Into<Vec<String>>) -> Self {
        let Some(form) = format.document else {
            return Self::lines(lines);
        };
        Self {
            document: Some((form, output::serialize(form, report))),
            ..Self::default()
        }
    }

    /// Shows the explanation of stopped work below the frame.
    pub fn explaining(self, topic: Option<Topic>) -> Self {
        Self { topic, ..self }
    }

    /// With an exit code, the watch ends after this frame.
    pub fn ending(self, code: impl Into<Option<u8>>) -> Self {
        Self {
            code: code.into(),
            ..self
        }
    }
}

enum Event<'a> {
    Update(Box<dyn FnOnce(&mut Store) + 'a>),
    /// The first list of a required kind has arrived.
    Listed,
    Interrupted(String),
}

/// The objects that a command follows.
pub struct Watch<'a> {
    session: &'a Session,
    namespace: Option<&'a str>,
    store: Store,
    events: SelectAll<LocalBoxStream<'a, Result<Event<'a>, Error>>>,
    /// How many lists the first frame waits for.
    unlisted: usize,
}

impl<'a> Watch<'a> {
    /// Starts from `objects`, in the session's namespace.
    pub fn new(session: &'a Session, objects: Objects) -> Self {
        Self {
            session,
            namespace: Some(&session.namespace),
            store: Store {
                objects,
                ..Store::default()
            },
            events: SelectAll::new(),
            unlisted: 0,
        }
    }

    /// Changes the namespace of the kinds that are added next. `None` selects all namespaces.
    pub fn within(self, namespace: Option<&'a str>) -> Self {
        Self { namespace, ..self }
    }

    /// Adds a kind without which the watch fails.
    pub fn required<K: Stored>(mut self, select: Select<'a>) -> Self {
        let mut listed = Some(Ok(Event::Listed));
        let events = self.events_of::<K>(select).flat_map(move |event| {
            let listed = listed.take_if(|_| matches!(event, Ok(Event::Update(_))));
            futures::stream::iter([event].into_iter().chain(listed))
        });
        self.events.push(events.boxed_local());
        self.unlisted += 1;
        self
    }

    /// Adds a kind that the caller may lack permission to watch.
    pub fn optional<K: Stored>(mut self, select: Select<'a>) -> Self {
        let events = self.events_of::<K>(select);
        let updates = events.filter(|e| std::future::ready(matches!(e, Ok(Event::Update(_)))));
        self.events.push(updates.boxed_local());
        self
    }

    /// Adds facts that cannot be watched: `read` runs at each `interval`, and `keep` stores the result.
    pub fn polling<T: 'a>(
        mut self,
        interval: Duration,
        read: impl AsyncFn() -> T + 'a,
        keep: fn(&mut Objects, T),
    ) -> Self {
        let events = futures::stream::unfold(read, move |read| async move {
            tokio::time::sleep(interval).await;
            let value = read().await;
            let update = Event::Update(Box::new(move |store| keep(&mut store.objects, value)));
            Some((Ok(update), read))
        });
        self.events.push(events.boxed_local());
        self
    }

    fn events_of<K: Stored>(
        &self,
        select: Select<'a>,
    ) -> LocalBoxStream<'a, Result<Event<'a>, Error>> {
        let (field, value) = match select {
            Select::All => ("", None),
            Select::Name(name) => ("metadata.name", Some(name)),
            Select::Cluster(name) => ("spec.clusterRef.name", Some(name)),
        };
        let changes = stream::changes::<K>(self.session.client(), self.namespace, field, value);
        changes
            .map(move |change| {
                Ok(match change? {
                    Change::Interrupted(cause) => Event::Interrupted(cause),
                    change => Event::Update(Box::new(move |store| store.apply(select, change))),
                })
            })
            .boxed_local()
    }

    /// Shows a frame after each change and every second. Returns the exit code of the last frame,
    /// or success once stdout is closed.
    pub async fn follow(
        mut self,
        io: &mut Io<'_>,
        mut render: impl FnMut(&Store, &Format) -> Frame,
    ) -> Result<u8, Error> {
        let (session, format) = (self.session, format(self.session, io));
        let (topic, explanation) = (Sender::new(None), Sender::default());
        let listening = Listening::begin();
        let last = tokio::select! {
            biased;
            () = interrupt::pressed() => return Err(Error::interrupted()),
            last = Box::pin(self.show(io, &mut render, &topic, &explanation)) => last?,
            never = Box::pin(explain::refresh(session, format, &topic, &explanation)) => match never {},
        };
        drop(listening);
        if let Some(topic) = last.topic {
            let explanation = topic.explain(session, &session.format(io)).await;
            let shown = last.lines.unwrap_or_default();
            io.out_lines(without_causes_in(&shown, &explanation));
        }
        Ok(last.code.unwrap_or(exit::DONE))
    }

    async fn show(
        &mut self,
        io: &mut Io<'_>,
        render: &mut dyn FnMut(&Store, &Format) -> Frame,
        topic: &Sender<Option<Topic>>,
        explanation: &Sender<Explanation>,
    ) -> Result<Frame, Error> {
        let (mut screen, mut document) = (Screen::default(), String::new());
        let mut tick = tokio::time::interval(Duration::from_secs(1));
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        let mut arrived = None;
        while !io.closed() {
            let event = tokio::select! {
                biased;
                Some(event) = async { arrived.take() } => Some(event),
                Some(event) = self.events.next() => Some(event),
                _ = tick.tick() => None,
            };
            match event.transpose()? {
                Some(Event::Update(update)) => update(&mut self.store),
                Some(Event::Listed) => self.unlisted = self.unlisted.saturating_sub(1),
                Some(Event::Interrupted(cause)) => self
                    .session
                    .warn(format!("watch interrupted, reconnecting: {cause}")),
                None => {}
            }
            if io.print_notes() {
                screen.drawn.clear();
            }
            if self.unlisted > 0 {
                continue;
            }
            let format = format(self.session, io);
            let mut frame = render(&self.store, &format);
            if *topic.borrow() != frame.topic {
                explanation.send_replace(Explanation::default());
                topic.send_replace(frame.topic.clone());
            }
            // Changes that have already arrived go into the same frame.
            arrived = self.events.next().now_or_never().flatten();
            if arrived.is_some() && frame.code.is_none() {
                continue;
            }
            if let Some((form, text)) = frame.document.take()
                && std::mem::replace(&mut document, text?) != document
            {
                output::print_serialized(io, form, &document);
            }
            if let Some(lines) = &mut frame.lines {
                if frame.code.is_none() {
                    lines.extend(without_causes_in(lines, &explanation.borrow()));
                    lines.splice(..0, silence(self.session, &format));
                }
                screen.show(io, lines, frame.code.is_some());
            }
            if frame.code.is_some() {
                return Ok(frame);
            }
        }
        Ok(Frame::default())
    }
}

/// Marks a frame on a terminal as stale while the API server is unreachable.
fn silence(session: &Session, format: &Format) -> Option<String> {
    let since = session.silent_since().filter(|_| !format.is_log())?;
    let lasting = format.clock.lasting(Some(&since));
    let head = format!("NO CONTACT WITH THE API SERVER{lasting}");
    let rest = ". The status below may be out of date.";
    (seconds_between(&since, format.clock.now) > SILENCE)
        .then(|| format.headline(AnsiColor::Red, &head, rest))
}

/// Seconds without a response before a warning is shown. A watch pauses briefly when it reconnects.
const SILENCE: i64 = 3;

/// The format of a watch. A log has absolute times, so that its lines change only with the state.
fn format(session: &Session, io: &Io<'_>) -> Format {
    let mut format = session.format(io);
    if !redraws(io) {
        format.clock = format.clock.for_lines();
    }
    format
}
