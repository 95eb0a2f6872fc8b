//! The S3 client against a server, without a cluster.

use std::fs::File;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::sync::Arc;

use http::Method;
use ichor_backup::catalog;
use ichor_backup::catalog::{Catalog, Owner};
use ichor_backup::store::{Cause, Config, Error, Store};
use ichor_bed::s3::{Fault, S3Server};
use ichor_bed::secrets::told;
use ichor_test_env::backup::store::start;
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

async fn upload(store: &Store, key: &str) -> Result<(), Error> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"data").unwrap();
    store.upload(key, file, 4).await
}

fn manifest(key: &str, time: Timestamp) -> Value {
    json!({
        "version": 1, "key": key, "size": 4, "cluster": "demo", "clusterIdentity": "ca", "takenAt": time.to_string(),
        "trigger": "Manual", "machine": "", "talosVersion": "", "etcdVersion": "", "recipients": [],
        "snapshot": ichor_backup::snapshot::Summary::default(),
    })
}

#[tokio::test]
async fn a_failed_upload_is_deleted_only_if_the_store_confirms_that_it_has_no_manifest() {
    let (_directory, server, store) = start().await;
    let owner = Owner {
        prefix: "p".into(),
        cluster: "demo".into(),
        identity: "ca".into(),
    };
    let start: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let at = |week: i64| start + SignedDuration::from_hours(7 * 24 * week);
    let describe = |week| {
        let key = owner.key(at(week));
        let json = manifest(&key, at(week)).to_string();
        std::fs::write(server.path(&format!("{key}.json")), json).unwrap();
    };
    // Weeks 1 and 2 are verified, 3 has failed, the manifest of 4 is not
    // listed, and 5 may be in progress.
    for week in 1..6 {
        let key = owner.key(at(week));
        upload(&store, &key).await.unwrap();
        let file = File::open(server.path(&key)).unwrap();
        file.set_modified(at(week).into()).unwrap();
    }
    describe(1);
    describe(2);
    let mut catalog = Catalog::read(&store, &owner, usize::MAX, at(9))
        .await
        .unwrap();
    describe(4);
    let mut expected = server.keys();

    catalog.prune_failed(&store, 0).await.unwrap();
    let denied = Fault::Refuse(Method::GET, ".json".into(), 403, "AccessDenied");
    server.set_fault(Some(denied));
    catalog.prune_failed(&store, 1).await.unwrap_err();
    assert_eq!(server.keys(), expected);

    server.set_fault(None);
    catalog.prune_failed(&store, 1).await.unwrap();
    expected.retain(|key| *key != owner.key(at(3)));
    assert_eq!(server.keys(), expected);

    // Regular pruning deletes the failed upload too, and the older verified backup.
    upload(&store, &owner.key(at(3))).await.unwrap();
    catalog.prune(&store, 1).await.unwrap();
    expected.retain(|key| !key.starts_with(&owner.key(at(1))));
    assert_eq!(server.keys(), expected);
}

#[tokio::test]
async fn requests_have_only_headers_that_every_store_accepts() {
    let (_directory, server, store) = start().await;
    let owner = Owner {
        prefix: "a b".into(),
        cluster: "demo".into(),
        identity: "ca".into(),
    };
    for time in ["2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"] {
        let key = owner.key(time.parse().unwrap());
        let manifest = manifest(&key, time.parse().unwrap());
        let mut catalog = Catalog::read(&store, &owner, 10, Timestamp::MAX)
            .await
            .unwrap();
        upload(&store, &key).await.unwrap();
        catalog
            .add(&store, serde_json::from_value(manifest).unwrap())
            .await
            .unwrap();
        catalog.prune(&store, 1).await.unwrap();
        assert_eq!(server.keys(), [key.clone(), key + ".json"]);
    }
    let expected = [
        "accept",
        "authorization",
        "content-length",
        "content-md5",
        "host",
        "user-agent",
        "x-amz-content-sha256",
        "x-amz-date",
    ];
    assert_eq!(Vec::from_iter(server.headers()), expected);
}

