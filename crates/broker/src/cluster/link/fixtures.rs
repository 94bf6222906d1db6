//! Compares the protocol between nodes with the bytes in `tests/links`, whose README has the rules.

use crate::delivery::link::Hello;
use crate::delivery::link::signature::Signature;
use crate::delivery::link::stream::Open;
use crate::session::call::Repeat;
use crate::session::local::resumable::Description;
use crate::stats::losses::SentTotal;
use courant_engine::{Cause, Denial, QueueUse, Refusal, RoutingChange};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, fs};

const RECORD: &str = "COURANT_RECORD=1 cargo test -p courant --lib link::fixtures";

#[test]
fn every_call_matches_its_fixture() {
    check("calls", &super::registry::signatures());
}

/// The simulator runs these scenarios, and changes the leader in each call that they name.
#[test]
fn every_call_that_changes_state_has_a_scenario() {
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sim/tests/cases");
    let mut named = BTreeSet::new();
    for file in fs::read_dir(cases).unwrap().map(|it| it.unwrap().path()) {
        for line in fs::read_to_string(file).unwrap().lines() {
            let rest = line.strip_prefix("interrupt ").or(line.strip_prefix("# unreached "));
            named.extend(rest.map(str::to_owned));
        }
    }
    let rules = super::registry::rules().into_iter().filter(|it| it.1 != Repeat::ReadOnly);
    let wanted: BTreeSet<_> = rules.map(|(name, rule)| format!("{name} {rule:?}")).collect();
    let missing: Vec<_> = wanted.difference(&named).collect();
    assert!(missing.is_empty(), "add `interrupt` lines for {missing:?}. See tests/links/README.md");
    // The samples of an admin request are not valid, so they do not show all of its rules.
    let unknown = named.difference(&wanted).filter(|it| !it.starts_with("execute_at "));
    assert_eq!(unknown.collect::<Vec<_>>(), Vec::<&String>::new(), "these rules have changed");
}

#[test]
fn every_value_outside_of_calls_matches_its_fixture() {
    let values = [
        Signature::value::<Hello>("hello"),
        Signature::value::<Open>("open"),
        Signature::value::<Vec<SentTotal>>("losses"),
        Signature::value::<Denial>("denial"),
        Signature::value::<Cause>("cancelled"),
        Signature::value::<(Refusal, bool)>("closed"),
        Signature::value::<QueueUse>("queue_use"),
        Signature::value::<Description>("subscription"),
        Signature::value::<RoutingChange>("routing_change"),
    ];
    check("values", &values);
}

fn check(directory: &str, signatures: &[Signature]) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/links").join(directory);
    let file_of = |it: &Signature| directory.join(format!("{}.txt", it.name));
    let mut problems = Vec::new();
    for file in fs::read_dir(&directory).unwrap().map(|it| it.unwrap().path()) {
        let count = signatures.iter().filter(|it| file_of(it) == file).count();
        if count != 1 {
            problems.push(format!("{} needs one definition, but has {count}", file.display()));
        }
    }
    for signature in signatures {
        let name = signature.name;
        let recorded = fs::read_to_string(file_of(signature)).unwrap_or_default();
        match extended(signature, &recorded) {
            Err(problem) => problems.push(format!("{name}: {problem}")),
            Ok(text) if text == recorded => {}
            Ok(text) if std::env::var_os("COURANT_RECORD").is_some() => {
                fs::write(file_of(signature), text).unwrap();
            }
            Ok(_) => problems.push(format!(
                "{name} is new or has changed. If released nodes can handle that, run `{RECORD}`"
            )),
        }
    }
    assert!(problems.is_empty(), "see tests/links/README.md:\n{}", problems.join("\n"));
}

