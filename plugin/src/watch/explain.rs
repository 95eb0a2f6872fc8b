//! Explains stopped work with the findings and the advice that `why` prints.

use std::convert::Infallible;
use std::time::Duration;

use ichor_api::TalosOperation;
use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::{Finding, Group, Subject, operation};
use tokio::sync::watch::Sender;

use crate::client::session::Session;
use crate::plan::advice::cluster;
use crate::ui::format::{Format, add_paragraph};
use crate::view::why;

/// How often a watch reads the cluster again while its work has stopped.
const REFRESH: Duration = Duration::from_secs(15);

/// The work that has stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    pub cluster: String,
    pub operation: Option<String>,
    /// A new reason is explained at once.
    pub reason: ichor_api::reason::Reason,
}

/// Why work has stopped.
#[derive(Debug, Default)]
pub(super) struct Explanation {
    lines: Vec<String>,
    /// The line with the cause of each finding, and that cause without its subject.
    causes: Vec<(String, String)>,
}

impl Topic {
    /// `None` while the operation needs no explanation.
    pub fn of(own: &TalosOperation) -> Option<Self> {
        Some(Self {
            reason: operation::stopped_for(own)?,
            cluster: own.spec.cluster_ref.name.clone(),
            operation: own.metadata.name.clone(),
        })
    }

    /// Everything in the cluster that needs action.
    pub fn cluster(name: &str) -> Self {
        Self {
            cluster: name.to_owned(),
            ..Self::default()
        }
    }

    pub(super) async fn explain(&self, session: &Session, format: &Format) -> Explanation {
        let is_shown = |matter: &Finding<'_>, group: &Group<'_>| {
            let is_own = matches!(matter.subject, Subject::Operation(o) if o.metadata.name == self.operation && operation::awaits_user(o));
            is_own || matter.is_urgent(group)
        };
        let mut causes = Vec::new();
        let render = |explained: &[(Finding<'_>, Advice)], _: &Group<'_>| {
            causes.extend(explained.iter().map(|(f, _)| (f.cause(), f.bare_cause())));
            why::paragraphs(explained, format)
        };
        let (namespace, mut lines) = (&session.namespace, Vec::new());
        let paragraphs = cluster(session, namespace, &self.cluster, format, is_shown, render);
        for paragraph in Box::pin(paragraphs).await {
            add_paragraph(&mut lines, paragraph);
        }
        Explanation { lines, causes }
    }
}

pub(super) fn without_causes_in(shown: &[String], explanation: &Explanation) -> Vec<String> {
    let mut lines = explanation.lines.clone();
    for (line, cause) in &explanation.causes {
        if !cause.is_empty() && shown.iter().any(|other| other.ends_with(cause)) {
            lines.retain(|other| other != line);
        }
    }
    lines
}

/// Keeps `explanation` current while there is a `topic`.
pub(super) async fn refresh(
    session: &Session,
    mut format: Format,
    topic: &Sender<Option<Topic>>,
    explanation: &Sender<Explanation>,
) -> Infallible {
    let mut wanted = topic.subscribe();
    loop {
        let current = wanted.borrow_and_update().clone();
        let explain = async {
            if let Some(current) = current {
                format.clock.now = session.clock().now;
                explanation.send_replace(current.explain(session, &format).await);
            }
            tokio::time::sleep(REFRESH).await;
        };
        tokio::select! {
            biased;
            _ = wanted.changed() => {}
            () = explain => {}
        }
    }
}
