//! Follows the README from a checkout, with a registry that requires a password.

use std::time::Instant;

use ichor_bed::cluster::Layout;
use ichor_bed::docs;
use ichor_bed::real_talos::address;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::{report, run, scenario_with};

const REGISTRY: &str = "10.77.0.1:5443";

/// Forwards the connections of `lab:secret` to the lab's registry.
async fn require_password(listener: TcpListener) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut head = vec![0; 4096];
            client.peek(&mut head).await?;
            if String::from_utf8_lossy(&head).contains("Basic bGFiOnNlY3JldA==") {
                let mut registry = TcpStream::connect("10.77.0.1:5000").await?;
                return tokio::io::copy_bidirectional(&mut client, &mut registry)
                    .await
                    .map(drop);
            }
            client.write_all(b"HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"lab\"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await?;
            tokio::io::copy(&mut client, &mut tokio::io::sink())
                .await
                .map(drop)
        });
    }
}

#[test]
fn a_checkout_becomes_a_healthy_cluster_in_observe_mode() {
    scenario_with(Layout::control_planes(1), async |cluster| {
        tokio::spawn(require_password(TcpListener::bind(REGISTRY).await.unwrap()));
        // The lab's registry has no certificate.
        run(cluster, &format!(r#"talosctl -n {} patch machineconfig --patch '{{apiVersion: v1alpha1, kind: RegistryMirrorConfig, name: "{REGISTRY}", endpoints: [{{url: "http://{REGISTRY}"}}]}}'
            mkdir -p .config/containers
            printf '[[registry]]\nlocation = "{REGISTRY}"\ninsecure = true\n' >.config/containers/registries.conf"#, address(1))).await;
        let home = |name: &str, default: &str| {
            std::env::var(name)
                .unwrap_or_else(|_| format!("{}/{default}", std::env::var("HOME").unwrap()))
        };
        let profile = format!(
            "export CARGO_HOME={} RUSTUP_HOME={} CARGO_NET_OFFLINE=true CARGO_INSTALL_ROOT=$HOME PATH=$HOME/bin:$PATH REGISTRY_PASSWORD=secret; cd {}",
            home("CARGO_HOME", ".cargo"),
            home("RUSTUP_HOME", ".rustup"),
            docs::root().display()
        );
        let commands = docs::section("README.md", "Install").unwrap();
        let (started, mut output) = (Instant::now(), String::new());
        for command in &commands {
            let command = command
                .replace("registry.example.com", REGISTRY)
                .replace("=USER", "=lab");
            output = run(cluster, &format!("{profile}; {command}")).await;
            if command.starts_with("kubectl ichor init") {
                let lines = output.lines().skip_while(|line| !line.starts_with("  "));
                let printed: Vec<_> = lines.map_while(|line| line.strip_prefix("  ")).collect();
                run(cluster, &printed.join("\n")).await;
            }
        }
        assert!(
            output.contains("demo: healthy") && output.contains("ObserveMode"),
            "{output}"
        );
        report(
            &format!(
                "{} commands of the README, and the one that init prints",
                commands.len()
            ),
            started,
        );
        let programs = run(
            cluster,
            "bin/ichor-agent restore --help; bin/kubectl-ichor version",
        )
        .await;
        assert!(
            programs.contains("Client Commit: ") && programs.contains(REGISTRY),
            "{programs}"
        );
    });
}
