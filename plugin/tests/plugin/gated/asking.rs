//! Tests that an override is offered only on a terminal, to users with permission.

use super::setup::{PAUSE, Setup};

const QUESTION: &str = "[y/N]";

#[test]
fn override_is_offered_after_opening_a_pull_request() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.asked("approve m1", "y");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ran.err.matches(QUESTION).count(), 1, "{}", ran.err);
    for said in ["a sync will revert", "approve m1 --override", PAUSE] {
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
    setup.deny("override");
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
        let ran = setup.asked("approve m1", "yes\nyes");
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

#[test]
fn an_ordinary_approval_mentions_the_override_in_one_line() {
    let ran = Setup::new().declares().flux().asked("approve m1", "n");
    let after: Vec<_> = ran
        .err
        .lines()
        .skip_while(|line| !line.contains("verride"))
        .collect();
    assert!(
        matches!(after[..], [only] if only.contains(QUESTION)),
        "{ran:?}"
    );
}

#[test]
fn the_resume_commands_come_on_request_and_use_flux_if_it_is_installed() {
    let setup = Setup::new().declares().flux();
    let ran = setup.ichor("approve m1 --override");
    assert!(
        ran.err.contains("To pause") && !ran.err.contains("To resume"),
        "{ran:?}"
    );
    let (mut env, folder) = (setup.env(), setup.folder.path());
    env.vars.remove("ICHOR_FLUX");
    env.vars.insert("PATH".into(), folder.display().to_string());
    let commands = || {
        let out = setup.run_in(&env, "override check tcp/p1", None).out;
        out.lines()
            .filter(|line| line.contains("-n flux-system"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        commands()
            .iter()
            .filter(|line| line.starts_with("  kubectl"))
            .count(),
        4
    );
    std::os::unix::fs::symlink("/bin/sh", folder.join("flux")).unwrap();
    assert_eq!(
        commands(),
        [
            "suspend kustomization",
            "reconcile source git",
            "resume kustomization"
        ]
        .map(|verb| format!("  flux {verb} infra -n flux-system"))
    );
}
