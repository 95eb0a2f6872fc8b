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
        for (name, text) in [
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
fn a_rerun_continues_with_the_shards_that_have_not_passed_on_this_tree() {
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
