//! Creation, publication and renewal of the webhook's own CA.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ichor_fake_kubernetes::resources::{SECRET, WEBHOOKS};
use ichor_webhook::server::serve_tls;
use ichor_webhook::tls::authority::{Authority, Lifetimes};
use ichor_webhook::{Webhook, router};
use jiff::{SignedDuration, Timestamp};
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::support::tls::*;
use crate::support::{EVE, FakeApi, Fault, control_plane, review};

const SECRET_NAME: &str = "ichor-webhook-tls";
const DAY: SignedDuration = SignedDuration::from_hours(24);
const LONG: Duration = Duration::from_mins(1);

fn start() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().expect("a time")
}

async fn overlap() {
    tokio::time::advance(Duration::from_mins(11)).await;
}

/// A published CA, and a replica that serves a certificate signed by it.
async fn started() -> (FakeApi, Clock, Ca, Replica) {
    let (api, clock) = (api(), Clock::at(start()));
    let (mut ca, mut replica) = (Ca::new(&api, &clock), Replica::new(&api, &clock));
    ca.pass().await.expect("published");
    replica.pass().await.expect("signed");
    (api, clock, ca, replica)
}

fn signs(api: &FakeApi) -> Value {
    api.get(SECRET, "ichor-system", SECRET_NAME)
        .expect("secret")["data"]["ca.crt"]
        .clone()
}

#[tokio::test(start_paused = true)]
async fn replicas_sign_with_the_published_ca_without_writing() {
    let (api, clock) = (api(), Clock::at(start()));
    let (mut one, mut two) = (Replica::new(&api, &clock), Replica::new(&api, &clock));
    let error = one.pass().await.expect_err("nobody has made it yet");
    assert!(
        error.contains("kubectl logs -n ichor-system deployment/ichor-webhook-ca"),
        "{error}"
    );
    Ca::new(&api, &clock).pass().await.expect("published");
    api.requests().clear();
    one.pass().await.expect("one");
    two.pass().await.expect("two");
    assert!(api.has_only_reads());
    assert_eq!(certificates_in(&published(&api)), 1);
    for replica in [&one, &two] {
        verifies(&api, &replica.certificates, start()).expect("verifies");
    }
    let leaf = |r: &Replica| r.certificates.current().expect("served").leaf().to_vec();
    assert_ne!(leaf(&one), leaf(&two), "each has a key of its own");
}

#[tokio::test(start_paused = true)]
async fn only_entries_for_the_ichor_service_get_the_bundle() {
    let (api, ..) = started().await;
    let bundles = bundles(&api);
    assert!(bundles[0].is_some() && bundles[0] == bundles[2]);
    assert_eq!(bundles[1], None, "the stranger's entry");
}

#[tokio::test(start_paused = true)]
async fn bundle_is_restored_after_the_configuration_is_replaced() {
    let (api, _, mut ca, _) = started().await;
    let before = published(&api);
    api.requests().clear();
    ca.pass().await.expect("passes");
    assert!(api.has_only_reads(), "nothing to write");
    let mut reordered = configuration();
    reordered["webhooks"]
        .as_array_mut()
        .expect("list")
        .reverse();
    api.put(reordered);
    assert_eq!(bundles(&api), [None, None, None]);
    ca.pass().await.expect("passes");
    assert_eq!(bundles(&api), [Some(before.clone()), None, Some(before)]);
}

#[tokio::test(start_paused = true)]
async fn cert_manager_injection_disables_publishing() {
    let (api, clock) = (api(), Clock::at(start()));
    api.edit(WEBHOOKS, "", "ichor", |c| {
        c["metadata"]["annotations"] = json!({"cert-manager.io/inject-ca-from": "x/y"});
    });
    Ca::new(&api, &clock).pass().await.expect("passes");
    assert_eq!(bundles(&api), [None, None, None]);
    assert!(api.list(SECRET).is_empty());
}

