//! Runs the commands that a user types: the real plugin, and the few kubectl and talosctl commands
//! that its advice contains.

use clap::CommandFactory as _;
use kubectl_ichor::cli::{self, Cli, Timeout};
use kubectl_ichor::io::{Env, Io};
use kubectl_ichor::session::Session;
use serde_json::{Value, json};

use super::World;
use crate::api::resources::{NODE, Resource};
use crate::clock;

#[derive(Debug)]
pub struct Output {
    pub code: u8,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    pub fn text(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }
}

impl World {
    /// Runs a command line, confirms its prompt, and records it.
    pub async fn run_command(&self, line: &str) -> Output {
        let output = self.run_quietly(line).await;
        self.note(format_args!(
            "$ {line} (exit {})\n{}",
            output.code,
            output.text().trim_end()
        ));
        output
    }

    /// Runs a command line that must succeed, and returns its output.
    pub async fn types(&self, line: &str) -> String {
        let output = self.run_command(line).await;
        assert_eq!(output.code, 0, "{}", self.journal());
        output.text()
    }

    pub async fn run_quietly(&self, line: &str) -> Output {
        let words = shlex::split(line).unwrap();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let result = match words.as_slice() {
            ["kubectl", "ichor", arguments @ ..] => return Box::pin(self.plugin(arguments)).await,
            ["kubectl", arguments @ ..] => self.kubectl(arguments),
            ["echo", object, "|", "kubectl", "create", ..] => {
                let object: Value = serde_json::from_str(object).unwrap();
                let resource = Resource::named(object["kind"].as_str().unwrap()).unwrap();
                self.api.create(resource, "default", object);
                Some(())
            }
            ["talosctl", "-n", address, arguments @ ..] => self.talosctl(address, arguments).await,
            _ => None,
        };
        let stderr = result.map_or("the command or its object is unknown", |()| "");
        Output {
            code: result.map_or(1, |()| 0),
            stdout: String::new(),
            stderr: stderr.to_owned(),
        }
    }

    async fn plugin(&self, arguments: &[&str]) -> Output {
        let parse = |extra: &[&str]| {
            let words = ["kubectl-ichor"].iter().chain(arguments).chain(extra);
            cli::parsed(Cli::command(), words.map(Into::into).collect())
        };
        let cli = match parse(&["--yes"]).or_else(|_| parse(&[])) {
            Ok(cli) => cli,
            Err(error) => {
                return Output {
                    code: 2,
                    stdout: String::new(),
                    stderr: error.to_string(),
                };
            }
        };
        let client = self.client_while(|| true);
        let session = Session::over(
            client,
            "default".into(),
            "simulation".into(),
            Timeout::default(),
            0,
        );
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let mut io = Io::new(&mut stdout, &mut stderr, std::io::empty());
        let ended = kubectl_ichor::dispatch(&cli, session, &Env::default(), &mut io).await;
        let code = ended.unwrap_or_else(|error| {
            io.note(&error.render());
            error.exit_code()
        });
        drop(io);
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Output {
            code,
            stdout,
            stderr,
        }
    }

    fn kubectl(&self, arguments: &[&str]) -> Option<()> {
        let flag = |name: &str| {
            arguments
                .iter()
                .skip_while(|word| **word != name)
                .nth(1)
                .copied()
        };
        let (verb, kind, name) = match arguments {
            ["get" | "describe" | "logs", ..] => return Some(()),
            ["uncordon", name, ..] => ("uncordon", NODE.plural, *name),
            [verb, object, ..] if let Some((kind, name)) = object.split_once('/') => {
                (*verb, kind, name)
            }
            [verb, kind, name, ..] => (*verb, *kind, *name),
            _ => return None,
        };
        let resource = Resource::named(kind)?;
        let namespace = if resource.is_namespaced {
            flag("-n").unwrap_or("default")
        } else {
            ""
        };
        let object = self.api.get(resource, namespace, name)?;
        let patch = match verb {
            "delete" => {
                self.api
                    .delete(resource, &object, arguments.contains(&"--force"));
                return Some(());
            }
            "uncordon" => json!({"spec": {"unschedulable": null}}),
            "patch" => serde_json::from_str(flag("-p")?).ok()?,
            "scale" => {
                let replicas = arguments
                    .iter()
                    .find_map(|word| word.strip_prefix("--replicas="))?;
                json!({"spec": {"replicas": replicas.parse::<u32>().ok()?}})
            }
            "annotate" => {
                let pairs = arguments
                    .iter()
                    .filter(|word| !word.starts_with('-'))
                    .filter_map(|word| word.split_once('='));
                json!({"metadata": {"annotations": pairs.collect::<Value>()}})
            }
            _ => return None,
        };
        self.api.patch(resource, &object, &patch);
        Some(())
    }

    async fn talosctl(&self, address: &str, arguments: &[&str]) -> Option<()> {
        let machine = self
            .sim
            .nodes()
            .iter()
            .find(|m| m.address().to_string() == address)?;
        match arguments {
            ["logs" | "dmesg", ..] | ["service", "etcd"] => {}
            ["service", "kubelet", "restart"] => {
                self.faults().hung_boots.remove(&machine.now().boot_id);
            }
            ["reboot"] => {
                self.cut_power(&machine.name).await;
                clock::seconds(1).await;
                self.restore_power(&machine.name).await;
            }
            _ => return None,
        }
        Some(())
    }
}
