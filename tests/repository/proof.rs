//! Tests the runner of `make proof` in a small repository, with a script in place of cargo.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use ichor_bed::assets::workspace_root;

const SHARDS: &str = "one nothing variants a::\ntwo nothing variants b:: SIZE=2\n";

/// Records each test that it runs. A test fails while a file with its name exists.
const CARGO: &str = r#"#!/usr/bin/env bash
case " $* " in *" --list "*) printf '%s: test\n' a::x b::a::x; exit ;; esac
echo "${*: -1}${SIZE:-}" >>../ran
[ ! -e "../${*: -1}" ]
"#;

struct Checkout(tempfile::TempDir);

impl Checkout {
    fn new(shards: &str) -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(checkout.path("tests/tools/proof")).unwrap();
        let runner = fs::read_to_string(workspace_root().join("tests/tools/proof/run.sh")).unwrap();
        let inputs =
            fs::read_to_string(workspace_root().join("tests/tools/proof/inputs.txt")).unwrap();
        for (name, text) in [
            ("tests/tools/proof/inputs.txt", &*inputs),
            ("tests/tools/proof/run.sh", &*runner),
            ("tests/tools/proof/shards.txt", shards),
            ("../cargo", CARGO),
        ] {
            // A file that this process has open for writing cannot be executed by a child of another thread.
            fs::write(checkout.path("../new"), text).unwrap();
            assert_eq!(checkout.shell(&format!("cp ../new {name}")).0, 0);
            fs::set_permissions(checkout.path(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        assert_eq!(checkout.shell("git init -q").0, 0);
        checkout.commit();
        checkout
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("checkout").join(name)
    }

    fn commit(&self) {
        let commit = "git add -A && git -c user.name=a -c user.email=a@example.com commit -qm a";
        assert_eq!(self.shell(commit).0, 0);
    }

    fn shell(&self, line: &str) -> (i32, String) {
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &format!("{line} 2>&1")])
            .current_dir(self.path(""));
        shell
            .env("CARGO", self.path("../cargo"))
            .env("ICHOR_CACHE", self.path("../cache"));
        let output = shell
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .output()
            .unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stdout).unwrap(),
        )
    }

    #[track_caller]
    fn assert_runs(&self, code: i32, tests: &[&str]) -> String {
        fs::write(self.path("../ran"), "").unwrap();
        let (actual, output) = self.shell("tests/tools/proof/run.sh run");
        let ran = fs::read_to_string(self.path("../ran")).unwrap();
        assert_eq!(
            (actual, ran.lines().collect()),
            (code, tests.to_vec()),
            "{output}"
        );
        assert_eq!(self.shell("tests/tools/proof/run.sh status").0, code);
        output
    }
}

#[test]
fn a_rerun_continues_with_the_shards_that_have_not_passed() {
    let checkout = Checkout::new(SHARDS);
    fs::write(checkout.path("../a::x"), "").unwrap();
    checkout.assert_runs(1, &["a::x", "b::a::x2"]);
    fs::remove_file(checkout.path("../a::x")).unwrap();
    checkout.assert_runs(0, &["a::x"]);
    checkout.assert_runs(0, &[]);
    assert_eq!(checkout.shell("git status --porcelain").1, "");

    fs::write(checkout.path("new file"), "").unwrap();
    checkout.assert_runs(0, &["a::x", "b::a::x2"]);
    checkout.commit();
    checkout.assert_runs(0, &[]);
}

#[test]
fn a_test_without_a_shard_and_a_shard_without_a_test_fail() {
    let output = Checkout::new("one nothing variants a::").assert_runs(1, &[]);
    assert!(output.contains("b::a::x"), "{output}");
    let output = Checkout::new(&format!("{SHARDS}three nothing variants c::"))
        .assert_runs(1, &["a::x", "b::a::x2"]);
    assert!(output.contains("SHARDS='three'"), "{output}");
}

#[test]
fn a_shard_fails_if_its_programs_cannot_be_built() {
    Checkout::new(&SHARDS.replacen("nothing", "beds", 1)).assert_runs(1, &["b::a::x2"]);
}

#[test]
fn an_edit_repeats_only_the_shards_that_depend_on_it() {
    let checkout = Checkout::new(&SHARDS.replace("two", "manual"));
    checkout.assert_runs(0, &["a::x", "b::a::x2"]);
    for (edit, repeated) in [
        ("mkdir docs; touch docs/a.md", &["b::a::x2"][..]),
        ("mkdir tests/simulation; touch tests/simulation/a.rs", &[]),
        (
            "mkdir tests/variants; touch tests/variants/a.rs",
            &["a::x", "b::a::x2"],
        ),
        (
            "sed -i s/SIZE=2/SIZE=3/ tests/tools/proof/shards.txt",
            &["b::a::x3"],
        ),
    ] {
        assert_eq!(checkout.shell(edit).0, 0);
        checkout.assert_runs(0, repeated);
    }
}

#[test]
fn a_release_does_not_wait_for_the_lab() {
    let checkout = Checkout::new(&format!("{SHARDS}lab qemu real c::"));
    let run = |words: &str| checkout.shell(&format!("tests/tools/proof/run.sh {words}"));
    assert_eq!(run("status").0, 1);
    assert_eq!(run("run one typo").0, 2);
    assert_eq!(run("run required").0, 0);
    let (code, status) = run("status");
    let lab = status.lines().last().unwrap().split_whitespace();
    assert!(
        code == 0 && lab.eq("lab no not run never".split(' ')),
        "{status}"
    );
}

#[test]
fn the_lists_of_inputs_and_packages_name_existing_shards() {
    let rows = |path: &str| -> Vec<Vec<String>> {
        let text = fs::read_to_string(workspace_root().join(path)).unwrap();
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines
            .map(|line| line.split_whitespace().map(str::to_owned).collect())
            .collect()
    };
    let shards = rows("tests/tools/proof/shards.txt");
    for reader in rows("tests/tools/proof/inputs.txt")
        .iter()
        .flat_map(|row| &row[1..])
    {
        assert!(
            shards.iter().any(|row| row[..3].contains(reader)),
            "{reader}"
        );
    }
    for needs in rows("tests/support/prerequisites.txt")
        .iter()
        .flat_map(|row| row[0].split(','))
    {
        assert!(shards.iter().any(|row| row[1] == needs), "{needs}");
    }
}
