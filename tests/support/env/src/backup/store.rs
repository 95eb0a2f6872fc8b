//! Helpers for the tests of the S3 client.

use std::net::Ipv4Addr;

use ichor_backup::store::Store;
use ichor_bed::s3::S3Server;
use tempfile::TempDir;

pub async fn start() -> (TempDir, S3Server, Store) {
    let directory = tempfile::tempdir().unwrap();
    let server = S3Server::start(directory.path(), Ipv4Addr::LOCALHOST.into())
        .await
        .unwrap();
    let store = Store::new(&server.config()).unwrap();
    (directory, server, store)
}
