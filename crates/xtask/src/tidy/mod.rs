//! The rules of STYLE.md that can be checked automatically.
//!
//! Each rule is a function that takes the source tree and returns findings.

mod arrows;
mod documents;
mod hosted;
mod imports;
mod layers;
mod lines;
mod modules;
mod panics;
mod placement;
mod sizes;
mod terms;

pub(crate) use lines::count;

use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::source::SourceFile;
use crate::workspace::{self, Manifest, TreeFile};

/// One breach of one rule.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Finding {
    /// The rule's name, as in STYLE.md.
    rule: &'static str,
    path: String,
    line: usize,
    /// What is wrong, and what to do instead.
    message: String,
}

impl Finding {
    fn new(rule: &'static str, path: &str, line: usize, message: String) -> Self {
        Self { rule, path: path.to_owned(), line, message }
    }
}

/// All that the rules look at.
struct Tree {
    files: Vec<TreeFile>,
    manifests: Vec<Manifest>,
    sources: Vec<SourceFile>,
    /// (path, text) of every Markdown file.
    documents: Vec<(String, String)>,
}

/// Checks the workspace and prints what it finds; fails if there is anything.
pub(crate) fn run() -> Result<()> {
    let (findings, notes) = check(&workspace::root()?)?;
    for note in &notes {
        eprintln!("note: {note}");
    }
    for finding in &findings {
        eprintln!("{}:{}: [{}] {}", finding.path, finding.line, finding.rule, finding.message);
    }
    if findings.is_empty() {
        return Ok(());
    }
    bail!("tidy failed with {} findings. STYLE.md explains the rules", findings.len())
}

/// (findings, remarks that fail nothing)
fn check(root: &Path) -> Result<(Vec<Finding>, Vec<String>)> {
    let (mut tree, mut findings) = Tree::read(root)?;
    findings.extend(modules::check(&mut tree.sources, &tree.manifests));
    findings.extend(arrows::check(&tree.manifests));
    findings.extend(layers::check(&tree.files, &tree.sources));
    findings.extend(sizes::check(&tree.files, &tree.sources));
    findings.extend(panics::check(&tree.sources));
    findings.extend(hosted::check(&tree.sources));
    findings.extend(placement::check(&tree.sources));
    findings.extend(documents::check(&tree.files, &tree.documents));
    findings.extend(terms::check(&tree.documents, &tree.sources));
    findings.sort_by(|a, b| (&a.path, a.line, a.rule).cmp(&(&b.path, b.line, b.rule)));
    Ok((findings, sizes::notes(&tree.sources)))
}

impl Tree {
    /// Reads the tree; a Rust file that does not parse is a finding, not an error.
    fn read(root: &Path) -> Result<(Self, Vec<Finding>)> {
        let files = workspace::files(root)?;
        let (mut sources, mut documents) = (Vec::new(), Vec::new());
        let mut findings = Vec::new();
        for file in &files {
            let is_source = has_extension(&file.path, "rs");
            if !is_source && !has_extension(&file.path, "md") {
                continue;
            }
            let text = std::fs::read_to_string(root.join(&file.path))
                .with_context(|| format!("cannot read {}", file.path))?;
            if !is_source {
                documents.push((file.path.clone(), text));
                continue;
            }
            match SourceFile::parse(&file.path, &text) {
                Ok(source) => sources.push(source),
                Err(error) => {
                    let message = format!("{error:#}: repair it first");
                    findings.push(Finding::new("parse", &file.path, 1, message));
                }
            }
        }
        let manifests = workspace::manifests(root)?;
        Ok((Self { files, manifests, sources, documents }, findings))
    }
}

fn has_extension(path: &str, extension: &str) -> bool {
    Path::new(path).extension().is_some_and(|found| found == extension)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules hold here and now: tidy is an ordinary test, too.
    #[test]
    fn the_workspace_is_tidy() {
        let (findings, _) = check(&workspace::root().unwrap()).unwrap();
        let lines: Vec<_> = findings
            .iter()
            .map(|f| format!("{}:{}: [{}] {}", f.path, f.line, f.rule, f.message))
            .collect();
        assert!(lines.is_empty(), "{}", lines.join("\n"));
    }

    #[test]
    fn cargo_run_has_the_features_of_the_tests() {
        let packages = |selection: &str| {
            let mut cargo = crate::process::cargo(&workspace::root().unwrap());
            cargo.args(["tree", "--locked", "--prefix=none", "--format={p} {f}"]);
            let tree = crate::process::output(cargo.args(selection.split(' '))).unwrap();
            tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect::<Vec<_>>()
        };
        let of_tests = packages("--workspace --edges=normal,dev,no-proc-macro");
        let mut of_run = packages("--edges=normal,no-proc-macro");
        of_run.retain(|line| !of_tests.contains(line));
        assert!(of_run.is_empty(), "add the missing features to crates/test-features: {of_run:#?}");
    }

    #[test]
    fn the_dev_profile_disables_none_of_our_debug_assertions() {
        let root = workspace::root().unwrap();
        let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
        let (profile, files) = (read("Cargo.toml"), workspace::files(&root).unwrap());
        let mut checked = 0;
        for Manifest { package, folder, .. } in workspace::manifests(&root).unwrap() {
            let setting = format!("{package}.debug-assertions = false");
            let is_disabled = profile.lines().any(|line| line == setting);
            let directory = format!("crates/{folder}/");
            for path in files.iter().map(|file| file.path.as_str()) {
                if is_disabled && path.starts_with(&directory) && has_extension(path, "rs") {
                    let has_assertion = read(path).contains(" debug_assert");
                    assert!(!has_assertion, "{path} needs `{setting}` removed from Cargo.toml");
                    checked += 1;
                }
            }
        }
        assert!(checked > 0, "no line of Cargo.toml has the expected form");
    }
}
