//! The desired topology of a broker, and its file format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Context, anyhow, bail};
use courant::OrderBy as _;
use courant::{POLICIES, Policy, QueuePolicies};
use courant_wire::text::{DestinationKind, HeaderForm, Line};
use serde::{Deserialize, Serialize};
use toml::Value;

use crate::cli::cmd::declare::Exchange;
use crate::cli::cmd::policy::PolicyOptions;
use crate::cli::cmd::set::value_of;
use crate::cli::cmd::topology::policies;
use crate::cli::cmd::topology::pushes::{FiledPush, Pushes};
use crate::cli::cmd::topology::schedules::{FiledSchedule, Schedules};
use crate::cli::cmd::topology::values::{filed, word};
use crate::cli::destination::{Destination, Escaped};
use crate::encoding::with_hint;
use crate::visible;

/// Queues, exchanges, bindings, policies, schedules and push subscriptions.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    pub(super) queues: BTreeMap<String, QueuePolicies>,
    pub(super) exchanges: BTreeMap<String, Exchange>,
    pub(super) bindings: BTreeSet<Binding>,
    /// The key is whether it is an operator policy, and its name.
    pub(super) policies: BTreeMap<(bool, String), PolicyOptions>,
    /// `None` if the topology does not manage schedules.
    pub(super) schedules: Option<Schedules>,
    /// `None` if the topology does not manage push subscriptions.
    pub(super) pushes: Option<Pushes>,
}

/// A binding, with its rule as the keys and values of BIND.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Binding {
    pub(super) from: String,
    /// Whether it leads to a queue, and its name.
    pub(super) to: (bool, String),
    pub(super) rule: BTreeSet<(String, String)>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    policies: BTreeMap<String, BTreeMap<String, Value>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    operator_policies: BTreeMap<String, BTreeMap<String, Value>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    queues: BTreeMap<String, BTreeMap<String, Value>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    exchanges: BTreeMap<String, Exchange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bindings: Vec<FiledBinding>,
    schedules: Option<BTreeMap<String, FiledSchedule>>,
    pushes: Option<BTreeMap<String, FiledPush>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct FiledBinding {
    from: String,
    to: String,
    key: Option<String>,
    weight: Option<u64>,
    #[serde(rename = "match")]
    mode: Option<String>,
    /// Headers that only have to be there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    present: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, Value>,
}

impl Topology {
    /// Returns whether there is a queue, or else an exchange, with this name.
    pub(super) fn contains(&self, is_queue: bool, name: &str) -> bool {
        if is_queue { self.queues.contains_key(name) } else { self.exchanges.contains_key(name) }
    }

    /// Reads a file.
    pub(super) fn read(text: &str) -> anyhow::Result<Self> {
        let file: File =
            toml::from_str(text).map_err(|error| anyhow!(with_hint(&error.to_string(), text)))?;
        let mut read = Self { exchanges: file.exchanges, ..Self::default() };
        for (name, policies) in file.queues {
            if let Some((rest, _)) = policies.iter().find(|(_, value)| value.is_table()) {
                bail!("a name that contains a dot needs quotes: write [queues.\"{name}.{rest}\"]");
            }
            let policies = policies_of(&policies).with_context(|| format!("queue {name}"))?;
            read.queues.insert(name, policies);
        }
        for (is_operator, tables) in [(false, file.policies), (true, file.operator_policies)] {
            for (name, table) in tables {
                let options = policies::read(&table).with_context(|| format!("policy {name}"))?;
                read.policies.insert((is_operator, name), options);
            }
        }
        for binding in file.bindings {
            let about = format!("the binding from {} to {}", binding.from, binding.to);
            read.bindings.insert(binding.read().context(about)?);
        }
        if let Some(tables) = file.schedules {
            let schedules = read.schedules.insert(Schedules::new());
            for (name, table) in tables {
                let schedule = table.read().with_context(|| format!("schedule {name}"))?;
                schedules.insert(name, schedule);
            }
        }
        if let Some(tables) = file.pushes {
            let pushes = read.pushes.insert(Pushes::new());
            for (name, table) in tables {
                let push = table.read().with_context(|| format!("push subscription {name}"))?;
                pushes.insert(name, push);
            }
        }
        Ok(read)
    }

