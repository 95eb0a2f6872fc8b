//! Runs the commands that a user types: the real plugin, and the few kubectl and talosctl commands
//! that its advice contains.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::OsString;
use std::rc::Rc;
use std::time::Duration;

use clap::CommandFactory as _;
use ichor_fake_talos::{Call, Node};
use ichor_lock::Journal;
use ichor_talos::{
    ClientOptions, Network, Partitions, ResetRequest, Stream, TalosClient, TalosConfig,
};
use kubectl_ichor::cli::{self, Cli};
use kubectl_ichor::internal::{Env, Error, Io, Session, Size, Timeout};
use serde_json::{Value, json};

use super::{Invariant, World};
use crate::api::User;
use crate::api::resources::{NODE, Resource};
use crate::clock;

#[derive(Debug)]
pub struct Output {
    pub code: u8,
    pub stdout: String,
    pub stderr: String,
}

/// The answer to a prompt, and the size.
type Terminal<'a> = (&'a str, fn() -> Option<Size>);

impl Output {
    pub fn text(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }
}

/// Parses each command line once. Building the parser takes longer than most commands.
fn parse(arguments: &[&str]) -> Result<Rc<Cli>, String> {
    type Parsed = HashMap<Vec<OsString>, Result<Rc<Cli>, String>>;
    thread_local!(static PARSED: RefCell<Parsed> = RefCell::default());
    let words = ["kubectl-ichor"].iter().chain(arguments).map(Into::into);
    PARSED.with_borrow_mut(|all| {
        let entry = all.entry(words.collect()).or_insert_with_key(|words| {
            let parsed = cli::parsed(Cli::command(), words.clone());
            parsed.map(Rc::new).map_err(|error| error.to_string())
        });
        entry.clone()
    })
}

