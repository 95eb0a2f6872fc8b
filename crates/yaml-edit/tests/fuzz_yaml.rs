//! Fuzzes the YAML editor with generated and mutated files.
//!
//! An edit must not panic. It must be refused, or `serde_saphyr` must read its result as exactly
//! the intended value. `ICHOR_FUZZ_CASES` sets the number of cases, and `ICHOR_FUZZ_SEED` the seed
//! of the first one.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test helpers")]

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ichor_yaml_edit::File;
use proptest::prelude::RngExt as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value, json};

const KEYS: [&str; 6] = ["a", "b", "spec", "x.io/k", "é", "k k"];
const SCALARS: [&str; 12] = [
    "v",
    "false",
    "12",
    "~",
    "'it''s'",
    "\"q\\n|\"",
    "./v",
    "ü ü",
    "!!str 1",
    "[]",
    "{}",
    "a#b",
];
const STRINGS: [&str; 20] = [
    "v",
    "./v",
    "",
    "yes",
    "1e3",
    "a: b",
    "it's",
    " lead\nx",
    "a\nb",
    "a\n",
    "a\n\n",
    "\n",
    "\na\n",
    "a\n  \n",
    "---\n...\n",
    "# c\n",
    "a\r\nb",
    "\u{85}\u{2028}",
    "*a\t&b",
    "é\u{ffff}",
];
const TOKENS: [&str; 28] = [
    "\n", " ", "  ", "\t", "\r", ":", ": ", "- ", "? ", ",", "[", "]", "{", "}", " # c", "'", "\"",
    "|", ">+", "&n0 ", "*n0", "!!str ", "\n---\n", "\n...\n", "---", "\u{feff}", "\u{a0}", "é",
];

#[derive(Debug)]
enum Edit {
    Set(Value),
    Unset,
    Append(&'static str),
    Remove(&'static str),
    RemoveAt(usize),
    Unshare,
    RemoveDocument,
    ReplaceDocument(Value),
    AppendDocument(Value),
}

impl Edit {
    fn apply(&self, text: &str, document: usize, path: &[&str]) -> Option<String> {
        let file = File::read(text)?;
        match self {
            Self::Set(value) => file.set(document, path, value),
            Self::Unset => file.unset(document, path),
            Self::Append(item) => file.with_item(document, path, item),
            Self::Remove(item) => {
                let mut values = file.values();
                let list = descend(values.get_mut(document)?, path)?.as_array()?;
                let index = list.iter().position(|listed| listed == item)?;
                file.without_item(document, path, index)
            }
            Self::RemoveAt(index) => file.without_item(document, path, *index),
            Self::Unshare => file.unshared(document, path),
            Self::RemoveDocument => file.without(document),
            Self::ReplaceDocument(value) => Some(file.with_document(Some(document), value)),
            Self::AppendDocument(value) => Some(file.with_document(None, value)),
        }
    }

    /// The same edit on values. `None` means that the editor must refuse.
    fn model(&self, mut all: Vec<Value>, document: usize, path: &[&str]) -> Option<Vec<Value>> {
        let root = all.get_mut(document)?;
        match self {
            Self::Set(value) => *descend(root, path)? = value.clone(),
            Self::Unset => unset(root, path)?,
            Self::Append(item) => match descend(root, path)? {
                list @ Value::Null => *list = json!([item]),
                list => list.as_array_mut()?.push(json!(item)),
            },
            Self::Remove(item) => {
                let list = descend(root, path)?.as_array_mut()?;
                let index = list.iter().position(|own| own == item)?;
                list.remove(index);
            }
            Self::RemoveAt(index) => {
                let list = descend(root, path)?.as_array_mut()?;
                list.get(*index)?;
                list.remove(*index);
            }
            Self::Unshare => {}
            Self::RemoveDocument => drop(all.remove(document)),
            Self::ReplaceDocument(value) => *root = value.clone(),
            Self::AppendDocument(value) => all.push(value.clone()),
        }
        Some(all)
    }
}

fn descend<'v>(value: &'v mut Value, path: &[&str]) -> Option<&'v mut Value> {
    let Some((step, rest)) = path.split_first() else {
        return Some(value);
    };
    if value.is_null() {
        *value = json!({});
    }
    match value {
        Value::Array(items) => descend(items.get_mut(step.parse::<usize>().ok()?)?, rest),
        Value::Object(map) => descend(map.entry(*step).or_insert(Value::Null), rest),
        _ => None,
    }
}

fn unset(value: &mut Value, path: &[&str]) -> Option<()> {
    let (key, rest) = path.split_first()?;
    let map = value.as_object_mut()?;
    if !rest.is_empty() {
        unset(map.get_mut(*key)?, rest)?;
    }
    if rest.is_empty() || map[*key] == json!({}) {
        map.remove(*key)?;
    }
    Some(())
}

fn parse(text: &str) -> Option<Vec<Value>> {
    let options = serde_saphyr::options! { with_snippet: false };
    serde_saphyr::from_multiple_with_options(text, options).ok()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    /// The input is not a series of maps, so only the absence of a panic was checked.
    Invalid,
    Refused,
    Edited,
}

