//! A serving certificate read from a folder.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ichor_webhook::metrics::Metrics;
use ichor_webhook::tls::authority::Authority;
use ichor_webhook::tls::{Certificates, Keeper};
use ichor_webhook::{TlsSource, WebhookConfig};
use jiff::{SignedDuration, Timestamp};

use crate::support::FakeApi;
use crate::support::tls::*;

const HOUR: Duration = Duration::from_hours(1);

fn authority() -> Authority {
    Authority::generate(Timestamp::now(), HOUR * 24).expect("generated")
}

fn write(folder: &Path, pair: &(String, String)) {
    fs::write(folder.join("tls.crt"), &pair.0).expect("written");
    fs::write(folder.join("tls.key"), &pair.1).expect("written");
}

fn keeper(api: &FakeApi, folder: &Path) -> (Keeper, Arc<Certificates>) {
    let certificates = Arc::new(Certificates::new(Metrics::default()));
    let config = WebhookConfig {
        tls: TlsSource::Folder(folder.to_owned()),
        ..config()
    };
    (
        Keeper::new(&config, api.client(), certificates.clone()),
        certificates,
    )
}

fn leaf(certificates: &Certificates) -> Vec<u8> {
    certificates.current().expect("served").leaf().to_vec()
}

#[tokio::test]
async fn changed_certificate_files_are_reloaded() {
    let (api, root) = (api(), tempfile::tempdir().expect("a folder"));
    let authority = authority();
    let pair = || {
        authority
            .leaf(NAME, Timestamp::now(), HOUR)
            .expect("a leaf")
    };
    // Mimic the kubelet's Secret volume: files are links into a directory that is swapped.
    for (version, pair) in [("v1", pair()), ("v2", pair())] {
        fs::create_dir(root.path().join(version)).expect("made");
        write(&root.path().join(version), &pair);
    }
    symlink("v1", root.path().join("..data")).expect("linked");
    for file in ["tls.crt", "tls.key"] {
        symlink(format!("..data/{file}"), root.path().join(file)).expect("linked");
    }
    let (mut keeper, certificates) = keeper(&api, root.path());
    keeper.pass().await.expect("passes");
    let first = leaf(&certificates);
    keeper.pass().await.expect("passes");
    assert_eq!(leaf(&certificates), first);
    symlink("v2", root.path().join("..next")).expect("linked");
    fs::rename(root.path().join("..next"), root.path().join("..data")).expect("swapped");
    keeper.pass().await.expect("passes");
    assert_ne!(leaf(&certificates), first);
    assert!(api.has_only_reads(), "nothing is written");
}

#[tokio::test]
async fn unusable_certificates_are_not_loaded() {
    let (api, root) = (api(), tempfile::tempdir().expect("a folder"));
    let authority = authority();
    let good = authority
        .leaf(NAME, Timestamp::now(), HOUR)
        .expect("a leaf");
    let other = authority
        .leaf(NAME, Timestamp::now(), HOUR)
        .expect("a leaf");
    let past = Timestamp::now() - SignedDuration::from_hours(48);
    let old = Authority::generate(past, HOUR * 40).expect("generated");
    let (mut keeper, certificates) = keeper(&api, root.path());
    let error = keeper.pass().await.expect_err("empty").to_string();
    assert!(error.contains("tls.crt"), "{error}");
    write(root.path(), &good);
    keeper.pass().await.expect("passes");
    let served = leaf(&certificates);
    let mut errors = Vec::new();
    for (name, pair) in [
        ("half written", (good.0.clone(), other.1.clone())),
        (
            "another name",
            authority
                .leaf("other.ichor-system.svc", Timestamp::now(), HOUR)
                .expect("a leaf"),
        ),
        ("expired", old.leaf(NAME, past, HOUR).expect("a leaf")),
        ("garbage", ("x".into(), "y".into())),
        ("no certificate", (String::new(), good.1.clone())),
    ] {
        write(root.path(), &pair);
        let error = keeper.pass().await.expect_err(name).to_string();
        let error = error.replace(root.path().to_str().unwrap(), "/tls");
        let is_time = |word: &str| word.trim_end_matches(',').parse::<Timestamp>().is_ok();
        let words: Vec<_> = error
            .split(' ')
            .map(|w| if is_time(w) { "TIME" } else { w })
            .collect();
        errors.push(format!("{name}: {}", words.join(" ")));
        assert_eq!(leaf(&certificates), served, "{name}");
    }
    insta::assert_snapshot!("unusable_certificates", errors.join("\n"));
    write(root.path(), &other);
    keeper.pass().await.expect("recovers");
    assert_ne!(leaf(&certificates), served);
}
