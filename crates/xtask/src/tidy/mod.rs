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

use std::panic::resume_unwind;
use std::path::Path;
use std::thread::ScopedJoinHandle;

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
        let read_all = |extension| -> Result<Vec<_>> {
            let read = |file: &TreeFile| {
                let text = std::fs::read_to_string(root.join(&file.path));
                Ok((file.path.clone(), text.with_context(|| format!("cannot read {}", file.path))?))
            };
            files.iter().filter(|it| has_extension(&it.path, extension)).map(read).collect()
        };
        let (texts, documents) = (read_all("rs")?, read_all("md")?);
        let (mut sources, mut findings) = (Vec::new(), Vec::new());
        for ((path, _), parsed) in texts.iter().zip(parse_in_parallel(&texts)) {
            match parsed {
                Ok(source) => sources.push(source),
                Err(error) => {
                    let message = format!("{error:#}: repair it first");
                    findings.push(Finding::new("parse", path, 1, message));
                }
            }
        }
        let manifests = workspace::manifests(root)?;
        Ok((Self { files, manifests, sources, documents }, findings))
    }
}

/// Parses each `(path, text)`, and returns the results in the same order.
fn parse_in_parallel(files: &[(String, String)]) -> Vec<Result<SourceFile>> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let parse = |part: &[(String, String)]| -> Vec<_> {
        part.iter().map(|(path, text)| SourceFile::parse(path, text)).collect()
    };
    std::thread::scope(|scope| {
        let parts = files.chunks(files.len() / threads + 1);
        let running: Vec<_> = parts.map(|part| scope.spawn(move || parse(part))).collect();
        let join =
            |it: ScopedJoinHandle<'_, Vec<_>>| it.join().unwrap_or_else(|it| resume_unwind(it));
        running.into_iter().flat_map(join).collect()
    })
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
