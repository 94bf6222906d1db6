//! Counts the lines of code in the shipped crates.

use std::path::Path;

use anyhow::Result;

use super::{Tree, modules};
use crate::source::SourceFile;
use crate::workspace::TOOLS;

/// Prints the code lines of each shipped crate, without blank lines, comments and tests.
pub(crate) fn count(root: &Path) -> Result<()> {
    let (mut tree, _) = Tree::read(root)?;
    // Marks the files that only tests declare.
    modules::check(&mut tree.sources, &tree.manifests);
    let mut all = 0;
    for folder in tree.manifests.iter().map(|manifest| manifest.folder.as_str()) {
        if TOOLS.contains(&folder) {
            continue;
        }
        let files = tree.sources.iter().filter(|file| file.crate_folder() == folder);
        let lines: usize = files.filter(|file| !file.is_test).map(SourceFile::code_lines).sum();
        eprintln!("{folder:<10}{lines:>8}");
        all += lines;
    }
    eprintln!("{:<10}{all:>8}", "all");
    Ok(())
}
