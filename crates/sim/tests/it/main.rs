//! Runs the simulator with fixed seeds. `cargo xtask soak sim sim-bugs` runs many more.

use std::path::Path;
use std::process::Command;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases");

/// Returns whether the simulator has succeeded, and its output.
fn simulate(options: &str, plan: Option<&Path>) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_courant-sim"));
    command.args(options.split(' ')).args(plan.iter().flat_map(|it| [Path::new("--plan"), it]));
    let output = command.output().expect("the simulator starts");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    (output.status.success(), text.into_owned())
}

#[test]
fn fixed_seeds_keep_all_rules() {
    let (has_passed, output) = simulate("--seeds 50", None);
    assert!(has_passed && output.contains("0 of 50 seeds have failed"), "{output}");
}

#[test]
fn stored_cases_keep_all_rules() {
    let cases: Vec<_> = std::fs::read_dir(CASES).unwrap().map(|it| it.unwrap().path()).collect();
    assert!(!cases.is_empty());
    for case in cases {
        // A saved plan has the seed with which it has failed. A scenario has none.
        let is_saved = case.extension().is_some_and(|it| it == "json");
        let (has_passed, output) =
            simulate(if is_saved { "--shrink 0" } else { "--seeds 4" }, Some(&case));
        assert!(has_passed, "{}: {output}", case.display());
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_seed_repeats_in_another_process() {
    let (has_passed, output) = simulate("--from 50 --seeds 2 --twice", None);
    assert!(has_passed, "{output}");
}

#[test]
fn a_failure_is_shrunk_saved_and_explained() {
    let directory = tempfile::tempdir().unwrap();
    let saved = directory.path().join("saved.json");
    let case = Path::new(CASES).join("exchange-ends-before-the-close.json");
    let options = format!("--bug CancelBeforeReport --shrink 6 --save {}", saved.display());
    let (has_passed, output) = simulate(&options, Some(&case));
    assert!(!has_passed && output.contains("> QUIT"), "{output}");
    assert!(output.contains("Equality is broken"), "{output}");
    assert!(!simulate("--bug CancelBeforeReport --shrink 0", Some(&saved)).0);
    assert!(simulate("--shrink 0", Some(&saved)).0);
}

#[test]
fn an_invalid_scenario_names_its_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}a connects text 0\r\n\r\nb > PING\r\n").unwrap();
    let (has_passed, output) = simulate("--shrink 0", Some(file.path()));
    assert!(!has_passed && output.contains("line 3 is not valid: b > PING"), "{output}");
}
