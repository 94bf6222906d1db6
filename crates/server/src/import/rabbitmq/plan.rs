//! What has to be said to this broker, in which order, and what has no equal here.

use std::collections::{BTreeMap, BTreeSet};

use courant::{ExchangeKind, HeaderMode};
use courant_protocols::amqp::{STAND_IN, queue_policies};
use courant_wire::text::{DestinationKind, HeaderForm, Line, request};
use serde_json::{Map, Value};

use crate::import::rabbitmq::definitions::{Binding, Definitions, Exchange, Policy, Queue};
use crate::import::rabbitmq::pattern::patterns;

/// Kinds of what is made, in the order in which it is.
const KINDS: [&str; 4] = ["namespaces", "exchanges", "queues", "bindings"];

/// One command.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) namespace: String,
    pub(crate) line: Vec<u8>,
    /// What it is about, for people.
    pub(crate) what: String,
    kind: &'static str,
}

/// All of it.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
    /// What has no equal.
    pub(crate) left_out: Vec<String>,
    /// What the broker refused.
    pub(crate) refused: Vec<String>,
}

impl Plan {
    pub(crate) fn new(definitions: &Definitions) -> Self {
        let mut plan = Self::default();
        let named = definitions.vhosts.iter().map(|vhost| &vhost.name);
        let others = definitions.queues.iter().map(|queue| &queue.vhost);
        let others = others.chain(definitions.exchanges.iter().map(|exchange| &exchange.vhost));
        for name in named.chain(others).filter(|name| *name != "/").collect::<BTreeSet<_>>() {
            let line = |out: &mut Vec<u8>| {
                Line::new(out, b"DECLARE").text("namespace", name.as_bytes()).end();
            };
            plan.add("/", (KINDS[0], format!("virtual host {name}")), line);
        }
        plan.exchanges(definitions);
        for queue in &definitions.queues {
            plan.queue(queue, &definitions.policies);
        }
        let kinds: BTreeMap<_, _> = definitions
            .exchanges
            .iter()
            .map(|it| ((it.vhost.as_str(), it.name.as_str()), it.kind.as_str()))
            .collect();
        for binding in definitions.bindings.iter().filter(|binding| !binding.source.is_empty()) {
            let kind = kinds.get(&(binding.vhost.as_str(), binding.source.as_str()));
            let is_headers = match kind {
                Some(kind) => *kind == "headers",
                None => matches!(&*binding.source, "amq.headers" | "amq.match"),
            };
            plan.binding(binding, is_headers);
        }
        for policy in &definitions.policies {
            plan.look_at(policy);
        }
        for parameter in &definitions.parameters {
            let (component, name) = (&parameter.component, &parameter.name);
            plan.left_out.push(format!("{component} {name}: there is no such plug-in"));
        }
        // A session is kept as long as the namespace stays the same.
        plan.steps.sort_by_key(|step| {
            let kind = KINDS.iter().position(|kind| *kind == step.kind);
            (kind > Some(0), step.namespace.clone(), kind)
        });
        plan
    }

