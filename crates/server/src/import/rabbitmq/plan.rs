//! Turns a definitions file into the commands that import it, and lists what is not supported.

use std::collections::{BTreeMap, BTreeSet};

use courant::ExchangeKind;
use courant::OrderBy as _;
use courant_protocols::amqp::{queue_policies, vhost_metadata};
use courant_wire::admin::Policy;
use courant_wire::text::{DestinationKind, Line, request};
use serde_json::{Map, Value, json};

use crate::import::rabbitmq::definitions::{Binding, Definitions, Exchange, Queue, Vhost};
use crate::import::rabbitmq::limits::VHOST_LIMITS;
use crate::import::rabbitmq::policy::{OPERATOR_POLICY, Policies};

/// The types of objects, in the order in which they are created.
const KINDS: [&str; 4] = ["namespaces", "exchanges", "queues", "bindings"];
/// Policies are created after the namespaces and before everything else.
const POLICIES: &str = "policies";

/// The metadata of namespaces is stored along with the policies, and is not counted.
const METADATA: &str = "metadata";

const DEFAULT_DELIVERY_LIMIT: &str = "the default delivery limit of 20: the imported quorum queues \
    keep it, but those that clients declare later have no limit. To restore it for them, run this \
    in each namespace: courant policy set delivery-limit '.*' --apply-to quorum_queues \
    --priority -1 --definition '{\"delivery-limit\":20}'";

/// One command.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) namespace: String,
    pub(crate) line: Vec<u8>,
    /// The object that it creates, for the report.
    pub(crate) what: String,
    kind: &'static str,
}

impl Step {
    pub(crate) fn is_policy(&self) -> bool {
        self.kind == POLICIES
    }
}

/// The commands of an import, and its report.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
    /// The definitions that cannot be converted exactly.
    pub(crate) left_out: Vec<String>,
    /// The definitions that the broker rejected.
    pub(crate) refused: Vec<String>,
    /// The policies to store, by namespace, and then by name and whether they are an operator's.
    pub(crate) new_policies: BTreeMap<String, BTreeMap<(String, bool), Policy>>,
    /// The policies that apply to each queue.
    pub(crate) policies: Vec<String>,
    /// The queues to which no policy applies, in the same format.
    pub(crate) without_policy: Vec<String>,
    /// The queues and exchanges that are not imported, by type, namespace and name.
    skipped: BTreeSet<(&'static str, String, String)>,
}

