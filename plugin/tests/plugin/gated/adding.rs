//! Tests `add` and `config add-patch` on a cluster that Git manages.

use serde_json::json;

use super::setup::{Setup, json_of, machine};
use crate::support::response;

const ADD: &str = "add m3 --address 192.0.2.3 --role worker";
const CREATED: &str = "api POST /talosmachines";

fn managed(setup: Setup) -> Setup {
    let setup = setup.argocd();
    setup.track("tcl/demo");
    setup
}

fn created(setup: &Setup) -> bool {
    setup.get("tm/m3").is_object()
}

#[test]
fn add_opens_one_pull_request_and_continues_after_the_sync() {
    let setup = managed(Setup::new().declares());
    let ran = setup.ichor(&format!("{ADD} --of demo --dry-run=server"));
    assert!(
        ran.out.contains("+  address: \"192.0.2.3\"") && setup.requests() == 0,
        "{ran:?}"
    );
    // The second run corrects a mistyped address.
    setup.ichor("add m3 --address 192.0.2.33 --role worker --of demo");
    let ran = setup.ichor(&format!("{ADD} --of demo -o json"));
    assert_eq!(json_of(&ran)["git"], "proposed", "{ran:?}");
    assert!(
        ran.err.contains("kubectl ichor approve m3") && !created(&setup),
        "{ran:?}"
    );
    let (diff, title) = setup.request();
    assert_eq!(title, "add TalosMachine default/m3");
    assert!(
        diff.contains(&"+  address: \"192.0.2.3\"".to_owned()),
        "{diff:?}"
    );
    assert!(
        diff.iter()
            .all(|line| line.starts_with('+') && !line.contains("approved"))
    );

    let mut synced = machine("m3");
    synced["spec"]["address"] = json!("192.0.2.3");
    // The machine appears after the command's first list.
    setup.once(
        "GET .*/talosmachines\\?",
        response(json!({"metadata": {}, "items": []})),
    );
    setup.api.put(synced);
    let ran = setup.ichor(&format!("{ADD} --of demo -w --no-approve"));
    assert!(
        ran.code == 0 && ran.err.contains("To approve the machine"),
        "{ran:?}"
    );
    assert_eq!(setup.requests(), 1);
}

#[test]
fn add_patch_opens_one_pull_request_and_creates_nothing() {
    let setup = managed(Setup::new().declares());
    for _ in 0..2 {
        setup.exits(0, "config add-patch api-server-shutdown --of demo --yes");
    }
    let (diff, title) = setup.request();
    assert_eq!(
        title,
        "add TalosConfigPatch default/demo-api-server-shutdown"
    );
    assert!(diff.concat().contains("httpCheckFrequency: 2s"), "{diff:?}");
    assert_eq!(setup.requests(), 1);
    assert!(!setup.get("tcp/demo-api-server-shutdown").is_object());
}

#[test]
fn add_does_not_change_a_machine_that_git_already_has() {
    let setup = managed(Setup::new().declares());
    setup.remove("tm/m2");
    let ran = setup.ichor("add m2 --address 192.0.2.99 --role worker --of demo");
    assert_eq!((ran.code, setup.requests()), (3, 0), "{ran:?}");
    let ran = setup.ichor("add m2 --address 192.0.2.2 --role worker --of demo --label a=b");
    assert_eq!((ran.code, setup.requests()), (3, 0), "{ran:?}");
    let ran = setup.ichor("add m2 --address 192.0.2.2 --role worker --of demo");
    assert_eq!((ran.code, setup.requests()), (0, 0), "{ran:?}");
}

#[test]
fn add_with_other_labels_names_the_earlier_pull_request() {
    let setup = managed(Setup::new().declares());
    setup.ichor(&format!("{ADD} --of demo"));
    let ran = setup.ichor(&format!("{ADD} --of demo --label gpu=true"));
    assert!(
        ran.err.contains("Warning: the open pull request"),
        "{ran:?}"
    );
}

#[test]
fn add_prints_the_manifest_if_no_pull_request_is_possible() {
    let setup = managed(Setup::new());
    let ran = setup.ichor(&format!("{ADD} --of demo"));
    assert!(
        ran.code == 3 && ran.out.contains("kind: TalosMachine"),
        "{ran:?}"
    );
    assert!(!created(&setup));
}

#[test]
fn a_user_who_cannot_read_the_gitops_settings_does_not_bypass_git() {
    for is_marked in [true, false] {
        let setup = managed(Setup::new());
        if !is_marked {
            setup.cluster(|cluster| cluster["metadata"]["annotations"] = json!({}));
        }
        setup.deny("override");
        setup.forbid("argocd-cm|PATCH");
        let ran = setup.ichor(&format!("{ADD} --of demo --no-approve"));
        let expected = if is_marked { (3, false) } else { (0, true) };
        assert_eq!((ran.code, created(&setup)), expected, "{ran:?}");
        assert!(ran.err.contains("you lack permission"), "{ran:?}");
    }
}

#[test]
fn add_with_override_needs_the_verb_and_writes_before_it_proposes() {
    let setup = managed(Setup::new().declares());
    let words = format!("{ADD} --of demo --override --no-approve");
    setup.deny("override");
    assert_eq!(setup.ichor(&words).code, 3);
    assert!(!created(&setup) && !setup.asked_git());
    setup.end_faults();
    assert_eq!(setup.ichor(&words).code, 0);
    let steps = setup.steps();
    let mut before_git = steps.iter().take_while(|step| !step.starts_with("git "));
    assert!(before_git.any(|step| step == CREATED), "{steps:?}");
    assert_eq!(setup.request().1, "[override] add TalosMachine default/m3");
}

#[test]
fn add_needs_the_verb_approve_before_it_creates_a_machine_that_ichor_configures() {
    let setup = Setup::new();
    setup.patch_spec(
        "tcl/demo",
        json!({"talos": {"configSecretRef": {"name": "join"}}}),
    );
    setup.deny("approve");
    let ran = setup.exits(3, &format!("{ADD} --of demo --yes"));
    assert!(
        ran.err.contains("cannot approve") && !created(&setup),
        "{ran:?}"
    );
    setup.exits(0, &format!("{ADD} --of demo --no-approve"));
    assert!(created(&setup));
}
