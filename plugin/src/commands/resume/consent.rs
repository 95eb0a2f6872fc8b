//! States the risk before work continues past a damaged machine: `resume --skip` and `--accept-loss`.

use ichor_api::TalosMachine;
use ichor_diagnosis::advice::next_at_risk;
use ichor_diagnosis::findings;
use ichor_diagnosis::holds::{HoldKind, Holder, release};

use crate::actions::audit;
use crate::client::consent::Consent;
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// Returns the name of the machine's cluster.
pub async fn accept_loss(session: &Session, name: &str, io: &mut Io<'_>) -> Result<String, Error> {
    let machine = find(session, name).await?;
    let name = name_of(&machine.metadata);
    resources::check_agent(session, &machine.spec.cluster_ref.name).await?;
    let Some(hold) = Holder::Machine(&machine).hold(HoldKind::Loss) else {
        return Err(Error::failed(format!("{name} has no loss to accept"))
            .hint("To see its state:", ichor("why", name)));
    };
    confirm(session, &machine, &[name], io).await?;
    resources::patch(session, &machine, release([&hold])).await?;
    let line = format!("The loss of {name} is accepted, and no longer blocks other machines.");
    audit::done(session, "accept-loss", &machine, &line, io).await?;
    Ok(machine.spec.cluster_ref.name.clone())
}

/// Warns that work continues past `damaged`, and asks on a terminal.
pub async fn confirm(
    session: &Session,
    damaged: &TalosMachine,
    passed: &[&str],
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let name = name_of(&damaged.metadata);
    let around = Objects::around(session, damaged).await;
    let group = around.group(damaged);
    let cause = findings::damage(damaged).map_or_else(
        || format!("{name} has not recovered since its restart"),
        |loss| loss.cause(),
    );
    let next = match next_at_risk(&group, passed).and_then(|next| group.machine(next)) {
        Some(next) => format!(
            "The {} {} changes next, and may be damaged in the same way",
            next.spec.role,
            name_of(&next.metadata)
        ),
        None => {
            "Any machine that gets the same change later may be damaged in the same way".to_owned()
        }
    };
    io.hint(
        format!("Warning: {cause}.\n{next}. For safer choices:"),
        ichor("why", name),
    );
    session.obtain(Consent::Optional("Continue anyway?"), io)
}