impl Plan {
    pub(crate) fn new(definitions: &Definitions) -> Self {
        let mut plan = Self::default();
        let policies = Policies::new(definitions, &mut plan.left_out);
        let named = definitions.vhosts.iter().map(|vhost| &vhost.name);
        let others = definitions.queues.iter().map(|queue| &queue.vhost);
        let others = others.chain(definitions.exchanges.iter().map(|exchange| &exchange.vhost));
        let others = others.chain(policies.all.iter().map(|policy| &policy.vhost));
        for name in named.chain(others).filter(|name| *name != "/").collect::<BTreeSet<_>>() {
            let line = |out: &mut Vec<u8>| {
                Line::new(out, b"DECLARE").text("namespace", name.as_bytes()).end();
            };
            plan.add("/", (KINDS[0], format!("virtual host {name}")), line);
        }
        definitions.vhosts.iter().for_each(|vhost| plan.metadata(vhost));
        for policy in &policies.all {
            let what = (POLICIES, format!("policy {}", policy.rule.name));
            plan.add(&policy.vhost, what, |out| *out = policy.command());
            let key = (policy.rule.name.clone(), policy.rule.is_operator);
            plan.new_policies.entry(policy.vhost.clone()).or_default().insert(key, policy.listed());
        }
        for exchange in definitions.exchanges.iter().filter(|it| !it.name.starts_with("amq.")) {
            plan.exchange(exchange);
        }
        for queue in &definitions.queues {
            plan.queue(queue, &policies);
        }
        if definitions.major_version() >= Some(4)
            && definitions.queues.iter().any(|queue| queue.kind() == "quorum")
        {
            plan.left_out.push(DEFAULT_DELIVERY_LIMIT.to_owned());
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
                plan.left_out.push(format!(
                    "{component} {name}: not imported: this plugin is not supported"
                ));
            }
        }
        // A session is kept as long as the namespace stays the same.
        plan.steps.order_by_key(|step| {
            let kind = KINDS.iter().position(|kind| *kind == step.kind);
            (kind != Some(0), step.namespace.clone(), kind)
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

    /// Returns the number of objects of each type, except for policies.
    pub(crate) fn counts(&self) -> [(&'static str, usize); 4] {
        KINDS.map(|kind| (kind, self.steps.iter().filter(|step| step.kind == kind).count()))
    }

    fn metadata(&mut self, Vhost { name, fields, .. }: &Vhost) {
        let metadata = Value::Object(vhost_metadata(fields));
        if metadata["default_queue_type"] == "stream" {
            let note = "streams are not supported, so its queues are classic by default";
            self.left_out.push(format!("virtual host {name}: {note}"));
        }
        if metadata != json!({}) {
            self.add(name, (METADATA, format!("the metadata of virtual host {name}")), |out| {
                let line = Line::new(out, b"DECLARE").text("namespace", name.as_bytes());
                line.text(METADATA, metadata.to_string().as_bytes()).end();
            });
        }
    }

    fn exchange(&mut self, exchange: &Exchange) {
        let Exchange { name, vhost, kind, .. } = exchange;
        let is_delayed = kind == "x-delayed-message";
        let word = match exchange.routing_kind() {
            "x-consistent-hash" => "hash",
            kind => kind,
        };
        let Some(kind) = ExchangeKind::from_word(word) else {
            self.left_out.push(format!(
                "exchange {name}: not imported: the exchange type {kind} is not supported"
            ));
            self.skipped.insert(("exchange", vhost.clone(), name.clone()));
            return;
        };
        let (mut options, mut others) = (Vec::new(), Map::new());
        for (key, value) in &exchange.arguments {
            match (key.as_str(), value.as_str()) {
                ("x-delayed-type", _) if is_delayed => {}
                ("alternate-exchange", Some("")) => _ = others.insert(key.clone(), value.clone()),
                ("alternate-exchange", Some(text)) => options.push(("alternate_name", text)),
                ("hash-header", Some(text)) if kind == ExchangeKind::Hash => {
                    options.push(("hash_header", text));
                }
                ("hash-property", Some(text)) if kind == ExchangeKind::Hash => {
                    options.push(("hash_property", text));
                }
                _ => {
                    others.insert(key.clone(), value.clone());
                    let note = format!("exchange {name}: ignored unsupported argument {key}");
                    self.left_out.push(note);
                }
            }
        }
        let others = (!others.is_empty()).then(|| Value::Object(others).to_string());
        options.extend(others.as_deref().map(|text| ("arguments", text)));
        let flags = [
            ("internal", exchange.internal),
            ("auto_delete", exchange.auto_delete),
            ("delayed", is_delayed),
        ];
        self.add(vhost, (KINDS[1], format!("exchange {name}")), |out| {
            let mut line = request::declare_line(out, DestinationKind::Exchange, name.as_bytes())
                .token("kind", kind.as_str().as_bytes())
                .yes_no("amqp_durable", exchange.durable);
            for (key, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
                line = line.yes_no(key, true);
            }
            for (key, text) in options {
                line = line.text(key, text.as_bytes());
            }
            line.end();
        });
    }

    fn queue(&mut self, queue: &Queue, policies: &Policies) {
        let Queue { name, vhost, durable, auto_delete, .. } = queue;
        let mut arguments = policies.arguments(queue, &mut self.left_out);
        let mut read = match queue_policies((*durable, false, *auto_delete), &arguments) {
            Ok(read) => read,
            Err(why) => {
                self.left_out.push(format!("queue {name}: not imported: {why}"));
                self.skipped.insert(("queue", vhost.clone(), name.clone()));
                return;
            }
        };
        // A default limit applies, but is not among the declared arguments.
        let limit = "x-delivery-limit";
        if !queue.arguments.contains_key(limit) && arguments.remove(limit).is_some() {
            read.arguments = Some(Value::Object(arguments).to_string().into());
        }
        let names: Vec<_> = policies.of(queue).iter().map(|it| it.rule.name.as_str()).collect();
        if names.is_empty() {
            self.without_policy.push(format!("queue {name} in {vhost}: no policy"));
        } else {
            self.policies.push(format!("queue {name} in {vhost}: {}", names.join(", ")));
        }
        self.add(vhost, (KINDS[2], format!("queue {name}")), |out| {
            let line = request::declare_line(out, DestinationKind::Queue, name.as_bytes());
            let line =
                read.arguments.iter().fold(line, |it, text| it.text("arguments", text.as_bytes()));
            let line = read.declared().fold(line, |line, (policy, value)| {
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
                self.left_out.push(format!("{what}: not imported, because {kind} {name} is not"));
                return;
            }
        }
        self.add(vhost, (KINDS[3], what), |out| {
            let mut line = Line::new(out, b"BIND")
                .destination(DestinationKind::Exchange, source.as_bytes())
                .destination(to, destination.as_bytes());
            if is_headers || !arguments.is_empty() {
                line = line.text("arguments", json!(arguments).to_string().as_bytes());
            }
            if !routing_key.is_empty() {
                line = line.text("key", routing_key.as_bytes());
            }
            line.end();
        });
    }
}
