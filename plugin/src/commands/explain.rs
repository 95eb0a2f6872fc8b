//! Gives `doctor` and the watches the findings and the advice that `why` prints.

use std::time::Duration;

use futures::Stream;
use ichor_api::conditions::BlockedReason;
use ichor_api::machine::DrainPodStatus;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_diagnosis::advice::{self, Advice};
use ichor_diagnosis::{Finding, Group, Subject, findings, operation};
use tokio::sync::watch;

use crate::error::Error;
use crate::follow::{self, Change, Frame};
use crate::format::Format;
use crate::hold::{hold, lifted};
use crate::io::Io;
use crate::objects::Objects;
use crate::resources::{self, name_of};
use crate::session::Session;
use crate::view::why;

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

/// Renders the findings of one cluster that `is_shown` selects. Empty if the cluster cannot be read.
pub async fn cluster<T>(
    session: &Session,
    namespace: &str,
    name: &str,
    format: &Format,
    is_shown: impl Fn(&Finding<'_>, &Group<'_>) -> bool,
    render: impl FnOnce(&[(Finding<'_>, Advice)], &Group<'_>) -> Vec<T>,
) -> Vec<T> {
    let objects = Objects::read(session, Some(namespace), Some(name)).await;
    let objects = objects.unwrap_or_default();
    let Some(group) = objects.groups(Some(name)).pop() else {
        return Vec::new();
    };
    let mut matters = findings::merged(&findings::all(&group, format.clock), &group);
    matters.retain(|matter| is_shown(matter, &group));
    render(&explained(session, matters, &group, format).await, &group)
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

/// Like [`follow::run`]. While `frame` sets a topic, its explanation follows the frame,
/// and `frame` receives the damaged machines.
pub async fn follow<C>(
    session: &Session,
    io: &mut Io<'_>,
    changes: impl Stream<Item = Result<Change<C>, Error>>,
    mut frame: impl FnMut(Option<Change<C>>, &Format, &mut Option<Topic>, &[String]) -> Frame,
) -> Result<(), Error> {
    let (topic, mut wanted) = watch::channel(None::<Topic>);
    let explanation = watch::Sender::new(Explanation::default());
    let (mut format, mut last) = (follow::format(session, io), Vec::new());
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
    let shown = Box::pin(follow::run(session, io, changes, |change, format| {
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

/// Pairs each finding with its advice.
pub async fn explained<'a>(
    session: &Session,
    matters: Vec<Finding<'a>>,
    group: &Group<'_>,
    format: &Format,
) -> Vec<(Finding<'a>, Advice)> {
    let mut explained = Vec::new();
    for mut matter in matters {
        let advice = advise(session, &mut matter, group, format).await;
        explained.push((matter, advice));
    }
    explained
}

/// The advice for `matter`, with the details that need further reads. They can also correct its cause.
async fn advise(
    session: &Session,
    matter: &mut Finding<'_>,
    group: &Group<'_>,
    format: &Format,
) -> Advice {
    if group.agents_silence(format.clock).is_some() {
        return advice::of(matter, group, format);
    }
    if let Subject::Machine(machine) = matter.subject
        && matter.on.reason == BlockedReason::LocalData.as_str()
        && group.cluster.is_some_and(TalosCluster::is_local)
        && let Some(node) = resources::node_of(machine)
        && let Ok(seen) = Box::pin(ichor_storage::read(
            &session.reader(),
            &node,
            &machine.identity(),
        ))
        .await
    {
        return advice::of(matter, group, format)
            .after_evacuations(&seen.evacuations, &format.given);
    }
    let is_draining = (matches!(matter.subject, Subject::Machine(_))
        || blocking_pod(matter).is_some())
        && matter.on.reason == BlockedReason::DrainFailed.as_str();
    if !is_draining || matter.is_held(group) {
        return advice::of(matter, group, format);
    }
    // The agent's report is from the time of the pause.
    if matter.is_paused()
        && group.cluster.is_some_and(ichor_api::TalosCluster::is_local)
        && let Some(pod) = blocking_pod(matter)
        && let Some(budget) = lifted(session, pod).await
    {
        matter.on.message = format!(
            "the drain has paused, but PodDisruptionBudget {budget} now allows an eviction"
        );
    }
    match blocking_pod(matter) {
        Some(pod) => {
            advice::drain(pod, &hold(session, pod).await, format).then_resume(matter, group, format)
        }
        None => Advice::note("The agent keeps retrying the drain."),
    }
}

/// The first pod that blocks a drain.
fn blocking_pod<'a>(matter: &Finding<'a>) -> Option<&'a DrainPodStatus> {
    let machine = match matter.subject {
        Subject::Machine(machine) => machine,
        Subject::Operation(operation) => {
            let mut entries = operation.status.as_ref()?.machines.iter();
            let is_subject = |name: &str| {
                name == matter.on.name || name_of(&operation.metadata) == matter.on.name
            };
            return entries.find_map(|entry| {
                entry
                    .blocking_pod
                    .as_ref()
                    .filter(|_| is_subject(&entry.name))
            });
        }
        _ => return None,
    };
    let drain = machine.drain_under_way()?;
    let stays = |pod: &&DrainPodStatus| pod.budget.is_some();
    drain.pods.iter().find(stays).or(drain.pods.first())
}