fn check(text: &str, document: usize, path: &[&str], edit: &Edit) -> Verdict {
    let case = || format!("{edit:?} at {document} {path:?} of {text:?}");
    let edited = std::panic::catch_unwind(|| edit.apply(text, document, path));
    let edited = edited.unwrap_or_else(|_| panic!("panic in {}", case()));
    // The oracle skips null documents, which would shift the index.
    let count = File::read(text).map(|file| file.values().len());
    let before = parse(text).filter(|all| {
        document < all.len()
            && all.iter().all(Value::is_object)
            && count.is_none_or(|n| n == all.len())
    });
    let Some(before) = before else {
        return Verdict::Invalid;
    };
    let Some(edited) = edited else {
        return Verdict::Refused;
    };
    let expected = edit.model(before, document, path);
    assert!(
        expected.is_some() && parse(&edited) == expected,
        "{} gave {edited:?}",
        case()
    );
    // Go's parser follows YAML 1.1, which folds or rejects these unless they are escaped.
    assert!(
        !edited.contains(['\u{85}', '\u{2028}', '\u{ffff}']),
        "{} gave {edited:?}",
        case()
    );
    Verdict::Edited
}

struct Generator {
    random: TestRng,
    anchors: usize,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        Self { random, anchors: 0 }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.random_range(0..bound)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn flow(&mut self, depth: usize) -> String {
        match self.below(8) {
            0 if depth > 0 => format!("[{}, {}]", self.flow(depth - 1), self.flow(0)),
            1 if depth > 0 => format!("{{a: {}, b: {}}}", self.flow(0), self.flow(depth - 1)),
            2 if depth > 0 => format!("{{ \"a\": {}, }}", self.flow(depth - 1)),
            3 if self.anchors > 0 => format!("*n{}", self.below(self.anchors.min(2))),
            _ => self.pick(&SCALARS).to_owned(),
        }
    }

    /// The text after a colon or dash at column `indent`.
    fn block(&mut self, indent: usize, depth: usize) -> String {
        let end = self.pick(&["\n", "\n", "\n", " # c: |\n", "\n\n", "\n          # c\n"]);
        let inner = indent + self.pick(&[2, 2, 4]);
        let pad = " ".repeat(inner);
        let text = match self.below(10) {
            0..=2 if depth > 0 => format!("{end}{}", self.map(inner, depth - 1)),
            3 | 4 if depth > 0 => {
                let mut text = end.to_owned();
                for _ in 0..=self.below(3) {
                    let item = match self.below(3) {
                        0 => format!(" {}", self.map(inner + 2, 0).trim_start()),
                        _ => self.block(inner, depth - 1),
                    };
                    let _ = write!(text, "{pad}-{item}");
                }
                text
            }
            5 => {
                let header = self.pick(&["|", "|-", "|+", ">", "|2", "| # c"]);
                format!(" {header}\n{pad}t: 1\n{}", self.pick(&["", "\n"]))
            }
            6 => end.to_owned(),
            _ => format!(" {}{end}", self.flow(2)),
        };
        if self.below(8) > 0 || text.contains('*') {
            return text;
        }
        // Names repeat, so that removing an anchor can rebind an alias.
        self.anchors += 1;
        format!(" &n{}{text}", (self.anchors - 1) % 2)
    }

    fn map(&mut self, indent: usize, depth: usize) -> String {
        let (mut text, pad) = (String::new(), " ".repeat(indent));
        if self.below(12) == 0 {
            let _ = writeln!(text, "{pad}<<: {{a: {}}}", self.flow(1));
        }
        let first = self.below(4);
        for key in &KEYS[first..=first + self.below(3)] {
            let _ = write!(text, "{pad}{key}:{}", self.block(indent, depth));
        }
        text
    }

    fn file(&mut self) -> String {
        let mut text = self
            .pick(&["", "", "---\n", "# top\n", "\u{feff}"])
            .to_owned();
        for document in 0..self.pick(&[1, 1, 2, 3]) {
            self.anchors = 0;
            if document > 0 {
                text.push_str(self.pick(&["---\n", "--- # c\n", "...\n---\n"]));
            }
            let root = match self.below(10) {
                0 => format!("--- {{a: {}}}\n", self.flow(2)),
                1 => self.map(2, 1),
                _ => self.map(0, 2),
            };
            text.push_str(&root);
        }
        match self.below(8) {
            0 => text.replace('\n', "\r\n"),
            1 => text.trim_end().to_owned(),
            _ => text,
        }
    }

    fn mutate(&mut self, text: &mut String) {
        let start = text.floor_char_boundary(self.below(text.len() + 1));
        let end = text.floor_char_boundary(start + self.pick(&[0, 0, 1, 2, 9]));
        let new = match self.below(4) {
            0 => String::new(),
            1 => text[start..end].repeat(2),
            _ => self.pick(&TOKENS).to_owned(),
        };
        text.replace_range(start..end, &new);
    }

