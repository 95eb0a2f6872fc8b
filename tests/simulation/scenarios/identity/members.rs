//! etcd member lists that do not match the TalosMachines.

use ichor_api::names;
use ichor_fake_talos::Member;
use ichor_talos::recovery::ETCD_DIRECTORY;
use serde_json::{Value, json};

use crate::api::items;
use crate::api::resources::MACHINE;
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{
    adopt_spare, assert_unchanged, blocked, condition, configure_spare, create, identity, manifest,
    unlocked, voters, without_workers,
};
use crate::world::World;

/// Makes every control plane list one more member than etcd has.
async fn invent_member(world: &World, name: &str) {
    let mut members = world.sim.etcd_members().await.unwrap();
    // Talos reports HTTPS URLs, but the simulated etcd uses HTTP.
    for url in members.iter_mut().flat_map(|member| &mut member.peer_urls) {
        *url = url.replace("http:", "https:");
    }
    members.push(Member {
        id: "00000000000000aa".to_owned(),
        number: 0xaa,
        name: name.to_owned(),
        peer_urls: vec!["http://127.0.2.7:2380".to_owned()],
        client_urls: Vec::new(),
        learner: false,
        started: !name.is_empty(),
    });
    for machine in world.sim.nodes() {
        machine.lie_member_list(Some(members.clone()));
    }
}

fn has_finalizer(machine: &Value) -> bool {
    items(&machine["metadata"]["finalizers"]).contains(&names::MACHINE_FINALIZER.into())
}

/// Creates a control plane that never responds, and removes it once the agent manages it.
async fn remove_unreachable(world: &World, name: &str, annotations: Value) {
    let mut spec = manifest(world, "cp-4");
    spec["address"] = json!(world.sim.spare_address());
    create(world, MACHINE, name, annotations, spec);
    let is_managed = || has_finalizer(&world.object(MACHINE, name).unwrap());
    world.until(5, "it has a finalizer", is_managed).await;
    remove(world, name);
}

#[test]
fn duplicate_member_name_blocks_the_removal() {
    without_workers(async |world| {
        adopt_spare(world).await;
        invent_member(world, "cp-1").await;
        remove(world, "cp-1");
        let message = blocked(world, "cp-1", "UnknownMember").await;
        for part in ["00000000000000aa", "cp-1"] {
            assert!(message.contains(part), "{message}");
        }
        unlocked(world).await;
        assert_unchanged(world);
        // The removal resumes once the duplicate is gone.
        for machine in world.sim.nodes() {
            machine.lie_member_list(None);
        }
        world.gone(MACHINE, "cp-1").await;
    });
}

#[test]
fn unstarted_member_blocks_the_removal_of_a_voter() {
    without_workers(async |world| {
        world.declare("cp-4", false);
        invent_member(world, "").await;
        remove(world, "cp-1");
        let message = blocked(world, "cp-1", "UnknownMember").await;
        assert!(message.contains("unstarted"), "{message}");
        // Once an annotation identifies the member, it blocks the removal as an unstarted learner.
        world.annotate(MACHINE, "cp-4", names::ETCD_MEMBER_ID, "aa");
        let message = blocked(world, "cp-1", "LearnerPresent").await;
        assert!(message.contains("unstarted"), "{message}");
        unlocked(world).await;
        assert_unchanged(world);

        let old = world.object(MACHINE, "cp-1").unwrap();
        world.annotate(MACHINE, "cp-1", names::CANCEL_REMOVAL, "true");
        let find = || {
            let machine = world.object(MACHINE, "cp-1");
            machine.filter(|m| m.uid() != old.uid() && !identity(world, "cp-1")["nodeID"].is_null())
        };
        world.until(5, "cp-1 is back", || find().is_some()).await;
        let new = find().unwrap();
        assert!(has_finalizer(&new));
        assert_eq!(new["status"]["identity"], old["status"]["identity"]);
        let spec = |machine: &Value| {
            serde_json::from_value::<ichor_api::TalosMachine>(machine.clone())
                .unwrap()
                .spec
        };
        assert_eq!(spec(&new), spec(&old));
        for annotation in [names::ALLOW_DELETE, names::CANCEL_REMOVAL] {
            assert_eq!(new["metadata"]["annotations"][annotation], Value::Null);
        }
    });
}

#[test]
fn inconsistent_member_lists_block_the_removal() {
    without_workers(async |world| {
        adopt_spare(world).await;
        let mut members = world.sim.etcd_members().await.unwrap();
        members.retain(|member| member.name != "cp-3");
        let outlier = world.machine("cp-2");
        outlier.lie_member_list(Some(members));
        remove(world, "cp-1");
        let message = blocked(world, "cp-1", "EtcdUnreachable").await;
        assert!(
            message.contains(&outlier.address().to_string()),
            "{message}"
        );
        unlocked(world).await;
        assert_unchanged(world);
        outlier.lie_member_list(None);
        world.gone(MACHINE, "cp-1").await;
    });
}

#[test]
fn healthy_member_is_not_removed_for_a_machine_that_never_responded() {
    without_workers(async |world| {
        world.declare("cp-4", false);
        configure_spare(world).await;
        let members = world.sim.etcd_members().await.unwrap();
        let id = &members.iter().find(|m| m.name == "cp-4").unwrap().id;
        let annotations = json!({names::ETCD_MEMBER_ID: id, names::SKIP_RESET: "true"});
        remove_unreachable(world, "ghost", annotations).await;
        let message = blocked(world, "ghost", "IdentityMismatch").await;
        assert!(message.contains("spec.address"), "{message}");
        world.annotate(MACHINE, "ghost", names::CANCEL_REMOVAL, "true");
        world.gone(MACHINE, "ghost").await;
        assert_unchanged(world);
    });
}

#[test]
fn member_assigned_to_a_second_machine_by_mistake_is_not_removed() {
    without_workers(async |world| {
        adopt_spare(world).await;
        let id = &identity(world, "cp-2")["etcdMemberID"];
        remove_unreachable(world, "cp-9", json!({names::ETCD_MEMBER_ID: id})).await;
        world.gone(MACHINE, "cp-9").await;
        assert_unchanged(world);
        assert_eq!(voters(world).len(), 4);
    });
}

#[test]
fn an_unreadable_data_directory_does_not_count_as_empty() {
    without_workers(async |world| {
        let (former, directory) = (world.machine("cp-3"), Some(ETCD_DIRECTORY));
        former.set_unreadable(directory);
        let mut members = world.sim.etcd_members().await.unwrap();
        members.retain(|member| member.name != "cp-3");
        for machine in world.sim.nodes() {
            machine.lie_member_list(Some(members.clone()));
        }
        let unhealthy = ["Ready", "False", "EtcdUnhealthy"];
        condition(
            world,
            MACHINE,
            "cp-3",
            unhealthy,
            "cannot check it for the data",
        )
        .await;
        former.set_unreadable(None);
        world.machine_with("cp-3", "Ready", "StaleEtcdData").await;
        former.set_unreadable(directory);
        clock::minutes(5).await;
        let machine = world.object(MACHINE, "cp-3").unwrap();
        assert_eq!(machine.reason("Ready"), "StaleEtcdData");
    });
}