/// Returns a fixture with the samples that it lacks. Fails if a recorded line no longer works.
fn extended(signature: &Signature, recorded: &str) -> Result<String, String> {
    let heading = format!("{}({})", signature.name, signature.arguments.join(", "));
    let mut text = if recorded.is_empty() { format!("{heading}\n") } else { recorded.to_owned() };
    if text.lines().next() != Some(&heading) {
        return Err(format!("the arguments have changed to {heading}"));
    }
    let mut covered = BTreeSet::new();
    for (number, line) in (1..).zip(recorded.lines()).skip(1) {
        let (label, bytes) = line.split_once(' ').unwrap();
        let part = signature.parts.iter().find(|it| it.label == label).unwrap();
        let old: &[u8] = unescape(bytes).leak();
        let new = (part.recode)(old).map_err(|it| format!("cannot decode line {number}: {it}"))?;
        if !leaves(label, &new).is_superset(&leaves(label, old)) {
            return Err(format!("line {number} is now sent as {}", escape(&new)));
        }
        covered.extend(leaves(label, old));
    }
    for part in &signature.parts {
        for sample in part.samples.as_ref().map_err(|it| format!("cannot build samples: {it}"))? {
            let found = leaves(part.label, sample);
            if !covered.is_superset(&found) {
                covered.extend(found);
                text.extend([part.label, " ", escape(sample).as_str(), "\n"]);
            }
        }
    }
    Ok(text)
}

fn escape(bytes: &[u8]) -> String {
    let one = |byte: &u8| match byte {
        b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(*byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    bytes.iter().map(one).collect()
}

fn unescape(text: &str) -> Vec<u8> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap().as_bytes().to_vec();
    for (digits, plain) in pieces.map(|it| it.split_at(2)) {
        bytes.push(u8::from_str_radix(digits, 16).unwrap());
        bytes.extend(plain.bytes());
    }
    bytes
}

/// Any `MessagePack` value.
#[derive(Debug)]
enum Tree {
    Scalar(String),
    List(Vec<Tree>),
    Map(Vec<(Tree, Tree)>),
}

/// Returns each scalar, list length and map in a value, with its path. An added field only adds
/// to this set.
fn leaves(label: &str, bytes: &[u8]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut pending = vec![(label.to_owned(), rmp_serde::from_slice::<Tree>(bytes).unwrap())];
    while let Some((path, tree)) = pending.pop() {
        let value = match tree {
            Tree::Scalar(value) => value,
            Tree::List(items) => {
                let count = items.len();
                pending.extend((0..count).map(|index| format!("{path}/{index}")).zip(items));
                format!("list of {count}")
            }
            Tree::Map(entries) => {
                pending
                    .extend(entries.into_iter().map(|(key, it)| (format!("{path}/{key:?}"), it)));
                "map".to_owned()
            }
        };
        found.insert(format!("{path} = {value}"));
    }
    found
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(TreeVisitor)
    }
}

struct TreeVisitor;

macro_rules! scalars {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E>(self, value: $type) -> Result<Tree, E> {
            Ok(Tree::Scalar(format!("{value:?}")))
        }
    )*};
}

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Tree;

    scalars! { visit_bool(bool) visit_u64(u64) visit_i64(i64) visit_f64(f64) }
    scalars! { visit_str(&str) visit_bytes(&[u8]) }

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Tree, E> {
        Ok(Tree::Scalar(String::new()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Tree, A::Error> {
        let items = std::iter::from_fn(|| list.next_element().transpose());
        items.collect::<Result<Vec<Tree>, _>>().map(Tree::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Tree, A::Error> {
        let entries = std::iter::from_fn(|| map.next_entry::<Tree, Tree>().transpose());
        entries.collect::<Result<Vec<_>, _>>().map(Tree::Map)
    }
}

#[test]
fn only_a_compatible_change_can_be_recorded() {
    #[derive(Serialize, Deserialize)]
    struct CopyQueue {
        from: String,
        to: String,
    }
    macro_rules! replying {
        ($kind:tt $body:tt) => {{
            #[derive(Serialize, Deserialize)]
            $kind Reply $body
            Signature::call::<CopyQueue, Reply>("copy")
        }};
    }
    let recorded = extended(&replying!(struct { count: Option<u64> }), "").unwrap();
    let same = replying!(struct { count: Option<u64> });
    assert_eq!(extended(&same, &recorded).unwrap(), recorded);
    let added = extended(&replying!(struct { count: Option<u64>, more: Option<u8> }), &recorded);
    assert!(added.unwrap().strip_prefix(&recorded).unwrap().contains("more"));
    for broken in [
        replying!(struct { total: Option<u64> }),
        replying!(struct { count: Option<u32> }),
        replying!(struct { count: u64 }),
        replying!(struct { count: Option<u64>, required: bool }),
        Signature { arguments: &["to", "from"], ..same },
    ] {
        assert!(extended(&broken, &recorded).is_err());
    }
    let recorded = extended(&replying!(enum { Done, Failed }), "").unwrap();
    assert!(extended(&replying!(enum { Done, Lost }), &recorded).is_err());
}
