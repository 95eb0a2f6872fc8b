//! Finds the manual's `console` blocks.

pub mod page;

use std::path::{Path, PathBuf};

use ichor_bed::docs;

use crate::manual::page::{Page, Start};

/// The pages that have a `playground` comment, with paths relative to `root`.
pub fn pages(root: &Path) -> Vec<Page> {
    let read = |path: PathBuf| {
        let name = path.strip_prefix(root).unwrap().to_owned();
        Page::parse(name, &std::fs::read_to_string(&path).unwrap())
    };
    let mut pages: Vec<_> = docs::pages_in(root).into_iter().map(read).collect();
    pages.retain(|page| !page.steps.is_empty());
    pages.sort_by(|a, b| a.name.cmp(&b.name));
    pages
}

/// The sequences of pages that share a playground.
pub fn sessions(pages: &[Page]) -> Vec<Vec<&Page>> {
    let next = |page: &&Page| {
        let start = Start::After(page.file_name().to_owned());
        pages.iter().find(|other| other.start() == Some(&start))
    };
    pages
        .iter()
        .filter(|page| matches!(page.start(), Some(Start::Fresh(_))))
        .map(|first| std::iter::successors(Some(first), next).collect())
        .collect()
}
