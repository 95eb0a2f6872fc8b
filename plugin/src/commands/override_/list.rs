//! The `override list` command: shows whether the machines and Git have each override, and whether
//! its sync is paused.

use ichor_api::overrides::OverrideState;

use crate::actions::overrides::{self, Row};
use crate::client::resources;
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::table::Table;

pub async fn run(session: &Session, all: bool, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = (!all).then_some(session.namespace.as_str());
    let clusters = resources::clusters(session, namespace, None).await?;
    let mut listed = Vec::new();
    for cluster in &clusters {
        let mut rows = Box::pin(overrides::read(session, cluster)).await;
        let found = Box::pin(overrides::add_pull_requests(
            session,
            session.interactive,
            cluster,
            &mut rows,
        ))
        .await;
        if let Err(why) = found {
            io.note(&format!(
                "Cannot look up pull requests: {why}\n{}",
                why.next()
            ));
        }
        listed.extend(rows);
    }
    listed.sort_by_key(|row| std::cmp::Reverse(row.time.0));
    if io.document(&listed)? {
        return Ok(exit::DONE);
    }
    if listed.is_empty() {
        let none = "No overrides found.";
        io.note(&resources::or_elsewhere(session, &clusters, none, "override list").await);
        return Ok(exit::DONE);
    }
    let clock = session.clock();
    let mut table = Table::new([
        "NAMESPACE",
        "OBJECT",
        "STATE",
        "MACHINES",
        "GIT",
        "SYNC",
        "CHANGED",
        "USER",
        "AGE",
        "PULL REQUEST",
    ]);
    let mut steps = Vec::new();
    for row in &listed {
        table.row([
            row.namespace.clone(),
            format!("{}/{}", row.kind, row.name),
            row.state.as_str().to_owned(),
            row.machines.clone().unwrap_or_default(),
            row.git.to_owned(),
            row.sync.to_string(),
            match row.changed.as_slice() {
                [] => row.verb.clone(),
                changed => changed.join(", "),
            },
            row.user.clone(),
            clock.age(Some(&row.time)),
            row.pull_request.clone().unwrap_or_default(),
        ]);
        steps.extend(next_step(session, row, &listed).filter(|step| !steps.contains(step)));
    }
    io.out_lines(table.folded(session.format(io).width));
    for step in steps {
        io.note(&step);
    }
    Ok(exit::DONE)
}

fn next_step(session: &Session, row: &Row, all: &[Row]) -> Option<String> {
    if let Some(url) = row.pull_request.as_ref().filter(|_| row.git == "open")
        && all
            .iter()
            .filter(|other| other.pull_request == row.pull_request)
            .all(|other| other.state == OverrideState::Superseded)
    {
        return Some(format!(
            "Close {url}, because a later change replaced its override."
        ));
    }
    let is_lost = row.state == OverrideState::Reverted && row.is_current && row.git != "merged";
    let (text, commands) = if is_lost {
        let pause = row.pause_commands(session);
        let how = if pause.is_empty() {
            "repeat the override while the sync is paused."
        } else {
            "pause the sync and repeat the override:"
        };
        (
            format!(
                "A sync reverted {}/{}. Merge the change, or {how}",
                row.kind, row.name
            ),
            pause,
        )
    } else if row.paused().next().is_none() {
        return None;
    } else {
        let text = if row.paused().any(|switch| !switch.fetches) {
            "Once Flux has fetched a source that has the change, resume the sync:"
        } else if row.awaits_merge(all) {
            "After the merge, resume the sync:"
        } else {
            "The sync is still paused. To resume it:"
        };
        (text.to_owned(), row.resume_commands(session))
    };
    Some(
        commands
            .iter()
            .fold(text, |text, command| format!("{text}\n  {command}")),
    )
}
