//! The agent runs on the machines that it manages and depends on their API servers.

mod api_server;

use ichor_test_env::{SOON, TestEnv};

async fn kubectl(env: &TestEnv, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(SOON, env.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", env.picture().await);
    };
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}
