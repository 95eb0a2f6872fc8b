//! Lists the machines of a reboot or shutdown before it starts, for the prompt and for `--dry-run`.

use ichor_api::operation::NodeAction;
use ichor_text::count;

use super::{Operate, is_power_cycle, verb};
use crate::client::consent::Consent;
use crate::client::resources::{self, name_of};
use crate::plan::disruption::Disruption;
use crate::plan::{gather, rollout, storage};
use crate::ui::error::{Error, exit};
use crate::ui::format::escaped;
use crate::ui::io::Io;
use crate::ui::table::Table;
use crate::view::{render, status};

impl Operate<'_> {
    /// Asks on a terminal. A script gets only the notes about its rollout.
    pub(super) async fn confirm(&self, io: &mut Io<'_>) -> Result<(), Error> {
        if !self.session.asks(io) {
            for note in [self.notes().await, self.risks().await].concat() {
                io.note(&note);
            }
            return Ok(());
        }
        let lines = [self.preview().await, self.warnings().await].concat();
        io.note(&lines.join("\n"));
        let action = match self.action {
            NodeAction::Shutdown => "Shut down",
            _ if is_power_cycle(&self.request.spec) => "Power-cycle",
            _ => "Reboot",
        };
        // A long list scrolls out of view, so the question repeats the context.
        let question = format!("{action} {}?", self.scope());
        self.session.obtain(Consent::Optional(&question), io)
    }

    /// Makes the same checks as the command, and stores nothing.
    pub(super) async fn dry_run(&self, io: &mut Io<'_>) -> Result<u8, Error> {
        let plan = Disruption::plan(self.session, self.selection, &self.machines, &self.request);
        let (existing, plan, checked) =
            tokio::join!(self.existing(), Box::pin(plan), Box::pin(self.check_plan()));
        let existing = existing?;
        // Creating an operation needs fewer permissions than a plan.
        io.out_lines(match plan {
            Ok(plan) => plan.answer(&self.session.format(io)),
            Err(error) => [
                self.preview().await,
                render::warnings(&verb(self.action), Err(&error)),
            ]
            .concat(),
        });
        if let Some(operation) = existing {
            self.print_result(&operation, false, io).await?;
            return Ok(exit::DONE);
        }
        checked?;
        self.create().await?;
        let dry = self.session.dry_run.suffix();
        let notice = format!(
            "The {} of {} would be requested{dry}.",
            verb(self.action),
            self.scope()
        );
        let report = self.report(None, true, Some(notice.clone()));
        if !io.result(report, &self.machines).await? {
            io.out_lines([notice]);
        }
        Ok(exit::DONE)
    }

    fn scope(&self) -> String {
        let machines = match &self.request.spec.node {
            Some(node) => node.machine_ref.name.clone(),
            None => count(self.machines.len(), "machine"),
        };
        let cluster = self.session.locate(&self.request.spec.cluster_ref.name);
        format!("{machines} in {cluster}")
    }

    async fn preview(&self) -> Vec<String> {
        let mut table = Table::new(["NAME", "ROLE", "STATE", "ADDRESS"]);
        for machine in &self.machines {
            table.row([
                name_of(&machine.metadata).to_owned(),
                machine.spec.role.to_string(),
                status::state(machine),
                machine.spec.address.clone(),
            ]);
        }
        [table.lines(), self.notes().await].concat()
    }

    /// The risks of a request for one machine, such as the volumes that go offline.
    async fn risks(&self) -> Vec<String> {
        let (Some(_), [machine]) = (&self.request.spec.node, &self.machines[..]) else {
            return Vec::new();
        };
        let plan = Box::pin(gather::plan_for(self.session, machine, Some(&self.request))).await;
        escaped(render::risk_lines(&plan))
    }

    /// Creating an operation does not require access to the TalosCluster, so these reads may fail.
    async fn notes(&self) -> Vec<String> {
        if self.request.spec.reboot.is_none() {
            return Vec::new();
        }
        let (session, name) = (self.session, &self.request.spec.cluster_ref.name);
        let (cluster, all) = tokio::join!(
            resources::cluster(session, name),
            resources::machines(session, Some(&session.namespace), Some(name)),
        );
        let cluster = cluster.ok().filter(|_| all.is_ok());
        let all = all.as_ref().unwrap_or(&self.machines);
        let mut notes = rollout::notes(&self.machines, cluster.as_ref(), all, &session.here());
        if let Some(cluster) = &cluster
            && let Ok(recovery) = storage::read(session, cluster).await
        {
            notes.extend(storage::warnings(&recovery));
        }
        notes
    }
}
