//! The layout of a crate: few entries in `src/`, and imports that point in one direction.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::imports::{self, Import};
use crate::source::SourceFile;
use crate::workspace::TreeFile;

/// The most files and directories directly in a crate's `src/`.
const ENTRIES_MAX: usize = 25;

/// The entries of each crate's `src/`, lowest first. An entry may import only earlier entries.
const LAYERS: &[(&str, &str)] = &[
    (
        "engine",
        "bugs collections delivery limits message refusal id name internal effect partition \
         exchange access setting conditions record queue state engine snapshot maintenance publish \
         consume admin lib",
    ),
    (
        "broker",
        "limits platform clock error stats message memory log backup options inspect \
         push delivery access shard jobs session sharding schedule admin persistent broker \
         cluster testing lib",
    ),
    ("cluster", "error clock bugs secret options files raft net node offline lib"),
    (
        "protocols",
        "clock refusal status subscriptions consumer net publish telemetry amqp jwt native \
         mqtt http push udp cluster lib",
    ),
];

pub(super) fn check(files: &[TreeFile], sources: &[SourceFile]) -> Vec<Finding> {
    let mut findings = entries(files);
    for (name, layers) in LAYERS {
        let src = format!("crates/{name}/src/");
        let imports = imports::find(sources, &src);
        let layers: Vec<_> = layers.split_whitespace().collect();
        findings.extend(directions(&imports, &src, &layers));
        findings.extend(cycles(&imports));
    }
    findings
}

fn entries(files: &[TreeFile]) -> Vec<Finding> {
    let mut crates: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for file in files.iter().filter(|file| file.path.starts_with("crates/")) {
        if let Some((name, inside)) = file.path.split_once("/src/") {
            crates.entry(name).or_default().extend(inside.split('/').next());
        }
    }
    let crowded = crates.into_iter().filter(|(_, entries)| entries.len() > ENTRIES_MAX);
    let finding = |(name, entries): (&str, BTreeSet<&str>)| {
        let count = entries.len();
        let message =
            format!("{count} entries, but the limit is {ENTRIES_MAX}: group some of them");
        Finding::new("entries", &format!("{name}/src"), 1, message)
    };
    crowded.map(finding).collect()
}

fn directions(imports: &[Import<'_>], src: &str, layers: &[&str]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for import in imports {
        let (from, to) = (entry(import.from, src), entry(import.to, src));
        let rank = |name: &str| layers.iter().position(|layer| *layer == name);
        let message = match (rank(from), rank(to)) {
            (Some(from), Some(to)) if to <= from => continue,
            (Some(_), Some(_)) => format!(
                "`{from}` must not import `{to}`, which is above it: move the shared item down, or \
                 let `{from}` define a trait"
            ),
            (known, _) => format!(
                "`{}` has no layer: add it to crates/xtask/src/tidy/layers.rs",
                if known.is_none() { from } else { to }
            ),
        };
        findings.push(Finding::new("layer", import.from, import.line, message));
    }
    findings.dedup();
    findings
}

/// Returns the name of the file or directory directly in `src` that contains `path`.
fn entry<'a>(path: &'a str, src: &str) -> &'a str {
    path.strip_prefix(src).and_then(|rest| rest.split(['/', '.']).next()).unwrap_or(path)
}

/// Finds the imports that leave their directory and are part of a cycle, at any depth.
fn cycles(imports: &[Import<'_>]) -> Vec<Finding> {
    let mut graph: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for import in imports {
        graph.entry(import.from).or_default().insert(import.to);
    }
    let reaches = |start: &str, goal: &str| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(file) = open.pop() {
            open.extend(graph.get(file).into_iter().flatten().filter(|next| seen.insert(**next)));
        }
        seen.contains(goal)
    };
    let mut findings = Vec::new();
    for Import { from, to, line } in imports {
        if directory(from) != directory(to) && reaches(to, from) {
            let message = format!("this import of {to} is part of a cycle across directories");
            findings.push(Finding::new("cycle", from, *line, message));
        }
    }
    findings.dedup();
    findings
}

fn directory(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks these files as the sources of the broker. Returns the rules that each file breaks.
    fn broken(files: &[(&str, &str)]) -> Vec<String> {
        let src = "crates/broker/src/";
        let parse =
            |(path, text): &(&str, &str)| SourceFile::parse(&format!("{src}{path}"), text).unwrap();
        let findings = check(&[], &files.iter().map(parse).collect::<Vec<_>>());
        findings.iter().map(|it| format!("{} {}", it.rule, &it.path[src.len()..])).collect()
    }

    #[test]
    fn an_upward_import_is_found_in_every_spelling() {
        for text in [
            "use crate::shard::Shard;",
            "use crate::{limits::A as B, shard::{self, Shard}};",
            "use super::super::shard::Shard;",
            "fn f(shard: &crate::shard::Shard) {}",
            "fn f() { m!(crate::shard::flush()); }",
            "fn f() { Vec::<crate::shard::Shard>::new(); }",
            "use crate::Broker;",
        ] {
            let files =
                [("lib.rs", ""), ("limits.rs", ""), ("shard/mod.rs", ""), ("log/a.rs", text)];
            assert_eq!(broken(&files), ["layer log/a.rs"], "{text}");
        }
    }

    #[test]
    fn downward_imports_and_tests_are_allowed() {
        let test = "#[cfg(test)]\nmod tests {\n use crate::shard::Shard;\n}";
        assert!(
            broken(&[("shard/mod.rs", "use crate::log::a::A;"), ("log/a.rs", test)]).is_empty()
        );
    }

    #[test]
    fn super_in_an_inline_module_is_the_file_itself() {
        assert!(broken(&[("lib.rs", ""), ("limits.rs", "mod a {\n use super::A;\n}")]).is_empty());
    }

    #[test]
    fn a_cycle_is_allowed_only_within_one_directory() {
        let flat = [("log/a.rs", "use super::b::B;"), ("log/b.rs", "use super::a::A;")];
        assert!(broken(&flat).is_empty());
        let nested = [("log/mod.rs", "mod c; use c::C;"), ("log/c/mod.rs", "use super::A;")];
        assert_eq!(broken(&nested), ["cycle log/mod.rs", "cycle log/c/mod.rs"]);
    }

    #[test]
    fn a_new_directory_needs_a_layer() {
        let files = [("extra/a.rs", "use crate::limits::A;"), ("limits.rs", "")];
        assert_eq!(broken(&files), ["layer extra/a.rs"]);
    }

    #[test]
    fn a_crate_has_at_most_25_entries() {
        let file = |number| TreeFile { path: format!("crates/a/src/{number}/mod.rs"), bytes: 1 };
        assert!(entries(&(0..25).map(file).collect::<Vec<_>>()).is_empty());
        assert_eq!(entries(&(0..26).map(file).collect::<Vec<_>>()).len(), 1);
    }
}