#[tokio::test(start_paused = true)]
async fn leaf_is_renewed_at_half_its_lifetime() {
    let (api, clock, _, mut replica) = started().await;
    let expiry = |r: &Replica| r.certificates.current().expect("served").not_after;
    let first = expiry(&replica);
    assert_eq!(first, start() + DAY * 14);
    clock.goes_to(start() + DAY * 3);
    replica.pass().await.expect("passes");
    assert_eq!(expiry(&replica), first, "not due yet");
    clock.goes_to(start() + DAY * 9);
    replica.pass().await.expect("passes");
    assert_eq!(expiry(&replica), start() + DAY * 23);
    verifies(&api, &replica.certificates, clock.now()).expect("verifies");
}

#[tokio::test(start_paused = true)]
async fn successor_ca_is_published_before_it_signs() {
    let (api, clock, mut ca, mut replica) = started().await;
    let first = signs(&api);
    // Two thirds of the CA's lifetime have passed.
    clock.goes_to(start() + DAY * 250);
    replica.pass().await.expect("passes");
    for _ in 0..2 {
        ca.pass().await.expect("passes");
        assert_eq!(certificates_in(&published(&api)), 2, "and no third is made");
        assert_eq!(signs(&api), first, "not before the overlap is over");
    }
    overlap().await;
    ca.pass().await.expect("passes");
    assert_ne!(signs(&api), first, "it takes over");
    verifies(&api, &replica.certificates, clock.now()).expect("not swapped yet");
    replica.pass().await.expect("passes");
    ca.pass().await.expect("passes");
    verifies(&api, &replica.certificates, clock.now()).expect("swapped");
    assert_eq!(
        certificates_in(&published(&api)),
        2,
        "the old one stays while it is valid"
    );
    clock.goes_to(start() + DAY * 366);
    ca.pass().await.expect("passes");
    replica.pass().await.expect("passes");
    assert_eq!(certificates_in(&published(&api)), 1);
    verifies(&api, &replica.certificates, clock.now()).expect("the old one has expired");
}

#[tokio::test(start_paused = true)]
async fn unpublished_ca_signs_nothing() {
    let (api, clock, mut ca, replica) = started().await;
    let old = signs(&api);
    clock.goes_to(start() + DAY * 250);
    api.fail("validatingwebhookconfigurations", Fault::Status(403));
    for _ in 0..3 {
        let error = ca.pass().await.expect_err("not published");
        assert!(
            error.contains("ValidatingWebhookConfiguration ichor") && error.contains("403"),
            "{error}"
        );
        overlap().await;
    }
    assert_eq!(signs(&api), old);
    api.heal();
    ca.pass().await.expect("published");
    assert_eq!(signs(&api), old);
    verifies(&api, &replica.certificates, start() + DAY * 9).expect("the old one still verifies");
}

#[tokio::test(start_paused = true)]
async fn deleted_or_corrupt_secret_is_recreated_without_downtime() {
    let other = Authority::generate(start(), Duration::from_hours(24)).expect("generated");
    let leaf = other
        .leaf(NAME, start(), Duration::from_hours(1))
        .expect("a leaf");
    for (name, data) in [
        ("deleted", None),
        ("empty", Some(data(&[]))),
        ("no PEM", Some(data(&[("ca.crt", "x"), ("ca.key", "y")]))),
        ("no key", Some(data(&[("ca.crt", other.certificate())]))),
        (
            "a leaf",
            Some(data(&[("ca.crt", &leaf.0), ("ca.key", &leaf.1)])),
        ),
    ] {
        let (api, clock, mut ca, mut replica) = started().await;
        match data {
            None => api.clear(SECRET),
            Some(data) => api.edit(SECRET, "ichor-system", SECRET_NAME, |s| s["data"] = data),
        }
        replica.pass().await.expect_err(name);
        verifies(&api, &replica.certificates, clock.now()).expect(name);
        // The publisher may have restarted and lost its state.
        if name == "deleted" {
            ca = Ca::new(&api, &clock);
        }
        ca.pass().await.expect(name);
        verifies(&api, &replica.certificates, clock.now()).expect(name);
        replica.pass().await.expect(name);
        verifies(&api, &replica.certificates, clock.now()).expect(name);
    }
}

