//! Tests that each way to write is recorded as one override. The GitOps manager makes no difference.

use ichor_api::TalosMachine;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::hands::assert_needs_override;
use super::stage::on_stage;
use super::writes::{WAYS, document, value_of, write};

#[test]
fn every_write_with_override_is_admitted_and_records_the_user() {
    on_stage(async |stage| {
        stage.grant().await;
        let before = stage.overrides().await.len();
        let events = async || {
            let all = stage.events("m1").await.into_iter();
            all.filter(|note| note == "update m1 by editor under override")
                .count()
        };
        let noted = events().await;
        for (count, (way, args)) in WAYS.iter().enumerate() {
            let ran = write(stage, way, args, &[]).await;
            assert_eq!(ran.code, 0, "{way}: {ran:?}");
            let written = stage.written("m1").await.to_string();
            assert!(
                written.contains(&format!(r#":"{}""#, value_of(way))),
                "{way}: {written}"
            );
            let new = stage.new_overrides(before, count + 1).await;
            let told = new.last().unwrap();
            assert_eq!(
                (
                    told.verb.as_str(),
                    told.kind.as_str(),
                    told.name.as_str(),
                    told.user.as_str()
                ),
                ("update", "TalosMachine", "m1", "editor"),
                "{way}"
            );
            assert_eq!(new.len(), count + 1, "{way}: {new:?}");
        }
        assert_eq!(events().await, noted + WAYS.len());
        // A write that is never stored is not recorded as an override.
        let theirs = document(stage, "x", "conflict").await;
        let apply = ["apply", "--server-side", "--field-manager=other", "-f", "-"];
        let ran = stage.kubectl_with("editor", &apply, &theirs).await;
        assert!(ran.code == 1 && ran.stderr.contains("conflict"), "{ran:?}");
        let last = ["annotate", "tm", "m1", "--overwrite", "x=last"];
        assert_eq!(stage.kubectl("editor", &last).await.code, 0);
        let new = stage.new_overrides(before, WAYS.len() + 1).await;
        assert_eq!(new.len(), WAYS.len() + 1, "{new:?}");
    });
}

#[test]
fn kubectl_edit_is_gated_and_recorded() {
    on_stage(async |stage| {
        // The tests' editor adds a label below `labels:`, so that key must exist.
        let exempt = stage.git().controller().await.unwrap();
        let machines: Api<TalosMachine> = Api::namespaced(exempt, "default");
        let some = Patch::Merge(json!({"metadata": {"labels": {"own": "some"}}}));
        let params = PatchParams::default();
        machines.patch("m1", &params, &some).await.unwrap();
        let edit = ["edit", "tm", "m1"];
        let refused = stage.kubectl("editor", &edit).await;
        assert_needs_override(&refused, "editor", "m1");
        stage.grant().await;
        let before = stage.overrides().await.len();
        let ran = stage.kubectl("editor", &edit).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(stage.written("m1").await["labels"]["x"], "edit");
        assert_eq!(stage.new_overrides(before, 1).await[0].user, "editor");
    });
}

#[test]
fn dry_run_is_not_recorded() {
    on_stage(async |stage| {
        stage.grant().await;
        let before = stage.overrides().await.len();
        let stood = stage.written("m1").await;
        for (way, args) in WAYS {
            let ran = write(stage, way, args, &["--dry-run=server"]).await;
            assert_eq!(ran.code, 0, "{way}: {ran:?}");
        }
        assert_eq!(stage.written("m1").await, stood);
        // A dry run is not recorded even if the same change is soon made to a newer version of the
        // object. Each real write counts once.
        let same = ["annotate", "tm", "m1", "--overwrite", "x=0"];
        let mut dry = same.to_vec();
        dry.push("--dry-run=server");
        assert_eq!(stage.kubectl("editor", &dry).await.code, 0);
        let exempt = stage.git().controller().await.unwrap();
        let machines: Api<TalosMachine> = Api::namespaced(exempt, "default");
        let other = Patch::Merge(json!({"metadata": {"labels": {"own": "other"}}}));
        let params = PatchParams::default();
        machines.patch("m1", &params, &other).await.unwrap();
        for count in 0..10 {
            // Keep the annotation, so that a pending check for the dry run would still find it.
            let value = format!("x={count}");
            let what = if count == 0 { "annotate" } else { "label" };
            let write = [what, "tm", "m1", "--overwrite", &value];
            assert_eq!(stage.kubectl("editor", &write).await.code, 0);
            let new = stage.new_overrides(before, count + 1).await;
            assert_eq!(new.len(), count + 1, "{new:?}");
        }
    });
}
