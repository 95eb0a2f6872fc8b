//! Validates the content and the target of a TalosConfigPatch.

use futures::future::try_join_all;
use ichor_admission::patch::{TARGET, named_machines};
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_k8s::reader::{ReadError, is_object_name};
use ichor_machine_config::admit;
use ichor_machine_config::patch_text::PatchError;

use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::review::{Operation, Request};

/// Name of the rule that a patch must be valid.
pub const PATCH: &str = "patch";

/// For a target with more names than this, all machines are listed.
const SINGLE_READS: usize = 8;

/// Validates a write to a TalosConfigPatch.
pub async fn judge(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    let old: Option<TalosConfigPatch> = match request.operation {
        Operation::Create => None,
        Operation::Update => Some(request.stored()?),
        // A patch that cannot be decoded can still be deleted.
        Operation::Delete => return Ok(warn_of_adopted(request.stored().ok().as_ref())),
        Operation::Other => return Ok(Admitted::default()),
    };
    let new: TalosConfigPatch = request.wanted()?;
    // Unchanged fields are not validated again, so that labels and finalizers stay writable.
    let changes = |differs: fn(&TalosConfigPatch, &TalosConfigPatch) -> bool| {
        old.as_ref().is_none_or(|old| differs(old, &new))
    };
    if changes(|old, new| old.spec.patch != new.spec.patch || old.spec.allow != new.spec.allow) {
        content(judge, request, &new).await?;
    }
    let retargeted = old
        .as_ref()
        .filter(|old| old.spec.target != new.spec.target);
    let mut admitted = warn_of_adopted(retargeted);
    if changes(|old, new| {
        old.spec.target != new.spec.target || old.spec.cluster_ref != new.spec.cluster_ref
    }) {
        admitted
            .warnings
            .extend(target(judge, request, &new).await?);
    }
    Ok(admitted)
}

async fn content(
    judge: &Judge,
    request: &Request,
    patch: &TalosConfigPatch,
) -> Result<(), Refusal> {
    let refuse = |error: PatchError| {
        Refusal::rule(
            PATCH,
            format!(
                "spec.patch of TalosConfigPatch {} is invalid: {error}",
                request.name()
            ),
        )
    };
    let Err(strict) = admit(&patch.spec, true) else {
        return Ok(());
    };
    // Only a patch with component images depends on the TalosCluster.
    let lenient = admit(&patch.spec, false);
    if lenient.as_ref() == Err(&strict) {
        return Err(refuse(strict));
    }
    match judge
        .reader
        .get::<TalosCluster>(&request.namespace, &patch.spec.cluster_ref.name)
        .await
    {
        Ok(Some(cluster)) if cluster.target_version(Component::Kubernetes).is_some() => {
            Err(refuse(strict))
        }
        Err(error) if lenient.is_ok() => Err(error.into()),
        _ => lenient.map_err(refuse),
    }
}

/// Admits a write after which `released` may apply to fewer machines.
fn warn_of_adopted(released: Option<&TalosConfigPatch>) -> Admitted {
    let warning = "spec.adopt is set, so machines that no longer have this patch keep the values that it adopted";
    let mut admitted = Admitted::default();
    if released.is_some_and(|patch| patch.spec.adopt) {
        admitted.warnings.push(warning.to_owned());
    }
    admitted
}

/// Reads at least the machines that have one of `names`.
async fn machines(
    judge: &Judge,
    namespace: &str,
    names: &[String],
) -> Result<Vec<TalosMachine>, ReadError> {
    if names.len() > SINGLE_READS {
        return judge.reader.list(namespace, None).await;
    }
    let valid = names.iter().filter(|name| is_object_name(name));
    let reads: Vec<_> = valid
        .map(|name| judge.reader.get::<TalosMachine>(namespace, name))
        .collect();
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}

/// Returns a warning about missing machines.
async fn target(
    judge: &Judge,
    request: &Request,
    patch: &TalosConfigPatch,
) -> Result<Option<String>, Refusal> {
    let target = &patch.spec.target;
    let kinds = [
        target.role.is_some(),
        target.machines.is_some(),
        target.selector.is_some(),
    ];
    if kinds.iter().filter(|&&said| said).count() != 1 {
        return Err(Refusal::rule(
            TARGET,
            format!(
                "spec.target of TalosConfigPatch {} must specify exactly one of role, machines or selector",
                request.name()
            ),
        ));
    }
    let Some(named) = &target.machines else {
        return Ok(None);
    };
    let there = machines(judge, &request.namespace, named).await?;
    let find = |name: &str| {
        there
            .iter()
            .find(|m| m.metadata.name.as_deref() == Some(name))
    };
    Ok(named_machines(patch, find)?)
}
