//! Tests that each way to write is recorded as one override. The GitOps manager makes no difference.

use ichor_api::TalosMachine;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::reset::with_reset;
use super::writes::{WAYS, document, value_of, write};
use crate::beds::ARGO_CD;

#[test]
fn every_write_with_override_is_admitted_and_records_the_user() {
    with_reset(&ARGO_CD, async |env| {
        env.grant().await;
        let before = env.overrides().await.len();
        let events = async || {
            let all = env.events("m1").await.into_iter();
            all.filter(|note| note == "update m1 by editor under override")
                .count()
        };
        let noted = events().await;
        for (count, (way, args)) in WAYS.iter().enumerate() {
            let ran = write(env, way, args, &[]).await;
            assert_eq!(ran.code, 0, "{way}: {ran:?}");
            let written = env.written("m1").await.to_string();
            assert!(
                written.contains(&format!(r#":"{}""#, value_of(way))),
                "{way}: {written}"
            );
            let new = env.new_overrides(before, count + 1).await;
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
        let theirs = document(env, "x", "conflict").await;
        let apply = ["apply", "--server-side", "--field-manager=other", "-f", "-"];
        let ran = env.kubectl_with("editor", &apply, &theirs).await;
        assert!(ran.code == 1 && ran.stderr.contains("conflict"), "{ran:?}");
        let last = ["annotate", "tm", "m1", "--overwrite", "x=last"];
        assert_eq!(env.kubectl_as("editor", &last).await.code, 0);
        let new = env.new_overrides(before, WAYS.len() + 1).await;
        assert_eq!(new.len(), WAYS.len() + 1, "{new:?}");
    });
}

#[test]
fn kubectl_edit_is_gated_and_recorded() {
    with_reset(&ARGO_CD, async |env| {
        // The tests' editor adds a label below `labels:`, so that key must exist.
        let exempt = env.git().controller().await.unwrap();
        let machines: Api<TalosMachine> = Api::namespaced(exempt, "default");
        let some = Patch::Merge(json!({"metadata": {"labels": {"own": "some"}}}));
        let params = PatchParams::default();
        machines.patch("m1", &params, &some).await.unwrap();
        let edit = ["edit", "tm", "m1"];
        let refused = env.kubectl_as("editor", &edit).await;
        env.assert_needs_override(&refused, "editor", "m1");
        env.grant().await;
        let before = env.overrides().await.len();
        let ran = env.kubectl_as("editor", &edit).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(env.written("m1").await["labels"]["x"], "edit");
        assert_eq!(env.new_overrides(before, 1).await[0].user, "editor");
    });
}

#[test]
fn dry_run_is_not_recorded() {
    with_reset(&ARGO_CD, async |env| {
        env.grant().await;
        let before = env.overrides().await.len();
        let stood = env.written("m1").await;
        for (way, args) in WAYS {
            let ran = write(env, way, args, &["--dry-run=server"]).await;
            assert_eq!(ran.code, 0, "{way}: {ran:?}");
        }
        assert_eq!(env.written("m1").await, stood);
        // A dry run is not recorded even if the same change is soon made to a newer version of the
        // object. Each real write counts once.
        let same = ["annotate", "tm", "m1", "--overwrite", "x=0"];
        let mut dry = same.to_vec();
        dry.push("--dry-run=server");
        assert_eq!(env.kubectl_as("editor", &dry).await.code, 0);
        let exempt = env.git().controller().await.unwrap();
        let machines: Api<TalosMachine> = Api::namespaced(exempt, "default");
        let other = Patch::Merge(json!({"metadata": {"labels": {"own": "other"}}}));
        let params = PatchParams::default();
        machines.patch("m1", &params, &other).await.unwrap();
        for count in 0..10 {
            // Keep the annotation, so that a pending check for the dry run would still find it.
            let value = format!("x={count}");
            let what = if count == 0 { "annotate" } else { "label" };
            let write = [what, "tm", "m1", "--overwrite", &value];
            assert_eq!(env.kubectl_as("editor", &write).await.code, 0);
            let new = env.new_overrides(before, count + 1).await;
            assert_eq!(new.len(), count + 1, "{new:?}");
        }
    });
}
