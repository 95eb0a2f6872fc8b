//! Asks the Image Factory whether each step of an upgrade has the machines' extensions.

use ichor_api::conditions::UpgradeReason;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::membership::may_be_member;
use ichor_text::abridged;
use ichor_text::shell::Command;
use ichor_upgrade::extensions::{contains, is_retired, reported, selecting};
use ichor_upgrade::{FactoryRepository, Installer, Plan, Version, obstacle};

use crate::client::factory::{Error, Factories};
use crate::client::resources::name_of;

/// An image that the plan installs.
#[derive(PartialEq)]
struct Image<'a> {
    repository: String,
    version: &'a Version,
    /// What the entry lists. If that is empty, the schematic is read.
    listed: &'a [String],
}

/// Adds a blocker to `plan` for each image that cannot be built, and returns notes about those that
/// could not be checked. No factory is asked about a machine that neither runs nor lists an extension.
pub async fn check(
    plan: &mut Plan,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    factories: Factories<'_>,
    here: &str,
) -> Vec<String> {
    let members: Vec<_> = machines.iter().filter(|m| may_be_member(m)).collect();
    let (mut blockers, mut notes, mut unreachable) = (Vec::new(), Vec::new(), Vec::new());
    let images = images(plan, cluster, &members);
    for (image, users) in &images {
        let repository = FactoryRepository::parse(&image.repository);
        let Some(repository) = repository.filter(|r| !unreachable.contains(&r.factory)) else {
            continue;
        };
        // The planner names the successor of a retired extension.
        let is_reported = |name: &String| {
            let mut known = plan.blockers.iter();
            is_retired(name, image.version)
                && known.any(|b| b.reason == UpgradeReason::ExtensionMissing)
        };
        match lacking(image, repository, factories).await {
            Ok(lacking) if lacking.iter().all(is_reported) => {}
            Ok(lacking) => {
                let names: Vec<_> = users.iter().map(|m| name_of(&m.metadata)).collect();
                let remove = Command::new("kubectl ichor extensions remove").args(&lacking);
                let mut remove =
                    selecting(remove, users, &members).flag("--of", name_of(&cluster.metadata));
                if let Some(factory) = factories.flag {
                    remove = remove.flag("--factory", factory);
                }
                let message = format!(
                    "Talos {} does not have {}, which the schematic of {} includes. Choose another version, or remove that first: {remove}{here}",
                    image.version,
                    lacking.join(", "),
                    abridged(&names, 3)
                );
                blockers.push(obstacle(UpgradeReason::ExtensionMissing, message));
            }
            Err(error) => {
                if matches!(error, Error::Unreachable { .. }) {
                    unreachable.push(repository.factory);
                }
                notes.push(format!("The extensions were not checked, because {error}."));
            }
        }
    }
    plan.talos_is_independent &= blockers.is_empty();
    plan.blockers.extend(blockers);
    notes.dedup();
    notes
}

/// The planned images that have extensions, with their machines.
fn images<'a>(
    plan: &'a Plan,
    cluster: &'a TalosCluster,
    members: &[&'a TalosMachine],
) -> Vec<(Image<'a>, Vec<&'a TalosMachine>)> {
    let mut images = Vec::new();
    for hop in &plan.hops {
        for planned in &hop.machines {
            let machine = members
                .iter()
                .find(|m| name_of(&m.metadata) == planned.name);
            let (Some(&machine), Some(image)) = (machine, &planned.image) else {
                continue;
            };
            let listed = cluster
                .installer_entry(machine)
                .map_or(&[][..], |e| &e.extensions);
            if listed.is_empty() && reported(machine).is_none_or(|names| names.is_empty()) {
                continue;
            }
            let image = Image {
                repository: Installer::parse(image).repository,
                version: &hop.to,
                listed,
            };
            images.push((image, machine));
        }
    }
    crate::plan::grouped(images)
}

async fn lacking(
    image: &Image<'_>,
    repository: FactoryRepository<'_>,
    factories: Factories<'_>,
) -> Result<Vec<String>, Error> {
    let factory = factories.of(repository.factory)?;
    let mut names = match image.listed {
        [] => factory.schematic(repository.schematic).await?.extensions(),
        listed => listed.to_vec(),
    };
    let offered = factory.extensions(image.version).await?;
    names.retain(|name| !contains(&offered, name));
    Ok(names)
}
