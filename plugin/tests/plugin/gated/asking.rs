//! Tests that an override is offered only on a terminal, to users with permission.

use super::bed::{Bed, PAUSE};

const QUESTION: &str = "[y/N]";

#[test]
fn override_is_offered_after_opening_a_pull_request() {
    let bed = Bed::new().declares().argocd();
    let ran = bed.asked("approve m1", "y");
    assert_eq!(ran.code, 0, "{ran:?}");
    for said in [QUESTION, "approve m1 --override", PAUSE] {
        assert!(ran.err.contains(said), "{}", ran.err);
    }
    assert!(bed.approved("m1"));
    assert_eq!(bed.requests(), 1);
    assert!(bed.request().1.starts_with("[override]"));

    assert!(ran.out.contains("/pulls/1"), "{}", ran.out);
}

#[test]
fn only_yes_accepts_the_override() {
    for answer in ["n", "", "m1", "yep"] {
        let bed = Bed::new().declares().argocd();
        let ran = bed.asked("approve m1", answer);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(
            ran.err.contains(QUESTION) && !bed.approved("m1"),
            "{answer}"
        );
        assert_eq!(bed.requests(), 1);
    }
}

#[test]
fn override_is_not_offered_without_permission() {
    let bed = Bed::new().declares().argocd();
    bed.with(|world| world.may = false);
    let ran = bed.asked("approve m1", "y");
    assert_eq!((ran.code, bed.approved("m1")), (0, false), "{ran:?}");
    assert!(!ran.err.contains(QUESTION), "{}", ran.err);
}

#[test]
fn override_is_not_offered_for_untracked_objects() {
    let direct = Bed::new().asked("approve m1", "y");
    assert!(!direct.err.contains(QUESTION), "{}", direct.err);
}

#[test]
fn accepted_override_saves_a_patch_if_no_pull_request_is_possible() {
    for bed in [
        Bed::new().declares().argocd().cannot_tell(),
        Bed::new().argocd(),
    ] {
        let ran = bed.asked("approve m1", "yes");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(ran.err.contains(QUESTION), "{}", ran.err);
        assert!(bed.approved("m1") && bed.patches().len() == 1);
    }
}

#[test]
fn non_interactive_runs_never_prompt() {
    // The piped input contains `y`.
    let bed = Bed::new().declares().argocd();
    let ran = bed.ichor("approve m1");
    assert!(!ran.err.contains(QUESTION), "{}", ran.err);
    assert!(!bed.approved("m1"));
    for words in [
        "approve m1 --yes",
        "approve m1 -o json",
        "approve m1 --dry-run=server",
    ] {
        let bed = Bed::new().declares().argocd();
        let ran = bed.asked(words, "y");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(!ran.err.contains(QUESTION), "{words}");
        assert!(!bed.approved("m1"), "{words}");
    }
}
