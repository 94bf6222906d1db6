//! What has to be said to this broker, in which order, and what has no equal here.

use std::collections::{BTreeMap, BTreeSet};

use courant::{ExchangeKind, HeaderMode};
use courant_protocols::amqp::{STAND_IN, queue_policies};
use courant_wire::text::{DestinationKind, HeaderForm, Line, request};
use serde_json::{Map, Value};

use crate::import::rabbitmq::definitions::{
    BUILT_IN_EXCHANGES, Binding, Definitions, Exchange, Queue,
};
use crate::import::rabbitmq::limits::VHOST_LIMITS;
use crate::import::rabbitmq::policy::{ALTERNATE, OPERATOR_POLICY, Policies};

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
    /// The policies that were applied to each queue.
    pub(crate) policies: Vec<String>,
    /// The queues to which no policy applies, in the same format.
    pub(crate) without_policy: Vec<String>,
    /// The queues and exchanges that are not imported, by type, namespace and name.
    skipped: BTreeSet<(&'static str, String, String)>,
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
        let policies = Policies::new(definitions, &mut plan.left_out);
        plan.exchanges(definitions, &policies);
        for queue in &definitions.queues {
            plan.queue(queue, &policies);
        }
        let kinds: BTreeMap<_, _> = definitions
            .exchanges
            .iter()
            .map(|it| ((it.vhost.as_str(), it.name.as_str()), it.routing_kind()))
            .collect();
        for binding in definitions.bindings.iter().filter(|binding| !binding.source.is_empty()) {
            let kind = kinds.get(&(binding.vhost.as_str(), binding.source.as_str()));
            let is_headers = match kind {
                Some(kind) => *kind == "headers",
                None => matches!(&*binding.source, "amq.headers" | "amq.match"),
            };
            plan.binding(binding, is_headers);
        }
        for parameter in &definitions.parameters {
            let (component, name) = (&parameter.component, &parameter.name);
            if ![OPERATOR_POLICY, VHOST_LIMITS].contains(&component.as_str()) {
                plan.left_out.push(format!("{component} {name}: this plugin is not supported"));
            }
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

    fn exchanges(&mut self, definitions: &Definitions, policies: &Policies) {
        let own = |exchange: &&Exchange| !exchange.name.starts_with("amq.");
        let all: Vec<_> = definitions.exchanges.iter().filter(own).collect();
        let alternate = |exchange: &Exchange| policies.alternate(exchange).map(str::to_owned);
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
            let is_known = |key: &&String| [ALTERNATE, "x-delayed-type"].contains(&key.as_str());
            for key in exchange.arguments.keys().filter(|key| !is_known(key)) {
                self.left_out.push(format!("exchange {name}: ignored unsupported argument {key}"));
            }
            let word = match exchange.routing_kind() {
                "x-consistent-hash" => "hash",
                kind => kind,
            };
            let Some(kind) = ExchangeKind::from_word(word) else {
                self.left_out.push(format!("exchange {name}: there is no type {kind}"));
                self.skipped.insert(("exchange", vhost.clone(), name.clone()));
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
            if BUILT_IN_EXCHANGES.contains(&name.as_str())
                || all.iter().any(|it| it.vhost == *vhost && it.name == *name)
            {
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

    fn queue(&mut self, queue: &Queue, policies: &Policies) {
        let Queue { name, vhost, durable, auto_delete, .. } = queue;
        let applied = policies.apply(queue, &mut self.left_out);
        let read = match queue_policies((*durable, false, *auto_delete), &applied.arguments) {
            Ok(read) => read,
            Err(why) => {
                self.left_out.push(format!("queue {name}: {why}"));
                self.skipped.insert(("queue", vhost.clone(), name.clone()));
                return;
            }
        };
        if applied.policies.is_empty() {
            self.without_policy.push(format!("queue {name} in {vhost}: no policy"));
        } else {
            self.policies.push(format!("queue {name} in {vhost}: {}", applied.policies.join(", ")));
        }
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
        let to = match destination_type.trim().to_lowercase().as_str() {
            "exchange" => DestinationKind::Exchange,
            _ => DestinationKind::Queue,
        };
        let what = format!("the binding from {source} to {destination}");
        let kind = if to == DestinationKind::Queue { "queue" } else { "exchange" };
        for (kind, name) in [("exchange", source), (kind, destination)] {
            if self.skipped.contains(&(kind, vhost.clone(), name.clone())) {
                self.left_out.push(format!("{what}: {kind} {name} is not imported"));
                return;
            }
        }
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
