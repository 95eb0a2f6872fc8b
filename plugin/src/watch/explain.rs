//! Explains stopped work with the findings and the advice that `why` prints.

use std::time::Duration;

use futures::Stream;
use ichor_api::TalosOperation;
use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::{Finding, Group, Subject, operation};

use crate::client::session::Session;
use crate::plan::advice::cluster;
use crate::ui::error::Error;
use crate::ui::format::Format;
use crate::ui::io::Io;
use crate::view::why;
use crate::watch::{self, Change, Frame};

/// How often a watch reads the cluster again while its work has stopped.
const REFRESH: Duration = Duration::from_secs(15);

/// The work that has stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    pub cluster: String,
    pub operation: Option<String>,
    /// A new reason is explained at once.
    pub reason: String,
}

/// Why work has stopped.
#[derive(Debug, Default)]
struct Explanation {
    lines: Vec<String>,
    /// The line with the cause of each finding, and that cause without its subject.
    causes: Vec<(String, String)>,
    /// The machines with a loss that needs action.
    damaged: Vec<String>,
}

impl Topic {
    /// `None` while the operation needs no explanation.
    pub fn of(own: &TalosOperation) -> Option<Self> {
        Some(Self {
            reason: operation::stopped_for(own)?.to_owned(),
            cluster: own.spec.cluster_ref.name.clone(),
            operation: own.metadata.name.clone(),
        })
    }

    async fn explain(&self, session: &Session, format: &Format) -> Explanation {
        let is_shown = |matter: &Finding<'_>, group: &Group<'_>| {
            let is_own = matches!(matter.subject, Subject::Operation(o) if o.metadata.name == self.operation && operation::awaits_user(o));
            is_own || matter.is_urgent(group)
        };
        let (mut causes, mut damaged) = (Vec::new(), Vec::new());
        let render = |explained: &[(Finding<'_>, Advice)], _: &Group<'_>| {
            let losses = explained
                .iter()
                .filter(|(own, _)| matches!(own.subject, Subject::Damaged(_)));
            damaged.extend(losses.map(|(own, _)| own.on.name.clone()));
            causes.extend(explained.iter().map(|(f, _)| (f.cause(), f.bare_cause())));
            why::paragraphs(explained, format)
        };
        let paragraphs = Box::pin(cluster(
            session,
            &session.namespace,
            &self.cluster,
            format,
            is_shown,
            render,
        ))
        .await;
        let lines = paragraphs
            .into_iter()
            .flat_map(|lines| std::iter::once(String::new()).chain(lines))
            .collect();
        Explanation {
            lines,
            causes,
            damaged,
        }
    }
}

/// Prints the lines of `render`, which receives the damaged machines, and then explains `topic`.
pub async fn print(
    session: &Session,
    render: impl FnOnce(&[String], &Format) -> Vec<String>,
    topic: Option<Topic>,
    io: &mut Io<'_>,
) {
    let format = session.format(io);
    let explanation = match topic {
        Some(topic) => topic.explain(session, &format).await,
        None => Explanation::default(),
    };
    let lines = render(&explanation.damaged, &format);
    io.out_lines(&lines);
    io.out_lines(without_causes_in(&lines, &explanation));
}

fn without_causes_in(shown: &[String], explanation: &Explanation) -> Vec<String> {
    let mut lines = explanation.lines.clone();
    for (line, cause) in &explanation.causes {
        if !cause.is_empty() && shown.iter().any(|other| other.ends_with(cause)) {
            lines.retain(|other| other != line);
        }
    }
    lines
}

/// Like [`watch::run`]. While `frame` sets a topic, its explanation follows the frame,
/// and `frame` receives the damaged machines.
pub async fn follow<C>(
    session: &Session,
    io: &mut Io<'_>,
    changes: impl Stream<Item = Result<Change<C>, Error>>,
    mut frame: impl FnMut(Option<Change<C>>, &Format, &mut Option<Topic>, &[String]) -> Frame,
) -> Result<(), Error> {
    let (topic, mut wanted) = tokio::sync::watch::channel(None::<Topic>);
    let explanation = tokio::sync::watch::Sender::new(Explanation::default());
    let (mut format, mut last) = (watch::format(session, io), Vec::new());
    let refresh = async {
        loop {
            let current = wanted.borrow_and_update().clone();
            let explain = async {
                if let Some(current) = current {
                    format.clock.now = session.clock().now;
                    explanation.send_replace(current.explain(session, &format).await);
                }
                tokio::time::sleep(REFRESH).await;
            };
            tokio::select! { biased; _ = wanted.changed() => {} () = explain => {} }
        }
    };
    let shown = Box::pin(watch::run(session, io, changes, |change, format| {
        let mut new = None;
        let mut frame = frame(change, format, &mut new, &explanation.borrow().damaged);
        if *topic.borrow() != new {
            explanation.send_replace(Explanation::default());
            topic.send_replace(new);
        }
        match &mut frame {
            Frame::Show(lines) => {
                let more = without_causes_in(lines, &explanation.borrow());
                lines.extend(more);
            }
            Frame::End(lines) => last.clone_from(lines),
            _ => {}
        }
        frame
    }));
    tokio::select! { biased; ended = shown => ended?, () = refresh => {} }
    if let Some(topic) = topic.send_replace(None) {
        let explanation = topic.explain(session, &session.format(io)).await;
        io.out_lines(without_causes_in(&last, &explanation));
    }
    Ok(())
}
