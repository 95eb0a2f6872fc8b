//! What Flux' own objects decide, and what happens where they cannot be read.

use ichor_tests::proxy::faults::{Fault, Matcher};

use super::stage::on_stage;

#[test]
#[ignore = "make proof: additional scenario"]
fn where_the_api_answers_500_for_the_kustomization_all_but_holders_and_the_exempt_get_503_and_the_cause()
 {
    on_stage(async |stage| {
        let matcher = Matcher::parse("GET /kustomizations/infra").unwrap();
        let fault = Fault::Status {
            code: 500,
            after: false,
        };
        stage.bed.proxy().faults().set(fault, matcher, None);
        let editor = stage.bed.client("editor").await.unwrap();
        let refused = stage.until_answered(&editor, 503).await;
        for part in [
            "failed to tell who manages TalosMachine",
            "Kustomization flux-system/infra",
            "500",
        ] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
        // The controller needs no read to be let through.
        stage.git().sync().await.unwrap();
        stage.grant().await;
        let before = stage.overrides().await.len();
        let ran = stage
            .kubectl("editor", &["label", "tm", "m1", "--overwrite", "x=y"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage.new_overrides(before, 1).await;
    });
}

#[test]
fn the_notice_follows_what_the_kustomization_says_of_itself() {
    on_stage(async |stage| {
        stage.grant().await;
        for (suspend, told) in [
            (true, "is held back: it is suspended"),
            (false, "reverts this write within 10m"),
        ] {
            let patch = format!(r#"{{"spec":{{"suspend":{suspend}}}}}"#);
            let args = [
                "-n",
                "flux-system",
                "patch",
                "kustomizations.kustomize.toolkit.fluxcd.io/infra",
                "--type=merge",
                "-p",
                &patch,
            ];
            assert_eq!(stage.kubectl("admin", &args).await.code, 0);
            let ran = stage.ichor("editor", &["override", "check", "tm/m2"]).await;
            assert_eq!(ran.code, 0, "{ran:?}");
            assert!(ran.stdout.contains(told), "{told}: {ran:?}");
        }
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn owner_labels_without_an_entry_in_the_inventory_make_nobody_an_owner() {
    on_stage(async |stage| {
        let labels = [
            "kustomize.toolkit.fluxcd.io/name=infra",
            "kustomize.toolkit.fluxcd.io/namespace=flux-system",
        ];
        let off = [
            "kustomize.toolkit.fluxcd.io/name-",
            "kustomize.toolkit.fluxcd.io/namespace-",
        ];
        for (user, pair, code) in [
            ("editor", labels, 1),
            ("admin", labels, 0),
            ("editor", ["x=y", "y=z"], 0),
            ("editor", off, 0),
        ] {
            let ran = stage
                .kubectl(user, &["label", "tm", "worker-1", pair[0], pair[1]])
                .await;
            assert_eq!(ran.code, code, "{user}: {ran:?}");
        }
    });
}
