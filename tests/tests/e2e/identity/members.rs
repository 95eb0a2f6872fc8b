//! Tests etcd member lists that do not match the TalosMachines.

use ichor_api::{TalosMachine, names};
use ichor_tests::sim::Member;
use serde_json::json;

use super::BED;
use crate::common::{Stage, on_stage};

/// Makes every control plane report `members` as the etcd member list.
fn all_list(stage: &Stage, members: &[Member]) {
    for name in stage.voters.iter().chain([&stage.spare]) {
        stage
            .machine_of(name)
            .lie_member_list(Some(members.to_vec()));
    }
}

fn invented(name: &str, started: bool) -> Member {
    Member {
        id: "00000000000000aa".to_owned(),
        number: 0xaa,
        name: name.to_owned(),
        peer_urls: vec!["http://127.0.2.7:2380".to_owned()],
        client_urls: Vec::new(),
        learner: false,
        started,
    }
}

#[test]
#[ignore = "make proof: additional scenario"]
fn duplicate_member_name_blocks_the_removal() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        let mut members = stage.bed.etcd_members().await.unwrap();
        members.push(invented(name, true));
        all_list(stage, &members);
        stage.delete(name).await;
        let message = stage.stands(name, "UnknownMember").await;
        assert!(message.contains("00000000000000aa"), "{message}");
        assert!(message.contains(name), "{message}");
        stage.until_unlocked().await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        // The removal resumes once the duplicate is gone.
        for name in stage.voters.iter().chain([&stage.spare]) {
            stage.machine_of(name).lie_member_list(None);
        }
        stage.gone(name).await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn unstarted_member_blocks_the_removal_of_a_voter() {
    on_stage(&BED, async |stage| {
        let mut members = stage.bed.etcd_members().await.unwrap();
        members.push(invented("", false));
        all_list(stage, &members);
        let name = stage.voters[0].as_str();
        stage.delete(name).await;
        let message = stage.stands(name, "UnknownMember").await;
        assert!(message.contains("unstarted"), "{message}");
        // Once an annotation identifies the member, it blocks the removal as an unstarted learner.
        stage
            .annotate(&stage.spare, names::ETCD_MEMBER_ID, Some("aa"))
            .await;
        let message = stage.stands(name, "LearnerPresent").await;
        assert!(message.contains("unstarted"), "{message}");
        stage.until_unlocked().await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        let before = stage.machine(name).await;
        stage
            .annotate(name, names::CANCEL_REMOVAL, Some("true"))
            .await;
        stage.created_again(&before).await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn inconsistent_member_lists_block_the_removal() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        let mut members = stage.bed.etcd_members().await.unwrap();
        members.retain(|m| m.name != stage.voters[2]);
        stage
            .machine_of(&stage.voters[1])
            .lie_member_list(Some(members));
        stage.delete(name).await;
        let message = stage.stands(name, "EtcdUnreachable").await;
        let liar = stage.machine_of(&stage.voters[1]).address().to_string();
        assert!(message.contains(&liar), "{message}");
        stage.until_unlocked().await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        stage.machine_of(&stage.voters[1]).lie_member_list(None);
        stage.gone(name).await;
    });
}

async fn taken_on(stage: &Stage, name: &str) {
    let has_finalizer = |machine: &TalosMachine| {
        let has = machine.has_finalizer().then_some(());
        has.ok_or_else(|| "it has no finalizer".to_owned())
    };
    stage
        .until_machine(name, "be taken on", has_finalizer)
        .await;
}

#[test]
#[ignore = "make proof: additional scenario"]
fn healthy_member_is_not_removed_for_a_machine_that_never_responded() {
    on_stage(&BED, async |stage| {
        stage.join(&stage.spare).await;
        let members = stage.bed.etcd_members().await.unwrap();
        let lives = members.iter().find(|m| m.name == stage.spare).unwrap();
        let mut ghost = stage.object(&stage.spare, true);
        ghost["metadata"] = json!({"name": "ghost", "annotations": {
            names::ETCD_MEMBER_ID: &lives.id, names::SKIP_RESET: "true",
        }});
        ghost["spec"]["address"] = json!("127.250.9.9");
        stage.create(ghost).await;
        taken_on(stage, "ghost").await;
        stage.delete("ghost").await;
        let message = stage.stands("ghost", "IdentityMismatch").await;
        assert!(message.contains("spec.address"), "{message}");
        stage
            .annotate("ghost", names::CANCEL_REMOVAL, Some("true"))
            .await;
        stage.gone("ghost").await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn member_assigned_to_a_second_machine_by_mistake_is_not_removed() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let victim = stage.voters[1].as_str();
        let id = stage.machine(victim).await.identity().etcd_member_id;
        let object = json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1",
            "kind": "TalosMachine",
            "metadata": {"name": "cp-9", "annotations": {names::ETCD_MEMBER_ID: id}},
            "spec": {
                "clusterRef": {"name": "demo"},
                "role": "controlplane",
                "approved": true,
                "address": "127.250.9.9",
            },
        });
        stage.create(object).await;
        taken_on(stage, "cp-9").await;
        stage.delete("cp-9").await;
        stage.gone("cp-9").await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        assert_eq!(stage.etcd_voters().await.len(), 4);
    });
}
