//! Extracts the commands from the manual, so that tests can run them.

use std::path::{Path, PathBuf};

/// The root of the checkout.
pub fn root() -> &'static Path {
    let mut parents = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let root = parents.find(|parent| parent.join("Cargo.lock").exists());
    root.unwrap_or(Path::new("."))
}

/// Every Markdown page of the manual.
pub fn pages() -> Vec<PathBuf> {
    pages_in(root())
}

/// The same for the checkout at `root`.
pub fn pages_in(root: &Path) -> Vec<PathBuf> {
    let folders = [
        "",
        "docs",
        "docs/development",
        "docs/reference",
        "deploy/examples",
        "crates/rollout",
        "tests",
    ];
    let folders = folders.map(|folder| root.join(folder));
    let files = folders.iter().filter_map(|folder| folder.read_dir().ok());
    let paths = files.flatten().flatten().map(|file| file.path());
    paths
        .filter(|path| path.extension().is_some_and(|e| e == "md"))
        .collect()
}

/// Extracts a page's commands, each with its heading, from code blocks without a language and
/// from `console` blocks. In a block that also shows output, the commands start with `$`.
pub fn commands(text: &str) -> Vec<(String, String)> {
    let (mut heading, mut commands) = ("", Vec::new());
    for (index, part) in text.split("```").enumerate() {
        if index % 2 == 0 {
            let last = part.lines().rfind(|line| line.starts_with('#'));
            heading = last.map_or(heading, |line| line.trim_matches(['#', ' ']));
        } else if let Some(block) = part.trim_start_matches("console").strip_prefix('\n') {
            let is_session = block.trim_start().starts_with("$ ");
            let lines = block.lines().map(str::trim);
            let typed = lines.filter_map(|line| match line.strip_prefix("$ ") {
                None if is_session || line.is_empty() => None,
                typed => typed.or(Some(line)),
            });
            let without_comment = typed.map(|line| line.split("  #").next().unwrap_or(line).trim());
            commands.extend(without_comment.map(|line| (heading.to_owned(), line.to_owned())));
        }
    }
    commands
}

/// The commands under one heading of a page.
///
/// Errors: the page cannot be read, or is not an input of the running shard.
pub fn section(page: &str, heading: &str) -> std::io::Result<Vec<String>> {
    if let Ok(inputs) = std::env::var("ICHOR_SHARD_PAGES")
        && !inputs.lines().any(|input| input == page)
    {
        return Err(std::io::Error::other(format!(
            "this shard reads {page}. Add it to tests/tools/proof/inputs.txt"
        )));
    }
    let all = commands(&std::fs::read_to_string(root().join(page))?);
    let own = all.into_iter().filter(|(under, _)| under == heading);
    Ok(own.map(|(_, command)| command).collect())
}
