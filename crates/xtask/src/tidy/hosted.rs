//! Checks that the code which the simulator runs gets its time, threads and tasks from a platform
//! module. A real clock or thread would keep a seed from repeating.

use super::Finding;
use crate::source::SourceFile;

const SIMULATED: &[&str] = &[
    "crates/storage/src/",
    "crates/broker/src/",
    "crates/protocols/src/amqp/",
    "crates/protocols/src/mqtt/",
    "crates/protocols/src/native/",
    "crates/protocols/src/publish/",
];
/// The platform modules themselves, and the code that the simulator does not run.
const EXEMPT: &[&str] = &["/platform/", "/clock/", "/tables/", "/suite/", "/testing/"];

const HARMLESS: &[&str] = &["thread::panicking", "thread::available_parallelism"];
const CLOCK: &str = "`platform::now` of storage, or tokio's `Instant`";

/// Each row has a text, an import that the file must also have, and the replacement.
const FORBIDDEN: &[(&str, [&str; 2], &str)] = &[
    ("SystemTime::now", ["", ""], "the crate's clock module"),
    ("std::time::Instant::now", ["", ""], CLOCK),
    ("Instant::now", ["use std::time", "Instant"], CLOCK),
    (".elapsed()", ["use std::time", "Instant"], CLOCK),
    ("std::thread", ["", ""], "the module `platform` of storage"),
    ("Condvar", ["use std::sync", "Condvar"], "`platform::Condvar` of storage"),
    ("Condvar", ["use parking_lot", "Condvar"], "`platform::Condvar` of storage"),
    ("tokio::spawn", ["", ""], "the broker's `tasks::spawn`"),
    ("spawn_blocking", ["", ""], "the broker's `tasks::start_blocking`"),
];

pub(super) fn check(sources: &[SourceFile]) -> Vec<Finding> {
    let is_simulated = |source: &&SourceFile| {
        SIMULATED.iter().any(|it| source.path.starts_with(it))
            && !EXEMPT.iter().any(|it| source.path.contains(it))
            && !source.is_test
    };
    let mut findings = Vec::new();
    for source in sources.iter().filter(is_simulated) {
        let is_code = |(number, text): &(usize, &String)| {
            !source.in_test(*number)
                && !text.trim_start().starts_with("//")
                && !HARMLESS.iter().any(|it| text.contains(it))
        };
        let code: Vec<_> = (1..).zip(&source.lines).filter(is_code).collect();
        for (call, [start, name], instead) in FORBIDDEN {
            if !code.iter().any(|(_, text)| text.starts_with(start) && text.contains(name)) {
                continue;
            }
            for (line, _) in code.iter().filter(|(_, text)| text.contains(call)) {
                let message = format!("the simulator cannot control `{call}`: use {instead}");
                findings.push(Finding::new("hosted", &source.path, *line, message));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        let source = SourceFile::parse(path, text).unwrap();
        check(&[source]).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn only_a_platform_module_uses_real_clocks_and_threads() {
        let text = "fn f() {\n    SystemTime::now();\n    std::thread::sleep(x);\n}";
        assert_eq!(lines("crates/broker/src/jobs/a.rs", text), [2, 3]);
        assert!(lines("crates/broker/src/platform/a.rs", text).is_empty());
        assert!(lines("crates/server/src/a.rs", text).is_empty());
        let timed = |module| format!("use {module}::time::Instant;\nfn f() {{ Instant::now(); }}");
        assert_eq!(lines("crates/broker/src/a.rs", &timed("std")), [2]);
        assert!(lines("crates/broker/src/a.rs", &timed("tokio")).is_empty());
    }
}