    fn value(&mut self) -> Value {
        let text = self.pick(&STRINGS);
        match self.below(10) {
            0 => json!(true),
            1 => json!(-7),
            2 => json!([text, {"k": text}]),
            3 => json!({text: text}),
            _ => json!(text),
        }
    }

    /// A path that mostly follows the document, and an edit that mostly suits its end.
    fn edit(&mut self, mut at: &Value) -> (Vec<String>, Edit) {
        let mut path = Vec::new();
        loop {
            match at {
                Value::Object(map) if !map.is_empty() && self.below(5) > 0 => {
                    let (key, value) = map.iter().nth(self.below(map.len())).unwrap();
                    path.push(key.clone());
                    at = value;
                }
                Value::Array(items) if !items.is_empty() && self.below(3) == 0 => {
                    let index = self.below(items.len());
                    path.push(index.to_string());
                    at = &items[index];
                }
                _ if at.is_object() || self.below(10) == 0 => {
                    path.push(self.pick(&KEYS).to_owned());
                    at = &Value::Null;
                }
                _ => break,
            }
        }
        let edit = match self.below(14) {
            0 => Edit::RemoveDocument,
            1 => Edit::ReplaceDocument(json!({"a": 1, "b": self.value()})),
            2 => Edit::AppendDocument(json!({"a": self.value()})),
            3 | 4 => Edit::Unset,
            5 => Edit::Unshare,
            6..=8 if at.is_array() => Edit::RemoveAt(self.below(2)),
            9 if at.is_array() => Edit::Remove(self.pick(&["v", "./v"])),
            n if n == 6 || at.is_array() => Edit::Append(self.pick(&STRINGS)),
            _ => Edit::Set(self.value()),
        };
        (path, edit)
    }
}

fn run(seed: u64) -> Verdict {
    let mut generator = Generator::new(seed);
    let mut text = generator.file();
    for _ in 0..generator.pick(&[0, 0, 1, 1, 2, 4]) {
        generator.mutate(&mut text);
    }
    let documents = parse(&text).unwrap_or_default();
    let document = generator.below(documents.len().max(1));
    let (path, edit) = generator.edit(documents.get(document).unwrap_or(&json!({})));
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    check(&text, document, &path, &edit)
}

#[test]
fn an_edit_gives_the_intended_value_or_is_refused() {
    let setting = |name, default: u64| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let (first, cases) = (
        setting("ICHOR_FUZZ_SEED", 0),
        setting("ICHOR_FUZZ_CASES", 10_000),
    );
    let (mut verdicts, mut failed) = (BTreeMap::<Verdict, u64>::new(), Vec::new());
    for seed in (0..cases).map(|case| first.wrapping_add(case)) {
        match std::panic::catch_unwind(|| run(seed)) {
            Ok(verdict) => *verdicts.entry(verdict).or_default() += 1,
            Err(_) => failed.push(seed),
        }
    }
    println!("{verdicts:?}");
    assert!(
        failed.is_empty(),
        "failed with ICHOR_FUZZ_SEED in {failed:?}"
    );
    // An editor that refuses everything must not pass.
    assert!(cases < 1000 || verdicts[&Verdict::Edited] > 2 * verdicts[&Verdict::Refused]);
}

/// Reduced from cases in which the editor produced a wrong result.
#[test]
fn inputs_that_fuzzing_found_stay_fixed() {
    use Verdict::{Edited, Refused};
    let set = |text: &str| Edit::Set(json!(text));
    let replace = || Edit::ReplaceDocument(json!({"a": 1, "b": "x\n"}));
    for (text, path, edit, verdict) in [
        ("a: &n |2\n  t\n", "a", set("a\nb"), Edited),
        ("a:\n     # c\n", "a", set("a\n"), Edited),
        ("a: 1\n     # c\n", "b", set("a\n"), Edited),
        ("\u{feff}a: 1\n", "b", set("v"), Edited),
        ("a: \"v\"\n", "a", set("\u{85}\u{ffff}"), Edited),
        ("a:\n", "a", Edit::Set(json!(["\u{2028}"])), Edited),
        ("a: &n ~\nb: *n\n", "a", set("v"), Refused),
        ("a: text\n", "a", Edit::Append("v"), Refused),
        ("a: [12, ./v]\n", "a", Edit::Remove("v"), Refused),
        ("a:\n", "a", Edit::Unset, Refused),
        ("a:\n  <<:\n  b: v\n", "a.b", Edit::Unset, Refused),
        ("  a: 1\n", "", replace(), Edited),
        ("--- {a: 1}\n", "", replace(), Edited),
        ("a: 1 # c\n", "", replace(), Edited),
        ("  a: 1\n---\nb: 1\n", "", Edit::RemoveDocument, Edited),
        ("--- {a: 1}\n---\nb: 1\n", "", Edit::RemoveDocument, Edited),
    ] {
        let path: Vec<&str> = path.split('.').collect();
        assert_eq!(check(text, 0, &path, &edit), verdict, "{text:?}");
    }
}
