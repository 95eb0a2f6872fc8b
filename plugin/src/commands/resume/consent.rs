//! States the risk before work continues past a damaged machine: `resume --skip` and `--accept-loss`.

use ichor_api::{TalosMachine, TalosOperation};
use ichor_diagnosis::advice::next_at_risk;
use ichor_diagnosis::holds::{HoldKind, Holder, release};
use ichor_diagnosis::{findings, objects};

use crate::actions::audit;
use crate::client::consent::Consent;
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, ichor};
use crate::ui::io::Io;

/// Warns if one of `machines` is damaged, and asks on a terminal.
pub async fn skip(
    session: &Session,
    operation: &TalosOperation,
    machines: &[TalosMachine],
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let names: Vec<_> = machines.iter().map(|m| name_of(&m.metadata)).collect();
    let is_damaged = |m: &&TalosMachine| {
        findings::damage(m).is_some() || objects::has_not_recovered(operation, name_of(&m.metadata))
    };
    match machines.iter().find(is_damaged) {
        Some(damaged) => confirm(session, damaged, &names, io).await,
        None => Ok(()),
    }
}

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

async fn confirm(
    session: &Session,
    damaged: &TalosMachine,
    passed: &[&str],
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let (around, name) = (
        Objects::around(session, damaged).await,
        name_of(&damaged.metadata),
    );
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