#[tokio::test(start_paused = true)]
async fn expired_ca_is_replaced_but_a_slow_clock_changes_nothing() {
    let (api, clock, mut ca, mut replica) = started().await;
    let before = signs(&api);
    clock.goes_to(start() - DAY * 400);
    ca.pass().await.expect("nothing is due");
    let error = Replica::new(&api, &clock).pass().await;
    let error = error.expect_err("its clock is behind");
    assert!(
        error.contains("ca.crt") && error.contains(&clock.now().to_string()),
        "{error}"
    );
    assert_eq!(signs(&api), before);
    clock.goes_to(start() + DAY * 400);
    ca.pass().await.expect("made anew");
    assert_ne!(signs(&api), before);
    replica.pass().await.expect("signed");
    verifies(&api, &replica.certificates, clock.now()).expect("verifies");
}

#[tokio::test(start_paused = true)]
async fn an_hour_of_clock_skew_is_tolerated() {
    let (api, hour) = (api(), SignedDuration::from_hours(1));
    let (early, late) = (Clock::at(start() - hour), Clock::at(start() + hour));
    Ca::new(&api, &late).pass().await.expect("published");
    for clock in [early, late] {
        let mut replica = Replica::new(&api, &clock);
        replica.pass().await.expect("signed");
        for now in [start() - hour, start(), start() + hour] {
            verifies(&api, &replica.certificates, now).expect("verifies");
        }
    }
}

fn data(pairs: &[(&str, &str)]) -> Value {
    use base64::Engine as _;
    let encode = |text: &str| json!(base64::engine::general_purpose::STANDARD.encode(text));
    Value::Object(
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), encode(v)))
            .collect(),
    )
}

#[tokio::test]
async fn readiness_requires_an_unexpired_certificate() {
    let api = api();
    api.fail("/secrets", Fault::Status(403));
    let webhook = Webhook::bind(&config(), api.client()).expect("binds");
    let ready = webhook.readiness();
    assert_eq!(
        ready.check(),
        Err("the webhook has no certificate yet".into())
    );
    let shutdown = CancellationToken::new();
    let serving = tokio::spawn(webhook.serve(shutdown.clone()));
    wait("the cause is told", || {
        ready
            .check()
            .is_err_and(|why| why.contains("Secret ichor-system/ichor-webhook-tls"))
    })
    .await;
    api.heal();
    let clock = Clock::at(Timestamp::now());
    Ca::new(&api, &clock).pass().await.expect("published");
    wait("ready", || ready.check().is_ok()).await;
    let in_days = |days: i32| Timestamp::now() + DAY * days;
    assert_eq!(ready.check_at(in_days(13)), Ok(()));
    let expired = ready.check_at(in_days(15)).expect_err("expired");
    assert!(
        expired.starts_with("the webhook's certificate expired at "),
        "{expired}"
    );
    shutdown.cancel();
    tokio::time::timeout(LONG, serving)
        .await
        .expect("ends")
        .expect("no panic")
        .expect("served");
}

async fn wait(what: &str, is_so: impl Fn() -> bool) {
    let until = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG, until)
        .await
        .unwrap_or_else(|_| panic!("{what}: not within a minute"));
}

