//! Tests that an override is offered only on a terminal, to users with permission.

use super::setup::{PAUSE, Setup};

const QUESTION: &str = "[y/N]";

#[test]
fn override_is_offered_after_opening_a_pull_request() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.asked("approve m1", "y");
    assert_eq!(ran.code, 0, "{ran:?}");
    for said in [QUESTION, "approve m1 --override", PAUSE] {
        assert!(ran.err.contains(said), "{}", ran.err);
    }
    assert!(setup.approved("m1"));
    assert_eq!(setup.requests(), 1);
    assert!(setup.request().1.starts_with("[override]"));

    assert!(ran.out.contains("/pulls/1"), "{}", ran.out);
}

#[test]
fn only_yes_accepts_the_override() {
    for answer in ["n", "", "m1", "yep"] {
        let setup = Setup::new().declares().argocd();
        let ran = setup.asked("approve m1", answer);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(
            ran.err.contains(QUESTION) && !setup.approved("m1"),
            "{answer}"
        );
        assert_eq!(setup.requests(), 1);
    }
}

#[test]
fn override_is_not_offered_without_permission() {
    let setup = Setup::new().declares().argocd();
    setup.with(|world| world.may = false);
    let ran = setup.asked("approve m1", "y");
    assert_eq!((ran.code, setup.approved("m1")), (0, false), "{ran:?}");
    assert!(!ran.err.contains(QUESTION), "{}", ran.err);
}

#[test]
fn override_is_not_offered_for_untracked_objects() {
    let direct = Setup::new().asked("approve m1", "y");
    assert!(!direct.err.contains(QUESTION), "{}", direct.err);
}

#[test]
fn accepted_override_saves_a_patch_if_no_pull_request_is_possible() {
    for setup in [
        Setup::new().declares().argocd().cannot_tell(),
        Setup::new().argocd(),
    ] {
        let ran = setup.asked("approve m1", "yes");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(ran.err.contains(QUESTION), "{}", ran.err);
        assert!(setup.approved("m1") && setup.patches().len() == 1);
    }
}

#[test]
fn non_interactive_runs_never_prompt() {
    // The piped input contains `y`.
    let setup = Setup::new().declares().argocd();
    let ran = setup.ichor("approve m1");
    assert!(!ran.err.contains(QUESTION), "{}", ran.err);
    assert!(!setup.approved("m1"));
    for words in [
        "approve m1 --yes",
        "approve m1 -o json",
        "approve m1 --dry-run=server",
    ] {
        let setup = Setup::new().declares().argocd();
        let ran = setup.asked(words, "y");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(!ran.err.contains(QUESTION), "{words}");
        assert!(!setup.approved("m1"), "{words}");
    }
}