    fn add(
        &mut self,
        namespace: &str,
        (kind, what): (&'static str, String),
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let mut line = Vec::new();
        write(&mut line);
        self.steps.push(Step { namespace: namespace.to_owned(), line, what, kind });
    }

    /// How much there is of each kind.
    pub(crate) fn counts(&self) -> [(&'static str, usize); 4] {
        KINDS.map(|kind| {
            let of_kind = self.steps.iter().filter(|step| step.kind == kind);
            (kind, of_kind.filter(|step| !step.what.is_empty()).count())
        })
    }

    fn exchanges(&mut self, definitions: &Definitions) {
        let own = |exchange: &&Exchange| !exchange.name.starts_with("amq.");
        let all: Vec<_> = definitions.exchanges.iter().filter(own).collect();
        let alternate = |exchange: &Exchange| {
            exchange.arguments.get("alternate-exchange")?.as_str().map(str::to_owned)
        };
        let alternates: BTreeSet<_> =
            all.iter().filter_map(|it| Some((it.vhost.clone(), alternate(it)?))).collect();
        for (vhost, name) in &alternates {
            let name = format!("{STAND_IN}{name}");
            self.add(vhost, (KINDS[1], String::new()), |out| {
                let line = request::declare_line(out, DestinationKind::Exchange, name.as_bytes());
                line.token("kind", b"fanout").end();
            });
        }
        for exchange in &all {
            let Exchange { name, vhost, kind, .. } = exchange;
            let word = match kind.as_str() {
                "x-consistent-hash" => "hash",
                "x-delayed-message" => {
                    exchange.arguments.get("x-delayed-type").and_then(Value::as_str).unwrap_or(kind)
                }
                kind => kind,
            };
            let Some(kind) = ExchangeKind::from_word(word) else {
                self.left_out.push(format!("exchange {name}: there is no type {kind}"));
                continue;
            };
            self.add(vhost, (KINDS[1], format!("exchange {name}")), |out| {
                let line = request::declare_line(out, DestinationKind::Exchange, name.as_bytes());
                let mut line = line.token("kind", kind.as_str().as_bytes());
                for (key, is_set) in
                    [("internal", exchange.internal), ("auto_delete", exchange.auto_delete)]
                {
                    if is_set {
                        line = line.yes_no(key, true);
                    }
                }
                if let Some(alternate) = alternate(exchange) {
                    line = line.text("alternate", format!("{STAND_IN}{alternate}").as_bytes());
                }
                line.end();
            });
        }
        for (vhost, name) in &alternates {
            if all.iter().any(|it| it.vhost == *vhost && it.name == *name) {
                let from = format!("{STAND_IN}{name}");
                self.add(vhost, (KINDS[3], String::new()), |out| {
                    Line::new(out, b"BIND")
                        .destination(DestinationKind::Exchange, from.as_bytes())
                        .destination(DestinationKind::Exchange, name.as_bytes())
                        .end();
                });
            }
        }
    }

    fn queue(&mut self, queue: &Queue, policies: &[Policy]) {
        let Queue { name, vhost, durable, auto_delete, arguments } = queue;
        let mut arguments = arguments.clone();
        if let Some(policy) = policy_of(queue, policies) {
            for (key, value) in &policy.definition {
                // What the queue says itself counts.
                arguments.entry(format!("x-{key}")).or_insert_with(|| value.clone());
            }
        }
        let read = match queue_policies((*durable, false, *auto_delete), &arguments) {
            Ok(read) => read,
            Err(why) => {
                self.left_out.push(format!("queue {name}: {why}"));
                return;
            }
        };
        self.add(vhost, (KINDS[2], format!("queue {name}")), |out| {
            let line = request::declare_line(out, DestinationKind::Queue, name.as_bytes());
            let chosen = read.chosen();
            let line = chosen.fold(line, |line, (policy, value)| {
                line.text(policy.name, policy.text(&value).as_bytes())
            });
            line.end();
        });
    }

    fn binding(&mut self, binding: &Binding, is_headers: bool) {
        let Binding { source, vhost, destination, destination_type, routing_key, arguments } =
            binding;
        let to = match destination_type.as_str() {
            "exchange" => DestinationKind::Exchange,
            _ => DestinationKind::Queue,
        };
        let what = format!("the binding from {source} to {destination}");
        let filter = if is_headers { filter(arguments) } else { Some(Vec::new()) };
        let Some(filter) = filter else {
            self.left_out.push(format!("{what}: a header with such a value cannot be matched"));
            return;
        };
        self.add(vhost, (KINDS[3], what), |out| {
            let mut line = Line::new(out, b"BIND")
                .destination(DestinationKind::Exchange, source.as_bytes())
                .destination(to, destination.as_bytes());
            if is_headers {
                let mode = arguments.get("x-match").and_then(Value::as_str);
                let mode = mode.and_then(HeaderMode::from_word).unwrap_or(HeaderMode::All);
                line = line.token("match", mode.as_str().as_bytes());
                for (form, name, value) in filter {
                    line = line.typed_header(form, name.as_bytes(), value.as_bytes());
                }
            } else if !routing_key.is_empty() {
                line = line.text("key", routing_key.as_bytes());
            }
            line.end();
        });
    }

    /// Names what a policy says that means nothing here.
    fn look_at(&mut self, policy: &Policy) {
        let Policy { name, pattern, apply_to, definition, .. } = policy;
        if patterns(pattern).is_none() {
            self.left_out.push(format!("policy {name}: the pattern '{pattern}' has no equal"));
        }
        if apply_to == "exchanges" {
            self.left_out.push(format!("policy {name}: exchanges have none"));
        }
        let known = |key: &str| courant_protocols::amqp::is_argument(&format!("x-{key}"));
        let unknown: Vec<_> = definition.keys().filter(|key| !known(key)).cloned().collect();
        if !unknown.is_empty() {
            self.left_out.push(format!(
                "policy {name}: it has no effect what it says of {}",
                unknown.join(", ")
            ));
        }
    }
}

/// The one policy that counts for a queue: the most important that matches its name.
fn policy_of<'a>(queue: &Queue, policies: &'a [Policy]) -> Option<&'a Policy> {
    let matches = |policy: &&Policy| {
        let patterns = patterns(&policy.pattern).unwrap_or_default();
        let mut patterns = patterns.iter().filter_map(|it| courant::Pattern::new(it).ok());
        policy.vhost == queue.vhost
            && policy.apply_to != "exchanges"
            && patterns.any(|pattern| pattern.matches(&queue.name))
    };
    policies.iter().filter(matches).max_by_key(|policy| policy.priority)
}

/// The headers that a binding wants, as commands have them.
fn filter(arguments: &Map<String, Value>) -> Option<Vec<(HeaderForm, &str, String)>> {
    let headers = arguments.iter().filter(|(name, _)| *name != "x-match");
    let headers = headers.map(|(name, value)| {
        Some(match value {
            Value::Null => (HeaderForm::Null, name.as_str(), String::new()),
            Value::Bool(is_so) => {
                (HeaderForm::Bool, name.as_str(), if *is_so { "yes" } else { "no" }.to_owned())
            }
            Value::Number(number) => (HeaderForm::Int, name.as_str(), number.as_i64()?.to_string()),
            Value::String(text) => (HeaderForm::Text, name.as_str(), text.clone()),
            _ => return None,
        })
    });
    headers.collect()
}