/// One review over TLS, verified against `bundle`.
async fn call(address: std::net::SocketAddr, bundle: &[u8]) -> std::io::Result<Value> {
    let connector = tokio_rustls::TlsConnector::from(Arc::new(client(bundle)));
    let name = ServerName::try_from(NAME).expect("a name");
    let mut stream = connector
        .connect(name, TcpStream::connect(address).await?)
        .await?;
    let body = review(
        "DELETE",
        "talosmachines",
        EVE,
        Some(&control_plane("cp-1", 1)),
        None,
    )
    .to_string();
    let head = format!(
        "POST /validate HTTP/1.1\r\nHost: {NAME}\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    let text = String::from_utf8_lossy(&answer);
    let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    serde_json::from_str(body).map_err(std::io::Error::other)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connection_blocks_neither_requests_nor_shutdown() {
    let api = api();
    let clock = Clock::at(Timestamp::now());
    Ca::new(&api, &clock).pass().await.expect("published");
    let webhook = Webhook::bind(&config(), api.client()).expect("binds");
    let (address, ready) = (webhook.address(), webhook.readiness());
    let shutdown = CancellationToken::new();
    let serving = tokio::spawn(webhook.serve(shutdown.clone()));
    wait("ready", || ready.check().is_ok()).await;
    let silent = TcpStream::connect(address).await.expect("connects");
    let answer = tokio::time::timeout(LONG, call(address, &published(&api)))
        .await
        .expect("answered beside the silent one")
        .expect("answered");
    assert_eq!(answer["response"]["allowed"], true);
    let stranger =
        Authority::generate(Timestamp::now(), Duration::from_hours(24)).expect("generated");
    call(address, stranger.certificate().as_bytes())
        .await
        .expect_err("not verified by another authority");
    shutdown.cancel();
    tokio::time::timeout(LONG, serving)
        .await
        .expect("ends")
        .expect("no panic")
        .expect("served");
    drop(silent);
}

/// Clients continuously read the published bundle, connect, verify and send a review while the CA
/// is rotated several times. Between two passes, every client completes at least one round that
/// began after the first pass, just as API servers see a new bundle within the overlap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_under_load_fails_no_call() {
    const CLIENTS: usize = 4;
    let api = api();
    // Certificates are backdated by a day, so a one-hour CA is due for rotation immediately: passes
    // alternate between creating a successor and activating it.
    let lifetimes = Lifetimes {
        authority: Duration::from_hours(1),
        overlap: Duration::from_millis(1),
        ..Lifetimes::default()
    };
    let clock = Clock::at(Timestamp::now());
    let mut ca = Ca::with(&api, &clock, lifetimes);
    let mut replica = Replica::new(&api, &clock);
    ca.pass().await.expect("published");
    replica.pass().await.expect("signed");
    let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("binds");
    listener.set_nonblocking(true).expect("nonblocking");
    let address = listener.local_addr().expect("an address");
    let shutdown = CancellationToken::new();
    let serving = tokio::spawn(serve_tls(
        listener,
        replica.certificates.clone(),
        router(api.judge()),
        shutdown.clone(),
    ));

    let stop = Arc::new(AtomicBool::new(false));
    let rounds: Arc<Vec<AtomicU64>> = Arc::new((0..CLIENTS).map(|_| AtomicU64::new(0)).collect());
    let clients: Vec<_> = (0..CLIENTS)
        .map(|n| {
            let (api, stop, rounds) = (api.clone(), stop.clone(), rounds.clone());
            tokio::spawn(async move {
                while !stop.load(Ordering::SeqCst) {
                    call(address, &published(&api)).await?;
                    rounds[n].fetch_add(1, Ordering::SeqCst);
                }
                Ok::<_, std::io::Error>(())
            })
        })
        .collect();
    let alive = |clients: &[tokio::task::JoinHandle<_>]| {
        clients
            .iter()
            .all(|c: &tokio::task::JoinHandle<std::io::Result<()>>| !c.is_finished())
    };
    let mut seen = Vec::new();
    for rotation in 1..=6 {
        for _ in 0..2 {
            ca.pass().await.expect("published");
            replica.pass().await.expect("signed");
            let before: Vec<u64> = rounds.iter().map(|r| r.load(Ordering::SeqCst)).collect();
            wait("every client goes on", || {
                !alive(&clients)
                    || rounds
                        .iter()
                        .zip(&before)
                        .all(|(r, b)| r.load(Ordering::SeqCst) >= b + 2)
            })
            .await;
        }
        seen.push(signs(&api));
        assert!(alive(&clients), "a client failed in rotation {rotation}");
    }
    stop.store(true, Ordering::SeqCst);
    for client in clients {
        client.await.expect("no panic").expect("no call failed");
    }
    seen.dedup();
    assert_eq!(
        seen.len(),
        6,
        "each rotation put another authority in charge"
    );
    shutdown.cancel();
    tokio::time::timeout(LONG, serving)
        .await
        .expect("ends")
        .expect("no panic")
        .expect("served");
}
