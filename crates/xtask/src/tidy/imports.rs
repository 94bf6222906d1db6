//! Finds the imports between the files of one crate: `use` declarations and inline paths.

use std::collections::BTreeMap;

use crate::source::{SourceFile, Token};

/// A module path without the leading `crate`.
type ModulePath = Vec<String>;

/// One file's use of an item that another file defines or re-exports.
pub(super) struct Import<'a> {
    pub(super) from: &'a str,
    pub(super) to: &'a str,
    pub(super) line: usize,
}

/// Returns the imports between the files under `src`. Test code is left out.
pub(super) fn find<'a>(sources: &'a [SourceFile], src: &str) -> Vec<Import<'a>> {
    let modules: BTreeMap<ModulePath, &SourceFile> = sources
        .iter()
        .filter_map(|file| Some((module_path(file.path.strip_prefix(src)?), file)))
        .collect();
    let mut imports = Vec::new();
    for (module, file) in &modules {
        for (path, line) in paths(file) {
            let mut path = absolute(module, file.depth(line), path);
            let target = loop {
                let found = modules.get(&path);
                if found.is_some() || path.pop().is_none() {
                    break found;
                }
            };
            if let Some(target) = target.filter(|target| target.path != file.path) {
                imports.push(Import { from: &file.path, to: &target.path, line });
            }
        }
    }
    imports
}

fn module_path(file: &str) -> ModulePath {
    let parts = file.trim_end_matches(".rs").split('/');
    parts.filter(|part| !["lib", "mod"].contains(part)).map(str::to_owned).collect()
}

/// Resolves a path that appears within `depth` inline modules of the file of `module`.
fn absolute(module: &[String], depth: usize, path: ModulePath) -> ModulePath {
    let mut result = module.to_vec();
    result.resize(module.len() + depth, String::new());
    for segment in path {
        match segment.as_str() {
            "crate" => result.clear(),
            "super" => drop(result.pop()),
            "self" => {}
            _ => result.push(segment),
        }
    }
    result
}

/// Returns every path that starts with `crate`, `super`, `self` or a child module, with its line.
fn paths(file: &SourceFile) -> Vec<(ModulePath, usize)> {
    let mut found = Vec::new();
    let mut rest = &file.tokens[..];
    while let [first, after @ ..] = rest {
        let is_root = ["crate", "super", "self"].contains(&first.text.as_str())
            || file.modules.iter().any(|module| module.name == first.text);
        if after_separator(after).is_none() {
            rest = after;
            continue;
        }
        let mut leaves = Vec::new();
        rest = tree(rest, Vec::new(), &mut leaves);
        if is_root && !file.in_test(first.line) {
            found.extend(leaves.into_iter().map(|path| (path, first.line)));
        }
    }
    found
}

/// Reads `a::b` or `a::{b, c::d}` into `leaves`, and returns the remaining tokens.
fn tree<'t>(
    tokens: &'t [Token],
    mut path: ModulePath,
    leaves: &mut Vec<ModulePath>,
) -> &'t [Token] {
    let [first, rest @ ..] = tokens else { return tokens };
    if first.text == "{" {
        let mut rest = rest;
        while let [next, after @ ..] = rest {
            rest = match next.text.as_str() {
                "}" => return after,
                "," => after,
                "as" => after.get(1..).unwrap_or_default(),
                _ => tree(rest, path.clone(), leaves),
            };
        }
        return rest;
    }
    path.push(first.text.clone());
    // In `name: ::std::X` or `x > ::y`, the first token is not a path segment.
    let is_name = first.text.starts_with(|letter: char| letter.is_alphabetic() || letter == '_');
    if let Some(after) = after_separator(rest).filter(|_| is_name) {
        return tree(after, path, leaves);
    }
    leaves.push(path);
    rest
}

fn after_separator(tokens: &[Token]) -> Option<&[Token]> {
    match tokens {
        [first, second, rest @ ..] if first.text == ":" && second.text == ":" => Some(rest),
        _ => None,
    }
}
