//! Checks the dependencies between crates, and the external dependencies of the pure leaf crates.

use std::collections::BTreeMap;

use super::Finding;
use crate::workspace::{Dependency, Manifest};

/// Crate → the crates it may name, in development dependencies too.
const ARROWS: &[(&str, &[&str])] = &[
    ("engine", &[]),
    ("storage", &[]),
    ("wire", &[]),
    ("sql", &["storage"]),
    ("broker", &["engine", "storage", "sql", "wire"]),
    ("protocols", &["broker", "wire"]),
    ("doors", &["protocols"]),
    ("cluster", &["broker", "storage"]),
    ("server", &["protocols", "cluster", "broker", "sql", "storage", "client", "load", "wire"]),
    ("client", &["wire"]),
    ("load", &["wire"]),
    // Hot paths are measured in process, and the engine without a broker around it.
    ("bench", &["load", "client", "wire", "broker", "engine"]),
    ("e2e", &["client", "wire", "faultfs", "sql"]),
    ("faultfs", &[]),
    ("sim", &["protocols", "broker", "storage", "wire"]),
    ("test-features", &["server", "protocols", "load"]),
    ("no-histograms", &[]),
    ("xtask", &[]),
];

/// The crates that only the tests of a crate may use in addition.
const DEV_ARROWS: &[(&str, &[&str])] =
    &[("server", &["e2e", "faultfs"]), ("doors", &["broker", "client"])];

/// Pure leaf → the only packages it may ship with: no runtime, file, clock or chance among them.
const PURE: &[(&str, &[&str])] = &[
    (
        "engine",
        &[
            "derive_more",
            "fancy-regex",
            "hashbrown",
            "foldhash",
            "serde",
            "serde_bytes",
            "smart-default",
            "strum",
            "thiserror",
        ],
    ),
    (
        "wire",
        &[
            "base64",
            "derive_more",
            "memchr",
            "serde",
            "serde_json",
            "serde_with",
            "smart-default",
            "strum",
            "thiserror",
            "utoipa",
        ],
    ),
];

/// Checks every manifest.
pub(super) fn check(manifests: &[Manifest]) -> Vec<Finding> {
    let folders: BTreeMap<&str, &str> = manifests
        .iter()
        .map(|manifest| (manifest.package.as_str(), manifest.folder.as_str()))
        .collect();
    let mut findings = Vec::new();
    for manifest in manifests {
        let path = format!("crates/{}/Cargo.toml", manifest.folder);
        let Some(allowed) = row(ARROWS, &manifest.folder) else {
            let message = "this crate is not in the table of arrows: say what it may depend on, in \
                           crates/xtask/src/tidy/arrows.rs";
            findings.push(Finding::new("arrow", &path, 1, message.to_owned()));
            continue;
        };
        for dependency in &manifest.dependencies {
            let message = match folders.get(dependency.package.as_str()) {
                Some(target) if dependency.is_dev && may_test_with(&manifest.folder, target) => {
                    None
                }
                Some(target) => ours(&manifest.folder, target, allowed),
                None => theirs(&manifest.folder, dependency),
            };
            let found = message.map(|text| Finding::new("arrow", &path, dependency.line, text));
            findings.extend(found);
        }
    }
    findings
}

/// A crate depends on itself to enable its `testing` feature.
fn may_test_with(from: &str, target: &str) -> bool {
    from == target || row(DEV_ARROWS, from).is_some_and(|allowed| allowed.contains(&target))
}

fn ours(from: &str, target: &str, allowed: &[&str]) -> Option<String> {
    (!allowed.contains(&target)).then(|| {
        format!(
            "{from} must not depend on {target}: arrows go down ({from} → {}). Move the shared \
             part below both, or let {from} own a trait that a crate above fills",
            if allowed.is_empty() { "none of ours".to_owned() } else { allowed.join(", ") }
        )
    })
}

fn theirs(from: &str, dependency: &Dependency) -> Option<String> {
    let allowed = row(PURE, from).filter(|_| !dependency.is_dev)?;
    let package = dependency.package.as_str();
    (!allowed.contains(&package)).then(|| {
        format!(
            "{from} is a pure leaf: `{package}` is not on its list ({}). Do that work in a crate \
             above and hand in the result",
            allowed.join(", ")
        )
    })
}

fn row<'a>(table: &'a [(&str, &'a [&'a str])], name: &str) -> Option<&'a [&'a str]> {
    table.iter().find(|(from, _)| *from == name).map(|(_, row)| *row)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(folder: &str, package: &str, rest: &str) -> Manifest {
        Manifest::parse(folder, &format!("[package]\nname = \"{package}\"\n{rest}")).unwrap()
    }

    fn lines(manifests: &[Manifest]) -> Vec<usize> {
        check(manifests).iter().map(|finding| finding.line).collect()
    }

    fn two(from: &str, rest: &str) -> [Manifest; 2] {
        [manifest("storage", "courant-storage", ""), manifest(from, "courant-from", rest)]
    }

    #[test]
    fn an_arrow_that_goes_up_is_red_in_every_section() {
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let bad = format!("[{section}]\ncourant-storage.workspace = true\n");
            assert_eq!(lines(&two("engine", &bad)), [4], "{section}");
            assert!(lines(&two("broker", &bad)).is_empty(), "{section}");
        }
    }

    #[test]
    fn only_tests_may_use_the_harness() {
        let server = |section: &str| {
            let rest = format!("[{section}]\ncourant-e2e.workspace = true\n");
            [manifest("e2e", "courant-e2e", ""), manifest("server", "courant-server", &rest)]
        };
        assert_eq!(lines(&server("dependencies")), [4]);
        assert!(lines(&server("dev-dependencies")).is_empty());
    }

    #[test]
    fn a_rename_hides_nothing() {
        let bad = "[dependencies]\ns = { package = \"courant-storage\", path = \"../storage\" }\n";
        assert_eq!(lines(&two("protocols", bad)), [4]);
    }

    #[test]
    fn a_crate_without_a_row_is_red() {
        assert_eq!(lines(&[manifest("extras", "courant-extras", "")]), [1]);
    }

    #[test]
    fn a_pure_leaf_ships_with_its_list_only() {
        let bad = manifest("engine", "courant-engine", "[dependencies]\nrand = \"1\"\n");
        assert_eq!(lines(&[bad]), [4]);
        let test = manifest("engine", "courant-engine", "[dev-dependencies]\nrand = \"1\"\n");
        assert!(lines(&[test]).is_empty());
    }
}
