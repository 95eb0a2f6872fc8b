//! Tests rolling reboots. Boots are held and released by the tests, so no result depends on timing.

use ichor_test_env::TestEnv;

/// Requests a reboot, and returns the name of its operation.
pub async fn reboot(env: &TestEnv, arguments: &str) -> String {
    let line = format!("ichor reboot {arguments} --queue -o name");
    let ran = env.kubectl(&line.split(' ').collect::<Vec<_>>()).await;
    let Some((_, name)) = ran.stdout.trim().split_once('/') else {
        panic!("{line}: {ran:?}");
    };
    name.to_owned()
}
