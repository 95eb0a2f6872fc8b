//! A shell on a playground, in which the manual's example paths and addresses work.

use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use ichor_test_env::bed_playground::Playground;
use regex::{Captures, Regex};

pub struct Terminal {
    playground: Playground,
    directory: tempfile::TempDir,
    /// What the manual shows, and what it stands for on this playground.
    aliases: Vec<(String, String)>,
    /// The earlier commands that set variables.
    profile: Vec<String>,
}

impl Terminal {
    /// Starts a playground. The working directory gets a copy of `deploy/examples`.
    pub fn open(root: &Path, options: &str) -> Self {
        let playground = Playground::start(&options.split_whitespace().collect::<Vec<_>>());
        let terminal = Self {
            aliases: aliases(&playground),
            playground,
            directory: tempfile::tempdir().unwrap(),
            profile: vec![r#"ctl() { "$PLAYGROUND" ctl --state "$STATE" "$@"; }"#.to_owned()],
        };
        terminal.copy(root, Path::new("deploy/examples"));
        terminal
    }

    fn copy(&self, root: &Path, directory: &Path) {
        for entry in root.join(directory).read_dir().unwrap() {
            let path = directory.join(entry.unwrap().file_name());
            if root.join(&path).is_dir() {
                self.copy(root, &path);
            } else {
                self.write(&path, &std::fs::read_to_string(root.join(&path)).unwrap());
            }
        }
    }

    pub fn write(&self, name: &Path, text: &str) {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, self.expand(text)).unwrap();
    }

    /// Runs a command, and returns its stdout and stderr in the order in which it wrote them.
    pub fn run(&mut self, command: &str) -> (ExitStatus, String) {
        let line = self.expand(command);
        assert!(!line.contains("192.0.2."), "no such machine: {command}");
        let script = format!("exec 2>&1\n{}\n{line}", self.profile.join("\n"));
        let ready = &self.playground.ready;
        let path = std::env::var("PATH").unwrap();
        let result = Command::new("timeout")
            .args(["10m", "bash", "-c", &script])
            .current_dir(self.directory.path())
            .env("KUBECONFIG", ready["kubeconfig"].as_str().unwrap())
            .env(
                "PATH",
                format!("{}:{path}", ready["path"].as_str().unwrap()),
            )
            .env("PLAYGROUND", env!("CARGO_BIN_EXE_playground"))
            .env("STATE", self.playground.state.as_path())
            .env("COLUMNS", "80")
            .stdin(Stdio::null())
            .output()
            .unwrap();
        if line.starts_with("export ") || line.starts_with(". ") {
            self.profile.push(line);
        }
        let output = self.abbreviate(&String::from_utf8_lossy(&result.stdout));
        println!("$ {command}\n{output}[{}]", result.status);
        (result.status, output)
    }

    fn expand(&self, text: &str) -> String {
        let aliases = self.aliases.iter();
        aliases.fold(text.to_owned(), |text, (shown, real)| {
            text.replace(shown, real)
        })
    }

    /// The reverse of `expand`. Keeps the columns of a table aligned.
    fn abbreviate(&self, output: &str) -> String {
        let aliases = self.aliases.iter();
        aliases.fold(output.to_owned(), |text, (shown, real)| {
            let pattern = Regex::new(&format!(r"{}\b(  +)?", regex::escape(real))).unwrap();
            let padded = |found: &Captures<'_>| match found.get(1) {
                Some(_) => format!("{shown:<width$}", width = found[0].len()),
                None => shown.clone(),
            };
            pattern.replace_all(&text, padded).into_owned()
        })
    }
}

fn aliases(playground: &Playground) -> Vec<(String, String)> {
    let ready = &playground.ready;
    let urls = [
        ("https://git.example.com", &ready["gitHost"]),
        ("https://s3.example.com", &ready["backups"]["endpoint"]),
    ];
    let fixed = [
        ("target/debug/playground", env!("CARGO_BIN_EXE_playground")),
        ("/tmp/ichor", playground.state.as_path().to_str().unwrap()),
    ];
    let urls = urls
        .into_iter()
        .filter_map(|(shown, real)| Some((shown, real.as_str()?)));
    let nodes = ready["nodes"].as_array().unwrap().iter();
    let addresses = nodes
        .chain([&ready["spare"], &ready["pending"]])
        .filter_map(|node| {
            let name = node["name"].as_str()?;
            let (group, number) = name.split_at(name.len() - 1);
            let tens = match group {
                "cp-" => 1,
                "worker-" => 2,
                _ => 3,
            };
            let address = node["address"].as_str()?.to_owned();
            Some((format!("192.0.2.{tens}{number}"), address))
        });
    let owned = |(shown, real): (&str, &str)| (shown.to_owned(), real.to_owned());
    let names = fixed.into_iter().chain(urls).map(owned);
    names.chain(addresses).collect()
}
