//! Checks that only the code which places operations asks where a session runs, or which shard has
//! a name. All other code is then the same standalone and in a cluster.

use super::Finding;
use crate::source::SourceFile;

const CHECKED: &[&str] = &["crates/broker/src/", "crates/protocols/src/"];

/// The modules with these names place operations.
const PLACING_MODULES: &[&str] = &["/router/", "/sharding/", "/cluster/", "/testing/"];

/// The other code that may ask, in the broker unless it names another crate.
const PLACING_FILES: &[&str] = &[
    // The answers, and their released wrappers.
    "delivery/partition.rs",
    "session/local/place.rs",
    "session/about.rs",
    "broker/links.rs",
    // The parts of `sharding/` that have to be in another layer.
    "jobs/parcel.rs",
    "schedule/across.rs",
    "admin/merged/",
    "admin/routed.rs",
    "admin/push_shards.rs",
    "admin/handlers/at_leader.rs",
    // A node's HTTP listener.
    "protocols/src/http/node",
];

const QUESTIONS: &[&str] = &[
    "is_sharded",
    "has_other_shards",
    "has_links",
    "is_at_home",
    "is_home",
    "link_of_home",
    "is_own",
    "shard_of",
    "other_shard",
    "is_elsewhere",
    "is_any_elsewhere",
];
/// Other types have a method `owner` too, so it counts only after these receivers.
const OWNER_OF: &[&str] = &["self", "session", "router", "partition", "layout"];

pub(super) fn check(sources: &[SourceFile]) -> Vec<Finding> {
    let is_checked = |source: &&SourceFile| {
        CHECKED.iter().any(|it| source.path.starts_with(it))
            && !PLACING_MODULES.iter().chain(PLACING_FILES).any(|it| source.path.contains(it))
            && !source.is_test
    };
    let mut findings = Vec::new();
    for source in sources.iter().filter(is_checked) {
        for (line, text) in (1..).zip(&source.lines) {
            let is_code = !source.in_test(line) && !text.trim_start().starts_with("//");
            if let Some(question) = question_in(text).filter(|_| is_code) {
                let message = format!(
                    "`{question}` asks where something runs: use a `Call`, or move the decision \
                     to a router or to `sharding/`"
                );
                findings.push(Finding::new("placement", &source.path, line, message));
            }
        }
    }
    findings
}

fn question_in(text: &str) -> Option<&'static str> {
    let is_asked = |name: &&str| text.contains(&format!(".{name}("));
    let asks_owner = |receiver: &&str| {
        text.split(&format!("{receiver}.owner(")).skip(1).any(|rest| !rest.starts_with(')'))
    };
    let owner = || OWNER_OF.iter().any(asks_owner).then_some("owner");
    QUESTIONS.iter().copied().find(is_asked).or_else(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        let source = SourceFile::parse(path, text).unwrap();
        check(&[source]).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn only_routers_and_shards_ask_where_something_runs() {
        let text = "fn f() {\n    s.is_at_home();\n    session.owner(name);\n    self.owner();\n}";
        assert_eq!(lines("crates/protocols/src/mqtt/a.rs", text), [2, 3]);
        assert_eq!(lines("crates/broker/src/admin/a.rs", text), [2, 3]);
        assert!(lines("crates/broker/src/session/router/a.rs", text).is_empty());
        assert!(lines("crates/protocols/src/cluster/a.rs", text).is_empty());
    }
}
