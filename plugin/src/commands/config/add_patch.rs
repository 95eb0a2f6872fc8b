//! `kubectl ichor config add-patch`: adds a patch that the plugin contains, directly or by pull request.

use clap::Args;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_machine_config::{ParsedPatch, governing, wanted};
use serde_json::Value;

use crate::actions::patch;
use crate::actions::predict::{check, predict};
use crate::actions::write::addition::{Addition, NewObject};
use crate::args::cluster::OfFlag;
use crate::args::examples;
use crate::args::write::GatedFlags;
use crate::client::consent::Consent;
use crate::client::resources::{self, name_of};
use crate::client::session::{DryRun, Session};
use crate::git::Object;
use crate::plan::quick_restarts;
use crate::ui::error::{Error, exit, ichor};
use crate::ui::io::Io;
use crate::ui::markdown::escape;
use crate::view::config::plan::Report;
use crate::watch::{wait, work};

/// Add a configuration patch that the plugin contains
///
/// Shows the plan, then creates the TalosConfigPatch, directly or by pull request. A client dry run prints the manifest.
/// -o json prints a record with the action add, or nothing if other patches already set the values.
#[derive(Args, Clone, Debug)]
#[command(name = "add-patch")]
#[command(after_help = examples!("config add-patch api-server-shutdown -w"))]
pub struct AddPatchArgs {
    /// The patch to add. api-server-shutdown shortens each restart of a control plane
    #[arg(value_name = "EXAMPLE", value_parser = [quick_restarts::NAME])]
    pub example: String,
    #[command(flatten)]
    pub scope: OfFlag,
    #[command(flatten)]
    pub flags: GatedFlags,
}

struct NewPatch<'a> {
    session: &'a Session,
    patch: TalosConfigPatch,
    manifest: Value,
}

pub async fn run(session: &Session, args: &AddPatchArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let namespace = Some(session.namespace.as_str());
    let (cluster, machines, stored) = tokio::join!(
        args.scope.read(session, "status"),
        resources::machines(session, namespace, None),
        resources::patches(session, namespace),
    );
    let (cluster, machines, stored) = (cluster?, machines?, stored?);
    let cluster_name = name_of(&cluster.metadata);
    let (patch, manifest) = quick_restarts::patch(cluster_name, &session.namespace)?;
    let new = NewPatch {
        session,
        patch,
        manifest,
    };
    if session.dry_run == DryRun::Client {
        if !io.document(&new.manifest)? && !io.names([&new.patch]) {
            io.out(&ichor_yaml_edit::manifest(&new.manifest));
        }
        return Ok(exit::DONE);
    }
    let name = name_of(&new.patch.metadata);
    let same = stored.iter().find(|other| name_of(&other.metadata) == name);
    let exists = same.is_some();
    let spec = &new.patch.spec;
    if same.is_some_and(|s| s.spec.patch != spec.patch || s.spec.cluster_ref != spec.cluster_ref) {
        let refusal =
            format!("cannot add {name}: that TalosConfigPatch exists with other settings.");
        return Err(Error::refused(refusal).hint("To edit it:", ichor("config update-patch", name)));
    }
    if !exists {
        let proposed = ParsedPatch::new(new.patch.clone());
        let checked = check(&proposed, true, &cluster, &machines);
        let mut report = Report {
            patches: vec![checked],
            ..Report::default()
        };
        let stored = patch::parse(stored, std::slice::from_ref(&cluster));
        let is_redundant = is_redundant(&proposed, &stored, &machines);
        predict(&mut report, vec![proposed], stored, &machines);
        io.out_lines(report.lines(session.format(io).width));
        if is_redundant {
            io.note("Other patches already set these values, so nothing was added.");
            return Ok(exit::DONE);
        }
        io.note(quick_restarts::EFFECT);
        if cluster.is_observed() {
            io.note("Warning: the cluster is in Observe mode, so the restarts begin when that mode ends.");
        }
        let question = format!("Add the patch to {}?", session.locate(cluster_name));
        session.obtain(Consent::Required(&question), io)?;
    }
    let addition = Addition {
        session,
        object: &new,
        exists,
    };
    let added = Box::pin(addition.write(io)).await?;
    let record = addition.print(&added, io);
    io.result(record, [&new.patch]).await?;
    if session.follows() && !added.is_live {
        let exists = async || match patch::get(session, name).await {
            Err(error) if error.is_missing() => Ok(false),
            read => read.map(|_| true),
        };
        wait::for_creation(exists, io).await?;
    }
    work::patches(session, cluster_name, [name], io).await
}

/// Whether the `stored` patches already set every value of `proposed`. The machines cannot tell that,
/// because they keep the values of a deleted patch for a while.
fn is_redundant(proposed: &ParsedPatch, stored: &[ParsedPatch], machines: &[TalosMachine]) -> bool {
    let each = machines.iter().flat_map(|machine| {
        let others = wanted(stored, machine);
        let entries = wanted(std::slice::from_ref(proposed), machine).into_keys();
        entries.map(move |entry| governing(&others, &entry).is_some())
    });
    each.min() == Some(true)
}

impl NewObject for NewPatch<'_> {
    const KIND: &'static str = "TalosConfigPatch";
    const NOUN: &'static str = "patch";
    const FIELDS: &'static [&'static [&'static str]] = &[&["spec", "patch"]];

    fn manifest(&self) -> &Value {
        &self.manifest
    }

    /// The patch has no input from the user, and `make test` applies it.
    async fn validate(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn create(&self, field_manager: &str, _: &mut Io<'_>) -> Result<(), Error> {
        match self.session.create(&self.patch, Some(field_manager)).await {
            Err(error) if error.is_unknown_outcome() => {
                Err(Error::failed(error.to_string()).note("You can safely run the command again."))
            }
            result => result.map(drop),
        }
    }

    fn describe(&self, object: &Object, _: bool) -> Vec<String> {
        let (object, cluster) = (object.to_string(), &self.patch.spec.cluster_ref.name);
        let adds = format!("Adds {} to cluster {}.", escape(&object), escape(cluster));
        vec![adds, quick_restarts::EFFECT.to_owned()]
    }
}
