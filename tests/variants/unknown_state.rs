//! Missing, stale or unreadable inputs block an operation, and `plan` agrees with the agent.

mod selectors;

use ichor_test_env::TestEnv;
use serde_json::Value;

/// Runs a kubectl command, such as `apply`, on a file of `objects`.
async fn with_objects(env: &TestEnv, command: &str, objects: &[Value]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    for object in objects {
        serde_json::to_writer(&file, object).unwrap();
    }
    let mut arguments: Vec<_> = command.split(' ').collect();
    arguments.extend(["-f", file.path().to_str().unwrap()]);
    let ran = env.kubectl(&arguments).await;
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
}
