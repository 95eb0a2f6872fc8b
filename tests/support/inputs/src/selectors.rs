//! Generates mutated label selectors. An end-to-end test sends the same inputs to a real API server.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

const SEEDS: &[&str] = &[
    "a=b",
    "a==b,n",
    "a!=b, !n",
    "a=,n!=",
    "a in (b, in)",
    "a notin (,b),n",
    "in in (in)",
    "n > 3",
    "n<10,a",
    "x.io/a=b",
];
const FRAGMENTS: &[&str] = &[
    "",
    "",
    "",
    "a",
    "b",
    "n",
    "A",
    "1",
    " ",
    "\t",
    "\n",
    ",",
    "=",
    "!",
    "(",
    ")",
    "<",
    ">",
    "/",
    ".",
    "-",
    "+",
    "_",
    "in",
    " in ",
    " notin ",
    "é",
    "\u{a0}",
    "\u{1b}",
    "9223372036854775808",
];

/// Label sets that the seeds distinguish.
pub fn label_sets() -> Vec<BTreeMap<String, String>> {
    let sets = [
        "",
        "a=b",
        "a= n=",
        "a=in in=in",
        "a=b n=3",
        "a=ab n=4",
        "a=a n=10",
        "n=b x.io/a=b",
    ];
    let parse = |set: &str| {
        let pairs = set.split(' ').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    };
    sets.into_iter().map(parse).collect()
}

/// `ICHOR_FUZZ_CASES` selectors (by default `cases`), determined by `ICHOR_FUZZ_SEED`.
pub fn selectors(cases: u64) -> impl Iterator<Item = String> {
    let setting =
        |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(setting("ICHOR_FUZZ_SEED", 1));
    (0..setting("ICHOR_FUZZ_CASES", cases)).map(move |_| mutated(&mut rng))
}

fn mutated(rng: &mut StdRng) -> String {
    let mut text: Vec<char> = SEEDS.choose(rng).unwrap().chars().collect();
    for _ in 0..rng.random_range(1..=4) {
        let inserted = match rng.random_range(0..16) {
            // Around the length limits of a name and of a prefix.
            0 => "a".repeat(rng.random_range(61..=64)),
            1 => "a".repeat(rng.random_range(248..=254)),
            2 | 3 => format!(",{}", SEEDS.choose(rng).unwrap()),
            _ => (*FRAGMENTS.choose(rng).unwrap()).to_owned(),
        };
        let start = rng.random_range(0..=text.len());
        let end = text.len().min(start + rng.random_range(0..=2));
        text.splice(start..end, inserted.chars());
    }
    text.into_iter().collect()
}
