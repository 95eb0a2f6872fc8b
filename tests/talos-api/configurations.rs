//! Compares the simulator's initial configurations with Talos' generator. `UPDATE=1` rewrites them.

use std::collections::BTreeMap;

use ichor_bed::secrets::KEY;
use regex::Regex;

use crate::conformance::conformance;

const PUBLIC: &str = "c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==";

/// Replaces random values with placeholders, and sets the Kubernetes version of the test bed.
fn normalized(generated: &str) -> String {
    let rules = [
        (
            r"()\|\n +-----BEGIN[^-]+-----[^-]+-----END[^-]+-----",
            PUBLIC,
        ),
        (r"(?m)^( *(?:crt|id|clusterID): ).+$", PUBLIC),
        (
            r#"(?m)^( *(?:key|privateKey|token|secret|[a-zA-Z]+Secret): )[^"\n]+$"#,
            KEY,
        ),
        (r"(?m)(image: .+:)v[0-9.]+$", "v1.36.3"),
    ];
    rules
        .iter()
        .fold(generated.to_owned(), |text, (pattern, value)| {
            Regex::new(pattern)
                .unwrap()
                .replace_all(&text, format!("${{1}}{value}"))
                .into_owned()
        })
}

#[tokio::test]
async fn machines_start_with_the_configurations_that_talos_generates() {
    let generated: BTreeMap<String, Vec<String>> = conformance(&["configurations"]).await;
    for role in ["controlplane", "worker"] {
        let newest = generated[role].last_chunk::<2>().unwrap();
        for (version, text) in ["v1.13", "v1.14"].into_iter().zip(newest) {
            let path = format!(
                "{}/support/fake-talos/src/config/{version}-{role}.yaml",
                env!("CARGO_MANIFEST_DIR")
            );
            let expected = normalized(text);
            if std::fs::read_to_string(&path).unwrap() != expected {
                assert!(
                    std::env::var_os("UPDATE").is_some(),
                    "{path} is outdated. Run this test with UPDATE=1"
                );
                std::fs::write(&path, expected).unwrap();
            }
        }
    }
}
