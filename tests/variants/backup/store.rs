//! The S3 client against a server, without a cluster.
//!
//! Needs an S3 server: the timeouts depend on real socket buffers.

use std::time::Duration;

use http::Method;
use ichor_backup::store::Cause;
use ichor_bed::s3::Fault;
use ichor_test_env::backup::store::start;

#[tokio::test]
async fn a_slow_upload_completes_and_a_stalled_one_fails() {
    let attempt = async |fault, size| {
        let (_directory, server, store) = start().await;
        server.set_fault(Some(fault));
        let file = tempfile::tempfile().unwrap();
        file.set_len(size).unwrap();
        let upload = tokio::time::timeout(Duration::from_mins(3), store.upload("k", file, size));
        upload.await.unwrap().map_err(|error| error.to_string())
    };
    // The small upload fits in the socket buffers, and the large one does not.
    let (slow, small, large) = tokio::join!(
        attempt(Fault::Slow(11_000), 1 << 20),
        attempt(Fault::Stall(Method::PUT), 4),
        attempt(Fault::Stall(Method::PUT), 64 << 20),
    );
    assert_eq!(slow, Ok(()));
    let stalled = Err(format!("failed to upload the backup: {}", Cause::Stalled));
    assert_eq!([&small, &large], [&stalled; 2]);
}
