//! Runs an import on temporary files.

use std::path::PathBuf;

use ichor_import::{Env, Error, Manifests, Options};
use ichor_machine_config::patch_text::documents;
use serde_json::Value;

pub struct Files(tempfile::TempDir);

pub struct Outcome {
    pub result: Result<Manifests, Error>,
    pub left_out: String,
    /// Omissions, warnings and the error.
    pub messages: String,
}

impl Files {
    pub fn new(files: &[(&str, &str)]) -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        for (name, text) in files {
            let path = folder.path(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        folder
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn import(&self, name: &str) -> Outcome {
        run(
            Options {
                files: &[self.path(name)],
                ..options()
            },
            "",
        )
    }
}

pub fn options<'a>() -> Options<'a> {
    Options {
        default_cluster: None,
        files: &[],
        rendered: None,
        bases: false,
        cluster: Some("main"),
        role: None,
        machines: &[],
        rename: &[],
        env_files: &[],
        public: &[],
        against: None,
        priority: -100,
        prefix: None,
        taken: &[],
        partial: false,
        layout: ichor_import::Layout::Stream,
    }
}

pub fn run(options: Options<'_>, stdin: &str) -> Outcome {
    let env = Env::new();
    let (mut left_out, mut messages) = (Vec::new(), Vec::new());
    let result =
        ichor_import::convert(options, &env, &mut |_| Ok(stdin.into())).and_then(|conversion| {
            left_out.extend(conversion.unmanaged().values().flatten().cloned());
            messages.extend(
                conversion
                    .omitted()
                    .iter()
                    .chain(conversion.warnings())
                    .cloned(),
            );
            conversion.manifests()
        });
    messages.extend(
        result
            .as_ref()
            .err()
            .map(|error| format!("{error} {error:?}")),
    );
    Outcome {
        result,
        left_out: left_out.join(" "),
        messages: messages.join("\n"),
    }
}

impl Outcome {
    #[track_caller]
    pub fn manifests(&self) -> &Manifests {
        assert!(self.result.is_ok(), "{}", self.messages);
        self.result.as_ref().unwrap()
    }

    /// The target and the documents of each inline patch.
    #[track_caller]
    pub fn patches(&self) -> Vec<(Value, Vec<Value>)> {
        let inline = self.manifests().patches.iter().filter_map(|patch| {
            let all = documents(patch["spec"]["patch"].as_str()?).unwrap();
            Some((
                patch["spec"]["target"].clone(),
                all.into_iter().map(|(_, document)| document).collect(),
            ))
        });
        inline.collect()
    }

    #[track_caller]
    pub fn assert_fails(&self, words: &[&str]) {
        assert!(
            self.result.is_err() && words.iter().all(|word| self.messages.contains(word)),
            "{}",
            self.messages
        );
    }
}