    /// Returns true if it defines no object.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
            && self.exchanges.is_empty()
            && self.bindings.is_empty()
            && self.policies.is_empty()
            && self.schedules.as_ref().is_none_or(Schedules::is_empty)
            && self.pushes.as_ref().is_none_or(Pushes::is_empty)
    }

    /// Returns the text of a file.
    pub(super) fn toml(&self) -> String {
        let queues = self.queues.iter().map(|(name, policies)| {
            let policies = policies
                .declared()
                .map(|(policy, value)| (policy.name.to_owned(), filed(policy, &value)));
            (name.clone(), policies.collect())
        });
        let [ordinary, operator_policies] = [false, true].map(|is_operator| {
            let all = self.policies.iter().filter(|((it, _), _)| *it == is_operator);
            all.map(|((_, name), options)| (name.clone(), policies::table(options))).collect()
        });
        let file = File {
            policies: ordinary,
            operator_policies,
            queues: queues.collect(),
            exchanges: self.exchanges.clone(),
            bindings: self.bindings.iter().map(Binding::filed).collect(),
            schedules: self.schedules.as_ref().map(|schedules| {
                schedules.iter().map(|(name, schedule)| (name.clone(), schedule.filed())).collect()
            }),
            pushes: self.pushes.as_ref().map(|pushes| {
                pushes.iter().map(|(name, push)| (name.clone(), push.filed())).collect()
            }),
        };
        let text = toml::to_string(&file).unwrap_or_default();
        // An escape would change a literal string, and the file must keep its meaning.
        let escaped = visible::lines(&text).into_owned();
        let parse = |text: &str| toml::from_str::<toml::Table>(text).ok();
        if escaped == text || parse(&escaped) == parse(&text) { escaped } else { text }
    }
}

fn policies_of(said: &BTreeMap<String, Value>) -> anyhow::Result<QueuePolicies> {
    let mut policies = QueuePolicies::default();
    let mut said: Vec<_> =
        said.iter().map(|(name, it)| (name.to_lowercase().replace('-', "_"), it)).collect();
    // The ranges of some settings depend on the type.
    said.order_by_key(|(name, _)| name != "queue_type");
    for (name, value) in said {
        let policy = Policy::find(&name).filter(|policy| policy.name != "exclusive");
        let policy = policy.ok_or_else(|| {
            let names: Vec<_> = POLICIES.iter().map(|policy| policy.name).collect();
            anyhow!("unknown queue setting {name}. The settings are {}", names.join(", "))
        })?;
        let value = value_of(policy, &word(value)?).map_err(|why| anyhow!("{name}: {why}"))?;
        let set = policy.parse(&value).and_then(|value| policy.set(&mut policies, value));
        set.map_err(|_| anyhow!("{name} takes {}", policy.takes))?;
    }
    match policies.contradiction() {
        Some(sentence) => bail!("{sentence}"),
        None => Ok(policies),
    }
}

impl FiledBinding {
    fn read(self) -> anyhow::Result<Binding> {
        // A topic is an exchange.
        let from =
            self.from.split_once(':').filter(|(kind, _)| ["exchange", "topic"].contains(kind));
        let from = from.map_or(&*self.from, |(_, name)| name).to_owned();
        let to = Destination::parse_target(&self.to).map_err(|why| anyhow!("to: {why}"))?;
        let mut rule = BTreeSet::new();
        let mut add = |key: &str, value: String| rule.insert((key.to_owned(), value));
        for (key, value) in [("key", self.key), ("match", self.mode)] {
            value.filter(|value| !value.is_empty()).map(|value| add(key, value));
        }
        if let Some(weight) = self.weight {
            add("weight", weight.to_string());
        }
        for name in self.present {
            add(HeaderForm::Null.key(), format!("{name}="));
        }
        for (name, value) in self.headers {
            let form = match value {
                Value::Integer(_) => HeaderForm::Int,
                Value::Boolean(_) => HeaderForm::Bool,
                _ => HeaderForm::Text,
            };
            add(form.key(), format!("{name}={}", word(&value)?));
        }
        let to = (to.kind == DestinationKind::Queue, to.name);
        Ok(Binding { from, to, rule })
    }
}

