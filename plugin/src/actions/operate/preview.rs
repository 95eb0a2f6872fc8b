//! Lists the machines of a reboot or shutdown before it starts, for the prompt and for `--dry-run`.

use ichor_api::TalosOperation;
use ichor_api::operation::NodeAction;
use ichor_text::{count, printable};

use super::{Operate, is_power_cycle, verb};
use crate::client::resources::{self, name_of};
use crate::plan::{gather, rollout, storage};
use crate::ui::error::{Error, exit};
use crate::ui::format::{Output, escaped};
use crate::ui::io::Io;
use crate::ui::output;
use crate::ui::table::Table;
use crate::view::{render, status};

impl Operate<'_> {
    /// Asks on a terminal. A script gets only the notes about its rollout.
    pub(super) async fn confirm(&self, io: &mut Io<'_>) -> Result<(), Error> {
        if self.args.yes || !io.is_interactive() {
            for note in [self.notes().await, self.risks().await].concat() {
                io.note(&note);
            }
            return Ok(());
        }
        io.note(
            &[self.preview().await, self.warnings().await]
                .concat()
                .join("\n"),
        );
        let action = match self.action {
            NodeAction::Shutdown => "Shut down",
            _ if is_power_cycle(&self.request.spec) => "Power-cycle",
            _ => "Reboot",
        };
        // A long list scrolls out of view, so the question repeats the context.
        io.require(&format!("{action} {}?", self.scope()))
    }

    /// Makes the same checks as the command, and stores nothing.
    pub(super) async fn dry_run(
        &self,
        existing: Option<TalosOperation>,
        io: &mut Io<'_>,
    ) -> Result<u8, Error> {
        io.out_lines(self.preview().await);
        if let Some(operation) = existing {
            self.print_result(&operation, false, io).await?;
            return Ok(exit::DONE);
        }
        if !self.args.watch {
            Box::pin(self.check_plan()).await?;
        }
        if self.args.watch || self.args.queue {
            io.out_lines(self.warnings().await);
        } else {
            io.out_lines(self.risks().await);
        }
        self.create().await?;
        let dry = self.session.dry_run.suffix();
        let notice = format!(
            "The {} of {} would be requested{dry}.",
            verb(self.action),
            self.scope()
        );
        match io.output {
            Some(form @ (Output::Json | Output::Yaml)) => {
                output::document(io, form, &self.report(None, true, Some(notice)).await)?;
            }
            Some(Output::Name) => {
                for machine in &self.machines {
                    output::name(io, machine);
                }
            }
            Some(Output::Wide) | None => io.out_lines([notice]),
        }
        Ok(exit::DONE)
    }

    fn scope(&self) -> String {
        let machines = match &self.request.spec.node {
            Some(node) => node.machine_ref.name.clone(),
            None => count(self.machines.len(), "machine"),
        };
        let (cluster, session) = (&self.request.spec.cluster_ref.name, self.session);
        printable(&format!(
            "{machines} in TalosCluster {}/{cluster} ({})",
            session.namespace, session.place
        ))
        .into_owned()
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