#[tokio::test]
async fn snapshots_of_talos_backup_are_listed_by_their_time() {
    let (_directory, server, store) = start().await;
    // Fill the first page of the listing.
    std::fs::create_dir(server.path("p")).unwrap();
    for index in 0..1000 {
        std::fs::write(server.path(&format!("p/a+{index}")), "").unwrap();
    }
    let newest_first = [
        "p/my-lab-2026-01-01T01:00:00-08:00.snap",
        "p/my-lab-2026-01-01T08:00:00Z.snap.zst",
        "p/my-lab-2026-01-01T09:00:00+02:00.snap.age",
    ];
    for key in newest_first
        .into_iter()
        .chain(["p/notes.txt", "p2/other.snap"])
    {
        upload(&store, key).await.unwrap();
    }
    let found = catalog::snapshots(&store, "p").await.unwrap();
    assert_eq!(
        found
            .iter()
            .map(|stored| stored.key.as_str())
            .collect::<Vec<_>>(),
        newest_first
    );
    assert!(store.reader(newest_first[2]).await.is_ok());
    assert_eq!(
        catalog::manifest(&store, newest_first[2]).await.unwrap(),
        None
    );

    // talos-backup writes such keys if its prefix ends with a slash.
    let key = "p//my-lab-2026-02-01T00:00:00Z.snap";
    upload(&store, key).await.unwrap();
    assert!(store.reader(key).await.is_ok());
    server.set_fault(Some(Fault::ExtraKey(key)));
    let found = catalog::snapshots(&store, "p").await.unwrap();
    assert!(found.iter().any(|stored| stored.key == key));
}

#[tokio::test]
async fn errors_name_the_cause_but_never_quote_a_response_or_a_signed_url() {
    let (_directory, server, store) = start().await;
    let wrong_key = Config {
        secret_access_key: "wrong".into(),
        ..server.config()
    };
    let wrong_bucket = Config {
        bucket: "other".into(),
        ..server.config()
    };
    let bucket_in_endpoint = Config {
        endpoint: Some(format!("{}/backups", server.endpoint)),
        ..server.config()
    };
    for (config, code) in [
        (
            bucket_in_endpoint,
            "Remove the bucket's name from the endpoint",
        ),
        (wrong_key, "SignatureDoesNotMatch"),
        (wrong_bucket, "NoSuchBucket"),
    ] {
        let error = Store::new(&config).unwrap().list("p").await.unwrap_err();
        assert!(error.to_string().contains(code), "{error}");
    }
    for status in [200, 307, 403, 500] {
        server.set_fault(Some(Fault::Status(Method::GET, status)));
        let result = store.list("p").await;
        assert_eq!(told(&format!("{result:?}")), None);
        // Following the redirect would end with another error.
        assert!(
            status == 200
                || matches!(result, Err(Error::Request(_, Cause::Status(code, _))) if code == status),
            "{result:?}"
        );
    }
    server.set_fault(Some(Fault::Unreachable));
    for error in [
        store.list("p").await.unwrap_err(),
        upload(&store, "k").await.unwrap_err(),
    ] {
        assert!(
            matches!(&error, Error::Request(_, Cause::Connection(cause)) if !cause.contains("://")),
            "{error}"
        );
    }
}

/// Serves `server` over TLS, and returns the endpoint.
async fn with_tls(server: &S3Server, certificate: &Certificate, key: &KeyPair) -> String {
    let key = key.serialize_der().try_into().unwrap();
    let tls = rustls::ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    let backend = server.endpoint.replace("http://", "");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut client) = acceptor.accept(stream).await {
                let mut backend = TcpStream::connect(&backend).await.unwrap();
                tokio::spawn(async move {
                    tokio::io::copy_bidirectional(&mut client, &mut backend).await
                });
            }
        }
    });
    endpoint
}

#[tokio::test]
async fn https_trusts_only_the_configured_certificates() {
    let (_directory, server, _) = start().await;
    // As from `openssl req -x509`: CA:TRUE, and no alternative name.
    let [own, other] = ["own", "other"].map(|name| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    });
    let key = KeyPair::generate().unwrap();
    let issue = |name: &str, year| {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.signed_by(&key, &own).unwrap()
    };
    let (valid, expired, misnamed) = (
        issue("127.0.0.1", 3000),
        issue("127.0.0.1", 2000),
        issue("s3.example", 3000),
    );
    for (certificate, key, ca, refusal) in [
        (own.as_ref(), own.key(), &own, None),
        (own.as_ref(), own.key(), &other, Some("is not trusted")),
        (&valid, &key, &own, None),
        (&valid, &key, &other, Some("is not trusted")),
        (&expired, &key, &own, Some("has expired")),
        (&misnamed, &key, &own, Some("is for another host name")),
    ] {
        let config = Config {
            endpoint: Some(with_tls(&server, certificate, key).await),
            ca: Some(ca.pem()),
            ..server.config()
        };
        let store = Store::new(&config).unwrap();
        let results = [upload(&store, "p/a").await, store.list("p").await.map(drop)];
        for result in results {
            match refusal {
                None => result.unwrap(),
                Some(text) => {
                    let error = result.unwrap_err().to_string();
                    assert!(error.contains(text), "{error}");
                }
            }
        }
    }
}