impl World {
    /// Runs a command line, confirms its prompt, and records it. `--context USER` selects the user.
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
        self.run_for(line, None).await
    }

    /// Interrupts the plugin after `limit`, as a user ends a watch.
    pub async fn run_for(&self, line: &str, limit: Option<Duration>) -> Output {
        let words = shlex::split(&self.with_spare(line)).unwrap();
        let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
        let context = words.iter().position(|word| *word == "--context");
        let user = context.map_or(User::Admin, |at| {
            User::named(words.drain(at..at + 2).nth(1).unwrap()).unwrap()
        });
        let result = match words.as_slice() {
            ["kubectl", "ichor", arguments @ ..] => {
                return Box::pin(self.plugin(user, arguments, &["--yes"], limit, None)).await;
            }
            ["kubectl", "get" | "describe" | "logs", ..] => Some(Ok(())),
            ["kubectl", arguments @ ..] => self.kubectl(user, arguments).await,
            ["talosctl", "-n" | "--nodes", address, arguments @ ..] => {
                self.talosctl(address, arguments).await.map(Ok)
            }
            _ => None,
        };
        let error = match result {
            Some(result) => result.err().map(|error| match error {
                kube::Error::Api(status) => status.message,
                other => other.to_string(),
            }),
            None => Some("the command failed or is unknown".to_owned()),
        };
        Output {
            code: error.is_some().into(),
            stdout: String::new(),
            stderr: error.unwrap_or_default(),
        }
    }

    /// Fills in the placeholders of `add` with the spare machine of the role.
    fn with_spare(&self, line: &str) -> String {
        const PLACEHOLDERS: &str = "NAME --address ADDRESS";
        if !line.contains(PLACEHOLDERS) {
            return line.to_owned();
        }
        let name = if line.contains("--role worker") {
            "worker-4"
        } else {
            "cp-4"
        };
        let address = self.machine(name).address();
        line.replace(PLACEHOLDERS, &format!("{name} --address {address}"))
    }

    /// Runs the plugin as a script would: without a terminal, and without adding `--yes`.
    pub async fn run_unconfirmed(&self, arguments: &[&str]) -> Output {
        Box::pin(self.plugin(User::Admin, arguments, &[], None, None)).await
    }

    /// Runs the plugin on a terminal, and types `answer` at its prompt.
    pub async fn run_on_terminal(&self, arguments: &[&str], answer: &str) -> Output {
        Box::pin(self.plugin(User::Admin, arguments, &[], None, Some((answer, || None)))).await
    }

    /// Runs the plugin on a terminal of 80 by 24 characters, and returns its stdout.
    pub async fn screen(&self, arguments: &str) -> String {
        let words: Vec<_> = arguments.split(' ').collect();
        let terminal: Terminal<'_> = ("", || {
            Some(Size {
                height: 24,
                width: 80,
            })
        });
        let limit = Some(Duration::from_hours(2));
        let output =
            Box::pin(self.plugin(User::Admin, &words, &["--yes"], limit, Some(terminal))).await;
        let last = output.stdout.rsplit("\x1b[J").next().unwrap();
        self.note(format_args!("$ kubectl ichor {arguments}\n{last}"));
        output.stdout
    }

    /// The recorded Talos calls, from Ichor and from talosctl, in order of arrival.
    pub fn recorded_calls(&self) -> Vec<Call> {
        self.monitor().calls.clone()
    }

    /// Adds `flags` if the command accepts them.
    async fn plugin(
        &self,
        user: User,
        arguments: &[&str],
        flags: &[&str],
        limit: Option<Duration>,
        terminal: Option<Terminal<'_>>,
    ) -> Output {
        let (answer, size) = terminal.unzip();
        let cli = match parse(&[arguments, flags].concat()).or_else(|_| parse(arguments)) {
            Ok(cli) => cli,
            Err(stderr) => {
                return Output {
                    code: 2,
                    stdout: String::new(),
                    stderr,
                };
            }
        };
        let client = self.client_while(user, || true);
        let session = Session::over(
            client,
            cli.connection.namespace.clone().unwrap_or("default".into()),
            "simulation".into(),
            Timeout::default(),
            0,
        );
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let mut io = Io::new(
            &mut stdout,
            &mut stderr,
            answer.unwrap_or_default().as_bytes(),
        );
        [io.in_is_terminal, io.out_is_terminal, io.err_is_terminal] = [answer.is_some(); 3];
        io.size = size.unwrap_or(io.size);
        // No scenario may reach an Image Factory.
        let env = Env {
            vars: [("ICHOR_FACTORY".to_owned(), "none".to_owned())].into(),
        };
        let ended = {
            let command = Box::pin(kubectl_ichor::dispatch(&cli, session, &env, &mut io));
            match limit {
                Some(limit) => tokio::time::timeout(limit, command)
                    .await
                    .unwrap_or(Err(Error::interrupted())),
                None => command.await,
            }
        };
        let code = ended.unwrap_or_else(|error| io.fail(&error));
        drop(io);
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Output {
            code,
            stdout,
            stderr,
        }
    }

    async fn kubectl(&self, user: User, arguments: &[&str]) -> Option<kube::Result<()>> {
        let flag = |name: &str| {
            arguments
                .iter()
                .skip_while(|word| **word != name)
                .nth(1)
                .copied()
        };
        let (verb, kind, name) = match arguments {
            ["uncordon", name, ..] => ("uncordon", NODE.plural, *name),
            [verb, object, ..] if let Some((kind, name)) = object.split_once('/') => {
                (*verb, kind, name)
            }
            [verb, kind, name, ..] => (*verb, *kind, *name),
            _ => return None,
        };
        let resource = Resource::named(kind)?;
        let mut request = http::Request::patch(format!(
            "{}/{name}",
            resource.path(flag("-n").unwrap_or("default"))
        ));
        let body = match verb {
            "delete" => {
                request = request.method(http::Method::DELETE);
                let dry_run = arguments
                    .contains(&"--dry-run=server")
                    .then_some(("dryRun", json!(["All"])));
                let force = arguments
                    .contains(&"--force")
                    .then_some(("gracePeriodSeconds", json!(0)));
                dry_run.into_iter().chain(force).collect()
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
                    .filter_map(|word| match word.split_once('=') {
                        Some((key, value)) => Some((key, Some(value))),
                        None => Some((word.strip_suffix('-')?, None)),
                    });
                json!({"metadata": {"annotations": pairs.collect::<Value>()}})
            }
            _ => return None,
        };
        let request = request.body(body.to_string().into_bytes()).unwrap();
        Some(
            self.client_while(user, || true)
                .request_text(request)
                .await
                .map(drop),
        )
    }

    /// Creates an object as `user`, through authorization and admission.
    pub async fn submit(
        &self,
        user: User,
        resource: Resource,
        name: &str,
        mut spec: Value,
    ) -> kube::Result<()> {
        self.note(format_args!(
            "{} submits {} {name} {spec}",
            user.name(),
            resource.kind
        ));
        spec["clusterRef"] = json!({"name": "demo"});
        let object = json!({"metadata": {"name": name}, "spec": spec}).to_string();
        let request = http::Request::post(resource.path("default")).body(object.into_bytes());
        self.client_while(user, || true)
            .request_text(request.unwrap())
            .await
            .map(drop)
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
            ["patch", "machineconfig", patches @ ..] => {
                let mut documents = ichor_fake_talos::documents(&machine.config()).to_vec();
                for patch in patches.iter().filter(|word| **word != "--patch") {
                    let patch: Value =
                        serde_json::from_str(patch.trim_start_matches("--patch=")).ok()?;
                    let is_patched = |document: &&mut Value| document["kind"] == patch["kind"];
                    crate::api::merge(documents.iter_mut().find(is_patched)?, &patch);
                }
                let texts: Vec<_> = documents
                    .iter()
                    .map(|document| format!("{document:#}"))
                    .collect();
                machine.reconfigure(texts.join("\n---\n"), ichor_talos::ApplyMode::Now);
            }
            ["etcd", "downgrade", "enable", "3.6"] => self.sim.downgrade_etcd(),
            ["etcd", "leave"] => Box::pin(self.call_as_user(machine, None)).await?,
            [
                "reset",
                "--graceful=false",
                "--reboot",
                "--system-labels-to-wipe",
                labels,
            ] => {
                let reset = ResetRequest {
                    partitions: Partitions::new(labels.split(',')).ok()?,
                    reboot: true,
                };
                Box::pin(self.call_as_user(machine, Some(reset))).await?;
            }
            _ => return None,
        }
        Some(())
    }

    /// Forgets the violations of an invariant that the scenario's user has broken on purpose.
    pub fn excuse(&self, invariant: Invariant) {
        let mut violations = self.violations.lock().unwrap();
        violations.retain(|found| found.invariant != invariant);
    }

    /// Sends a reset, or else an etcd leave. The machine need not be under removal, and the
    /// disruption counts as a fault.
    async fn call_as_user(&self, machine: &Node, reset: Option<ResetRequest>) -> Option<()> {
        let world = self.this.clone();
        let network = Network::new(move |address| {
            let stream = world.upgrade().unwrap().sim.dial(&address.host);
            Box::pin(async { Ok(Box::new(stream?) as Box<dyn Stream>) })
        });
        let expiry = clock::now() + Duration::from_hours(24 * 3650);
        let config = self.sim.talosconfig_for("os:admin", expiry).unwrap();
        let config = TalosConfig::parse(&config, clock::now()).unwrap();
        let address = machine.address().to_string();
        let client =
            TalosClient::connect_via(&network, &config, &address, ClientOptions::default()).ok()?;
        let method = if reset.is_some() {
            "Reset"
        } else {
            "EtcdLeaveCluster"
        };
        let directory = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(directory.path()).unwrap();
        let permit = journal.permit(method, "talosctl").unwrap();
        let (earlier, deadline) = (self.violations(), Duration::from_mins(1));
        let result = match reset {
            Some(reset) => client.reset(permit, &reset, deadline).await.map(drop),
            None => client.leave_etcd(permit, deadline).await,
        };
        let mut violations = self.violations.lock().unwrap();
        violations.retain(|found| {
            found.invariant != Invariant::RemovalIsRequested || earlier.contains(found)
        });
        self.on_fault(&machine.name);
        result.ok()
    }
}
