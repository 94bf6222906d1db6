//! Checks that only the code which places operations asks where a session runs, or which shard has
//! a name. All other code is then the same standalone and in a cluster.

use super::Finding;
use crate::source::SourceFile;

const CHECKED: &[&str] = &["crates/broker/src/", "crates/protocols/src/"];

/// The modules with these names place operations, in whichever layer they are.
const PLACING_MODULES: &[&str] = &["router", "sharding", "cluster", "testing"];

/// The other code that may ask.
const PLACING_FILES: &[&str] = &[
    // The layout itself.
    "broker/src/delivery/partition.rs",
    // The released wrappers.
    "broker/src/session/about.rs",
    // A node's HTTP listener, and its exporters, which label each metric with its shard.
    "protocols/src/http/node",
    "protocols/src/telemetry/",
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
/// Other ways to ask. Passing on `here()` or `shards()` is not a question, but comparing them is.
const EXPRESSIONS: &[&str] = &[".partition.get()", ".partition()", ".shards()."];
const COMPARISONS: &[&str] = &[" == ", " != ", ".has("];
/// Other types have a method `owner` too, so it counts only after these receivers.
const OWNER_OF: &[&str] = &["self", "session", "router", "partition", "layout"];

pub(super) fn check(sources: &[SourceFile]) -> Vec<Finding> {
    let is_checked = |source: &&SourceFile| {
        CHECKED.iter().any(|it| source.path.starts_with(it))
            && !source.path.split(['/', '.']).any(|it| PLACING_MODULES.contains(&it))
            && !PLACING_FILES.iter().any(|it| source.path.contains(it))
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
    let expression = || EXPRESSIONS.iter().copied().find(|it| text.contains(it));
    let compares_here = text.contains(".here()") && COMPARISONS.iter().any(|it| text.contains(it));
    let question = QUESTIONS.iter().copied().find(is_asked);
    question.or_else(owner).or_else(expression).or(compares_here.then_some("here"))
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
        assert!(lines("crates/broker/src/schedule/sharding.rs", text).is_empty());
        assert_eq!(lines("crates/broker/src/delivery/live_router.rs", text), [2, 3]);
    }

    #[test]
    fn comparing_a_shard_is_a_question_but_passing_it_on_is_not() {
        let text = "fn f() {\n    g(s.here(), s.shards());\n    n == s.here();\n    \
                    s.shards().len();\n    s.partition.get();\n}";
        assert_eq!(lines("crates/broker/src/admin/a.rs", text), [3, 4, 5]);
    }
}
