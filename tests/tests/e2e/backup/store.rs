//! The S3 client against a server, without a cluster.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::sync::Arc;

use http::Method;
use ichor_backup::catalog::{self, Catalog, Owner};
use ichor_backup::store::{Cause, Config, Error, Store};
use ichor_tests::s3::{Fault, S3Server};
use ichor_tests::secrets::told;
use serde_json::json;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

async fn start() -> (TempDir, S3Server, Store) {
    let directory = tempfile::tempdir().unwrap();
    let server = S3Server::start(directory.path(), Ipv4Addr::LOCALHOST.into())
        .await
        .unwrap();
    let store = Store::new(&server.config()).unwrap();
    (directory, server, store)
}

async fn upload(store: &Store, key: &str) -> Result<(), Error> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"data").unwrap();
    store.upload(key, file, 4).await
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
        let manifest = json!({
            "version": 1, "key": key, "size": 4, "cluster": "demo", "clusterIdentity": "ca", "takenAt": time,
            "trigger": "Manual", "machine": "", "talosVersion": "", "etcdVersion": "", "recipients": [],
            "snapshot": ichor_backup::snapshot::Summary::default(),
        });
        let mut catalog = Catalog::read(&store, &owner, 10).await.unwrap();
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
        "host",
        "user-agent",
        "x-amz-content-sha256",
        "x-amz-date",
    ];
    assert_eq!(Vec::from_iter(server.headers()), expected);
}

#[tokio::test]
async fn snapshots_of_talos_backup_are_listed_by_their_time() {
    let (_directory, _server, store) = start().await;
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
    for (config, code) in [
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

#[tokio::test]
async fn https_trusts_only_the_configured_certificate() {
    let (_directory, server, _) = start().await;
    let [own, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let key = own.signing_key.serialize_der().try_into().unwrap();
    let tls = rustls::ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let endpoint = Some(format!("https://{}", listener.local_addr().unwrap()));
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
    let trusting = |ca| {
        Store::new(&Config {
            endpoint: endpoint.clone(),
            ca: Some(ca),
            ..server.config()
        })
        .unwrap()
    };
    let error = upload(&trusting(other.cert.pem()), "p/a")
        .await
        .unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
    let store = trusting(own.cert.pem());
    upload(&store, "p/b").await.unwrap();
    assert_eq!(store.list("p").await.unwrap().len(), 1);
}