impl Binding {
    fn filed(&self) -> FiledBinding {
        let (is_queue, name) = &self.to;
        let kind = if *is_queue { "queue" } else { "exchange" };
        let to = format!("{kind}:{}", Escaped(name));
        // Reading strips one such prefix, so a name that starts with one needs another.
        let has_prefix = ["exchange:", "topic:"].iter().any(|it| self.from.starts_with(it));
        let from = format!("{}{}", if has_prefix { "exchange:" } else { "" }, self.from);
        let mut filed = FiledBinding { from, to, ..FiledBinding::default() };
        for (key, value) in &self.rule {
            let (name, text) = value.split_once('=').unwrap_or((value, ""));
            match key.as_str() {
                "key" => filed.key = Some(value.clone()),
                "weight" => filed.weight = value.parse().ok(),
                "match" => filed.mode = Some(value.clone()),
                "hn" => filed.present.push(name.to_owned()),
                form => {
                    let header = match form {
                        "hi" => text.parse().map_or_else(|_| text.into(), Value::Integer),
                        "hb" => Value::Boolean(text == "yes"),
                        _ => text.into(),
                    };
                    filed.headers.insert(name.to_owned(), header);
                }
            }
        }
        filed
    }

    /// Writes BIND or UNBIND.
    pub(super) fn write(&self, out: &mut Vec<u8>, verb: &[u8]) {
        let (is_queue, name) = &self.to;
        let kind = if *is_queue { DestinationKind::Queue } else { DestinationKind::Exchange };
        let mut line = Line::new(out, verb)
            .destination(DestinationKind::Exchange, self.from.as_bytes())
            .destination(kind, name.as_bytes());
        for (key, value) in &self.rule {
            let form = HeaderForm::ALL.into_iter().find(|form| form.key() == key);
            line = match (form, value.split_once('=')) {
                (Some(form), Some((name, text))) => {
                    line.typed_header(form, name.as_bytes(), text.as_bytes())
                }
                _ => line.text(key, value.as_bytes()),
            };
        }
        line.end();
    }
}

impl fmt::Display for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (is_queue, name) = &self.to;
        let kind = if *is_queue { "queue" } else { "exchange" };
        write!(f, "exchange:{} → {kind}:{}", Escaped(&self.from), Escaped(name))?;
        self.rule.iter().try_for_each(|(key, value)| write!(f, " {key}:{}", Escaped(value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
[queues.audit]

[queues."eu orders"]
max_bytes = "64 MiB"
max_length = 1000
overflow = "drop-oldest"
retry_delay = "10s"
single_active = true

[exchanges.logs]
kind = "topic"
alternate = "lost"

[exchanges.lost]
kind = "fanout"

[[bindings]]
from = "logs"
to = "queue:eu orders"
key = "app.*.error"

[[bindings]]
from = "parts"
to = "exchange:logs"
match = "any"
present = ["x-p"]

[bindings.headers]
large = true
size = 5
type = "video"
"#;

    #[test]
    fn a_file_is_written_as_it_is_read() {
        let read = Topology::read(FILE).unwrap();
        assert_eq!((read.queues.len(), read.exchanges.len(), read.bindings.len()), (2, 2, 2));
        assert_eq!(Topology::read(&read.toml()).unwrap(), read);
        let mut lines = Vec::new();
        read.bindings.iter().for_each(|binding| binding.write(&mut lines, b"BIND"));
        let expected = "BIND exchange:logs queue:eu%20orders key:app.*.error\n\
                        BIND exchange:parts exchange:logs h:type=video hb:large=yes hi:size=5 \
                        hn:x-p= match:any\n";
        assert_eq!(String::from_utf8(lines).unwrap(), expected);
    }

    #[test]
    fn what_is_wrong_is_said() {
        for (text, why) in [
            ("[queues.a]\nspeed = 5", "unknown queue setting speed"),
            ("[queues.a]\nretry_delay = 5", "500ms"),
            ("[queues.a]\nretry_jitter = true", "retry_delay"),
            ("[exchanges.a]\nkind = \"any\"", "unknown variant"),
            ("[[bindings]]\nfrom = \"a\"\nto = \"topic:b\"", "to: "),
            ("[queue.a]", "unknown field"),
        ] {
            let error = format!("{:#}", Topology::read(text).unwrap_err());
            assert!(error.contains(why), "{error}");
        }
    }
}
