//! The mock host's bare repository, with helpers to commit, inspect and merge.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The owner and name of the host's only repository.
pub const NAME: &str = "acme/infra";

/// A pull request.
#[derive(Clone, Debug)]
pub struct Pull {
    /// Its number, from 1.
    pub number: u64,
    /// The source branch.
    pub branch: String,
    /// The target branch.
    pub base: String,
    /// Title.
    pub title: String,
    /// Description.
    pub body: String,
    /// `open`, `closed` or `merged`.
    pub state: &'static str,
    /// The merge base, recorded so that a merged pull request still has a diff.
    pub began: String,
}

/// A repository, with branches on disk and pull requests in memory.
#[derive(Debug)]
pub struct Repository {
    pub(crate) folder: PathBuf,
    /// Pull requests in order of creation.
    pub pulls: Vec<Pull>,
}

impl Repository {
    /// Creates a repository in `root`, with these files on branch `main`.
    pub(crate) fn new(root: &Path, files: &[(&str, &str)]) -> Self {
        let folder = root.join(format!("{NAME}.git"));
        let this = Self {
            folder,
            pulls: Vec::new(),
        };
        if let Err(error) = std::fs::create_dir_all(&this.folder) {
            panic!("cannot create the repository directory: {error}");
        }
        let init = ["init", "--bare", "--template=", "--initial-branch=main"];
        this.git(&init, b"");
        this.git(&["config", "receive.autogc", "false"], b"");
        this.git(&["config", "http.receivepack", "true"], b"");
        let files: Vec<_> = files
            .iter()
            .map(|(p, t)| (*p, Some(t.as_bytes())))
            .collect();
        this.commit("main", &files);
        this
    }

    /// Runs git in the repository. Returns its output, or `None` if it failed.
    fn try_git(&self, args: &[&str], input: &[u8]) -> Option<Vec<u8>> {
        let who = ["AUTHOR", "COMMITTER"].into_iter().flat_map(|who| {
            [
                (format!("GIT_{who}_NAME"), "Somebody"),
                (format!("GIT_{who}_EMAIL"), "somebody@example.com"),
            ]
        });
        let mut child = Command::new("git")
            .args(args)
            .current_dir(&self.folder)
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .envs(who)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        // A command that reads no input may already have exited.
        let _ = child.stdin.take()?.write_all(input);
        let ended = child.wait_with_output().ok()?;
        ended.status.success().then_some(ended.stdout)
    }

    fn git(&self, args: &[&str], input: &[u8]) -> String {
        match self.try_git(args, input) {
            Some(said) => String::from_utf8_lossy(&said).trim_end().to_owned(),
            None => panic!("git {} failed", args.join(" ")),
        }
    }

    /// Commits files to a new or existing branch. A file without content is deleted.
    pub fn commit(&self, branch: &str, files: &[(&str, Option<&[u8]>)]) {
        self.commit_as("Change", branch, files);
    }

    /// Like [`Self::commit`], with a commit message.
    pub fn commit_as(&self, message: &str, branch: &str, files: &[(&str, Option<&[u8]>)]) {
        let mut stream = format!(
            "commit refs/heads/{branch}\ncommitter Somebody <somebody@example.com> now\ndata {}\n{message}\n",
            message.len()
        )
        .into_bytes();
        if self.head(branch).is_some() {
            stream.extend(format!("from refs/heads/{branch}^0\n").into_bytes());
        }
        for (path, text) in files {
            match text {
                None => stream.extend(format!("D {path}\n").into_bytes()),
                Some(text) => {
                    let mode = if text.starts_with(b"#!") { 755 } else { 644 };
                    let head = format!("M 100{mode} inline {path}\ndata {}\n", text.len());
                    stream.extend(head.into_bytes());
                    stream.extend_from_slice(text);
                    stream.push(b'\n');
                }
            }
        }
        self.git(&["fast-import", "--quiet", "--date-format=now"], &stream);
    }

    /// Commits a symbolic link.
    pub fn link(&self, branch: &str, path: &str, to: &str) {
        let stream = format!(
            "commit refs/heads/{branch}\ncommitter Somebody <somebody@example.com> now\ndata 4\nLink\nfrom refs/heads/{branch}^0\nM 120000 inline {path}\ndata {}\n{to}\n",
            to.len()
        );
        self.git(
            &["fast-import", "--quiet", "--date-format=now"],
            stream.as_bytes(),
        );
    }

    /// Commits one file.
    pub fn write(&self, branch: &str, path: &str, text: Option<&[u8]>) {
        self.commit(branch, &[(path, text)]);
    }

