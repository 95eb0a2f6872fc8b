//! Compares the forms that Ichor expects Talos to reject together with Talos' validation.

use std::collections::BTreeSet;
use std::process::Stdio;

use ichor_machine_config::forms::conflicts;
use ichor_machine_config::schema::{self, LEGACY, Type};
use rand::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::conformance::program;
use crate::merge::generator::{Generator, leaves, text};

#[derive(Deserialize)]
struct Verdict {
    unreadable: String,
    rejected: BTreeSet<String>,
}

async fn verdicts(configs: &[String]) -> Vec<Verdict> {
    let mut talos = program(&["validate"]).await;
    let talos = talos.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut talos = talos.spawn().unwrap();
    let input = serde_json::to_vec(configs).unwrap();
    talos.stdin.take().unwrap().write_all(&input).await.unwrap();
    let output = talos.wait_with_output().await.unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

fn kinds() -> impl Iterator<Item = &'static Type> {
    schema::newest_tested()
        .children
        .iter()
        .filter(|kind| kind.name != LEGACY)
}

fn empty(kind: &Type, name: &str) -> Value {
    let mut document = json!({"apiVersion": LEGACY, "kind": kind.name});
    if kind.is("named") {
        document["name"] = name.into();
    }
    document
}

/// A v1alpha1 document around the field `focus`, and a share of all kinds of documents.
fn mixture(seed: u64, focus: &[&'static str], density: f64, share: f64) -> String {
    let mut generator = Generator::new(seed, density);
    let mut fields = generator.document(focus);
    fields["version"] = LEGACY.into();
    fields["machine"]["type"] = "controlplane".into();
    // Talos ignores a name server that is not an address.
    if let Some(Value::Array(servers)) = fields.pointer_mut("/machine/network/nameservers") {
        servers.fill("192.0.2.53".into());
    }
    let mut config = text(&fields);
    for kind in kinds() {
        let random = &mut generator.random;
        let mut document = empty(kind, &kind.name.to_lowercase());
        match (kind.name, random.random_bool(0.7)) {
            ("ResolverConfig", true) => document["hostDNS"] = json!({"enabled": true}),
            ("VolumeConfig", true) => {
                document["name"] = json!(["STATE", "EPHEMERAL"].choose(random));
                document["encryption"] =
                    json!({"provider": "luks2", "keys": [{"slot": 0, "nodeID": {}}]});
            }
            _ => {}
        }
        if random.random_bool(share) {
            config += &text(&document);
        }
    }
    config
}

#[tokio::test]
async fn fields_and_documents_conflict_as_in_talos() {
    let fields = leaves(schema::newest_tested().child(LEGACY), &[LEGACY]);
    // Each field alone beside all kinds, and then in random company.
    let cases = [(0.0, 1.0), (0.6, 0.4), (0.9, 0.4)].into_iter();
    let cases = cases.flat_map(|case| fields.iter().map(move |focus| (focus, case)));
    let configs: Vec<_> = (0..)
        .zip(cases)
        .map(|(seed, (focus, (density, share)))| mixture(seed, focus, density, share))
        .collect();
    let (mut rejected, mut accepted, mut unreadable) = (0, 0, Vec::new());
    for (config, talos) in configs.iter().zip(verdicts(&configs).await) {
        if !talos.unreadable.is_empty() {
            unreadable.push(talos.unreadable);
            continue;
        }
        let ours: BTreeSet<_> = conflicts(config)
            .into_iter()
            .map(|found| found.document.map)
            .collect();
        assert_eq!(ours, talos.rejected, "{}", config.lines().nth(1).unwrap());
        *(if ours.is_empty() {
            &mut accepted
        } else {
            &mut rejected
        }) += 1;
    }
    println!("the verdicts agree on {accepted} accepted and {rejected} rejected configurations");
    assert!(unreadable.len() < configs.len() / 50, "{unreadable:#?}");
    assert!(accepted > 100 && rejected > 100);
}

#[tokio::test]
async fn documents_with_one_name_conflict_as_in_talos() {
    let named: Vec<_> = kinds().filter(|kind| kind.is("named")).collect();
    let pairs = named.iter().enumerate().flat_map(|(index, first)| {
        let second = named[..index].iter();
        second.map(|second| text(&empty(first, "a")) + &text(&empty(second, "a")))
    });
    let configs: Vec<_> = pairs.collect();
    for (config, talos) in configs.iter().zip(verdicts(&configs).await) {
        let cause = talos.unreadable;
        assert_eq!(
            conflicts(config).is_empty(),
            cause.is_empty(),
            "{config}{cause}"
        );
    }
}
