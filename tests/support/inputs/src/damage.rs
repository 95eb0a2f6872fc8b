//! Typing mistakes in manifests.

use rand::Rng;
use rand::seq::IndexedRandom as _;

const INSERTED: [&str; 18] = [
    "", " ", "\t", "\n", ":", ": ", "- ", "'", "\"", "*a", "&a ", "[", "}", "0", ".0", "#", "x",
    "---\n",
];

/// `text`, which is ASCII, with characters deleted, replaced or inserted in up to three places.
pub fn damaged(text: &str, random: &mut impl Rng) -> String {
    let mut text = text.to_owned();
    for _ in 0..random.random_range(1..4) {
        let at = random.random_range(0..text.len());
        text.replace_range(
            at..at + random.random_range(0..2),
            INSERTED.choose(random).unwrap(),
        );
    }
    text
}