    /// The commit at the head of a branch.
    pub fn head(&self, branch: &str) -> Option<String> {
        let reference = format!("refs/heads/{branch}");
        let said = self.try_git(&["rev-parse", "--verify", "--quiet", &reference], b"")?;
        Some(String::from_utf8_lossy(&said).trim().to_owned())
    }

    /// The message of the latest commit on a branch.
    pub fn message(&self, branch: &str) -> String {
        self.git(&["log", "-1", "--format=%B", branch, "--"], b"")
    }

    /// The files of a branch.
    pub fn files(&self, branch: &str) -> Vec<String> {
        let all = self.git(&["ls-tree", "-r", "--name-only", branch], b"");
        all.lines().map(str::to_owned).collect()
    }

    /// The content of a file on a branch, if the file exists.
    pub fn file(&self, branch: &str, path: &str) -> Option<String> {
        let said = self.try_git(&["show", &format!("{branch}:{path}")], b"")?;
        Some(String::from_utf8_lossy(&said).into_owned())
    }

    /// The content of a file on a branch; empty if the file does not exist.
    pub fn text(&self, branch: &str, path: &str) -> String {
        self.file(branch, path).unwrap_or_default()
    }

    /// Creates a branch at the head of `from`.
    pub fn branch(&self, name: &str, from: &str) {
        self.git(&["branch", name, from], b"");
    }

    /// The branches besides `main`.
    pub fn branches(&self) -> Vec<String> {
        let all = self.git(
            &["for-each-ref", "--format=%(refname:short)", "refs/heads"],
            b"",
        );
        all.lines()
            .filter(|b| *b != "main")
            .map(str::to_owned)
            .collect()
    }

    /// The open pull requests.
    pub fn open_pulls(&self) -> Vec<&Pull> {
        self.pulls
            .iter()
            .filter(|pull| pull.state == "open")
            .collect()
    }

    /// Opens a pull request.
    pub fn open_pull(&mut self, branch: &str, base: &str, title: &str, body: &str) -> Pull {
        let pull = Pull {
            number: self.pulls.len() as u64 + 1,
            branch: branch.to_owned(),
            base: base.to_owned(),
            title: title.to_owned(),
            body: body.to_owned(),
            state: "open",
            // A commit from a clone of depth 1 has the base's commit as its parent.
            began: self.git(&["merge-base", base, branch], b""),
        };
        self.pulls.push(pull.clone());
        pull
    }

    /// A pull request's changes, as a unified diff.
    pub fn unified(&self, pull: &Pull) -> String {
        self.git(&["diff", &pull.began, &pull.branch], b"")
    }

    /// The lines that a pull request adds or removes.
    pub fn changed(&self, pull: &Pull) -> Vec<String> {
        let is = |line: &&str| {
            line.starts_with(['-', '+']) && !line.starts_with("--- ") && !line.starts_with("+++ ")
        };
        let diff = self.unified(pull);
        diff.lines().filter(is).map(str::to_owned).collect()
    }

    /// Merges a pull request.
    ///
    /// # Errors
    ///
    /// The pull request is not open, or has conflicts.
    pub fn merge(&mut self, number: u64) -> Result<(), String> {
        let at = self.pulls.iter().position(|pull| pull.number == number);
        let Some(at) = at else {
            return Err(format!("pull request {number} not found"));
        };
        let Pull {
            branch,
            base,
            state,
            ..
        } = self.pulls[at].clone();
        if state != "open" {
            return Err(format!("pull request {number} is already {state}"));
        }
        let tree = self.try_git(&["merge-tree", "--write-tree", &base, &branch], b"");
        let tree = tree.ok_or_else(|| format!("pull request {number} conflicts with {base}"))?;
        let tree = String::from_utf8_lossy(&tree).trim().to_owned();
        let commit = [
            "commit-tree",
            &tree,
            "-p",
            &base,
            "-p",
            &branch,
            "-m",
            "Merge",
        ];
        let commit = self.git(&commit, b"");
        self.git(&["update-ref", &format!("refs/heads/{base}"), &commit], b"");
        self.pulls[at].state = "merged";
        Ok(())
    }

    /// Resets `main` to these files, and deletes all other branches and all pull requests.
    pub fn reset(&mut self, files: &[(&str, &str)]) {
        let mut gone = String::new();
        for branch in self.branches() {
            let _ = writeln!(gone, "delete refs/heads/{branch}");
        }
        self.git(&["update-ref", "--stdin"], gone.as_bytes());
        self.pulls.clear();
        let had = self.files("main");
        let mut all: Vec<(&str, Option<&[u8]>)> =
            had.iter().map(|path| (path.as_str(), None)).collect();
        all.extend(
            files
                .iter()
                .map(|(path, text)| (*path, Some(text.as_bytes()))),
        );
        self.commit("main", &all);
    }
}
