//! Converts the policies of a definitions file, and finds the ones that apply to each queue.
//!
//! A policy that cannot be converted becomes a placeholder without settings. Leaving it out would
//! let a policy with a lower priority apply, which might drop messages that `RabbitMQ` keeps.

use std::cmp::Reverse;

use courant::OrderBy as _;
use courant::{ApplyTo, Pattern, PolicyRule};
use courant_protocols::amqp::{define_policy, is_argument};
use courant_wire::Limits;
use courant_wire::text::{DestinationKind, request};
use fancy_regex::Regex;
use serde_json::{Map, Value};

use super::definitions::{Definitions, Policy, Queue, integer};

pub(super) const OPERATOR_POLICY: &str = "operator_policy";
const DELIVERY_LIMIT: &str = "delivery-limit";
/// Templates may write the values of these keys and arguments as strings or floats.
const NUMBERS: [&str; 7] = [
    "max-length",
    "max-length-bytes",
    "message-ttl",
    "expires",
    DELIVERY_LIMIT,
    "max-priority",
    "consumer-timeout",
];
/// The delivery limit of a quorum queue that sets none, since `RabbitMQ` 4.0.
const DELIVERY_LIMIT_DEFAULT: u64 = 20;

/// Compiles the pattern of a policy.
pub(crate) fn compile(pattern: &str) -> Option<Regex> {
    Regex::new(pattern).or_else(|_| Regex::new(&Pattern::regex_from_pcre(pattern))).ok()
}

/// A policy in a form that the broker accepts.
pub(super) struct Converted {
    pub(super) vhost: String,
    pub(super) rule: PolicyRule,
    definition: Map<String, Value>,
    regex: Option<Regex>,
}

impl Converted {
    /// Converts a policy, and adds what cannot be imported to `notes`.
    fn new(policy: &Policy, is_operator: bool, notes: &mut Vec<String>) -> Self {
        let Policy { name, pattern, vhost, .. } = policy;
        let mut rule = PolicyRule::new(name, pattern);
        let overflowed = if policy.priority < 0 { i32::MIN } else { i32::MAX };
        rule.priority = i32::try_from(policy.priority).unwrap_or(overflowed);
        rule.is_operator = is_operator;
        let definition = supported(policy, notes);
        let mut converted = Self { vhost: vhost.clone(), rule, definition, regex: None };
        let mut faults = Vec::new();
        match policy.apply_to.trim().to_lowercase().as_str() {
            "" => {}
            word => match ApplyTo::from_word(word) {
                Some(apply_to) => converted.rule.apply_to = apply_to,
                None => faults.push(format!("apply-to '{word}' is not valid")),
            },
        }
        let is_too_long = converted.command().len() > Limits::DEFAULT.line_bytes_max;
        if is_too_long || PolicyRule::new("p", pattern).check().is_err() {
            faults.push(format!("'{pattern}' is not a supported regular expression"));
            ".*".clone_into(&mut converted.rule.pattern);
        }
        if !faults.is_empty() {
            converted.definition.clear();
            notes.push(format!(
                "policy {name}: {}. It is imported without settings and with the pattern '{}', so \
                 that policies with a lower priority do not apply in its place. Replace it with \
                 `courant policy set`",
                faults.join(", and "),
                converted.rule.pattern
            ));
        }
        converted.regex = compile(&converted.rule.pattern);
        converted
    }

    /// Returns the policy as the broker will list it.
    pub(super) fn listed(&self) -> courant_wire::admin::Policy {
        let mut rule = self.rule.clone();
        // The definition has only valid keys.
        let _ = define_policy(&mut rule, &self.definition);
        courant::convert::object::policy(&rule)
    }

    /// Returns the command that creates the policy.
    pub(super) fn command(&self) -> Vec<u8> {
        let (rule, mut out) = (&self.rule, Vec::new());
        request::declare_line(&mut out, DestinationKind::Policy, rule.name.as_bytes())
            .text("pattern", rule.pattern.as_bytes())
            .token("priority", rule.priority.to_string().as_bytes())
            .token("apply_to", rule.apply_to.as_str().as_bytes())
            .yes_no("operator", rule.is_operator)
            .text("definition", Value::from(self.definition.clone()).to_string().as_bytes())
            .end();
        out
    }

    fn matches(&self, queue: &Queue) -> bool {
        let is_for_type = match self.rule.apply_to {
            ApplyTo::All | ApplyTo::Queues => true,
            ApplyTo::ClassicQueues => queue.kind() == "classic",
            ApplyTo::QuorumQueues => queue.kind() == "quorum",
            _ => false,
        };
        is_for_type
            && self.vhost == queue.vhost
            && self.regex.as_ref().is_some_and(|it| it.is_match(&queue.name).unwrap_or(false))
    }
}

/// Returns the keys of a policy's definition that are valid, and reports those without effect.
fn supported(policy: &Policy, notes: &mut Vec<String>) -> Map<String, Value> {
    let mut definition = with_integers(&policy.definition);
    let name = &policy.name;
    definition.retain(|key, value| {
        let single = Map::from_iter([(key.clone(), value.clone())]);
        let defined = define_policy(&mut PolicyRule::default(), &single);
        match &defined {
            Ok(ignored) if ignored.is_empty() => {}
            Ok(_) => notes.push(format!("policy {name}: ignored unsupported key {key}")),
            Err(why) => notes.push(format!("policy {name}: ignored key {key}: {why}")),
        }
        defined.is_ok()
    });
    definition
}

fn with_integers(object: &Map<String, Value>) -> Map<String, Value> {
    let entries = object.iter().map(|(key, value)| {
        let number = integer(value).filter(|_| NUMBERS.contains(&key.trim_start_matches("x-")));
        (key.clone(), number.map_or_else(|| value.clone(), Value::from))
    });
    entries.collect()
}

/// All policies of a file.
pub(super) struct Policies {
    /// In the order in which the broker prefers them.
    pub(super) all: Vec<Converted>,
    major_version: Option<u32>,
}

impl Policies {
    /// Converts the policies, and adds what cannot be imported to `notes`.
    pub(super) fn new(definitions: &Definitions, notes: &mut Vec<String>) -> Self {
        let mut policies: Vec<_> =
            definitions.policies.iter().map(|policy| (policy.clone(), false)).collect();
        for parameter in definitions.parameters.iter().filter(|it| it.component == OPERATOR_POLICY)
        {
            let (name, vhost) = (parameter.name.clone(), parameter.vhost.clone());
            match serde_json::from_value(parameter.value.clone()) {
                Ok(policy) => policies.push((Policy { vhost, name, ..policy }, true)),
                Err(error) => notes.push(format!("operator policy {name}: not imported: {error}")),
            }
        }
        let mut all = Vec::new();
        for (index, (mut policy, is_operator)) in policies.into_iter().enumerate() {
            if policy.name.is_empty() {
                policy.name = format!("imported-{}", index + 1);
            }
            all.push(Converted::new(&policy, is_operator, notes));
        }
        all.order_by_key(|it| (Reverse(it.rule.priority), it.rule.name.clone()));
        Self { all, major_version: definitions.major_version() }
    }

    /// Returns the policy and the operator policy that apply to a queue.
    pub(super) fn of(&self, queue: &Queue) -> Vec<&Converted> {
        let first = |is_operator| {
            self.all.iter().find(|it| it.rule.is_operator == is_operator && it.matches(queue))
        };
        [false, true].into_iter().filter_map(first).collect()
    }

    /// Returns the arguments to declare a queue with, and adds any difference from `RabbitMQ` to
    /// `notes`.
    pub(super) fn arguments(&self, queue: &Queue, notes: &mut Vec<String>) -> Map<String, Value> {
        let (mut arguments, name) = (with_integers(&queue.arguments), &queue.name);
        for key in arguments.keys().filter(|key| !is_argument(key)) {
            notes.push(format!("queue {name}: ignored unsupported argument {key}"));
        }
        if !arguments.contains_key("x-dead-letter-exchange")
            && arguments.remove("x-dead-letter-routing-key").is_some()
        {
            notes.push(format!(
                "queue {name}: ignored x-dead-letter-routing-key without x-dead-letter-exchange"
            ));
        }
        let key = format!("x-{DELIVERY_LIMIT}");
        let has_limit = arguments.contains_key(&key)
            || self.of(queue).iter().any(|it| it.definition.contains_key(DELIVERY_LIMIT));
        match self.major_version {
            _ if queue.kind() != "quorum" || has_limit => {}
            Some(4..) => _ = arguments.insert(key, DELIVERY_LIMIT_DEFAULT.into()),
            Some(_) => {}
            None => notes.push(format!(
                "queue {name}: has no delivery limit, because the file does not state its \
                 version. RabbitMQ 4 uses {DELIVERY_LIMIT_DEFAULT} by default"
            )),
        }
        arguments.insert("x-queue-type".to_owned(), queue.kind().into());
        arguments
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns the definitions that apply to the queue `shop.orders`, its arguments, and the notes.
    fn applied(mut file: Value, arguments: &Value) -> (Value, Value, String) {
        file["queues"] = json!([{"name": "shop.orders", "arguments": arguments}]);
        let definitions: Definitions = serde_json::from_value(file).unwrap();
        let (queue, mut notes) = (&definitions.queues[0], Vec::new());
        let policies = Policies::new(&definitions, &mut notes);
        let applied = policies.of(queue).iter().map(|it| it.definition.clone()).collect();
        (applied, policies.arguments(queue, &mut notes).into(), notes.concat())
    }

    fn policy(pattern: &str, apply_to: &str, priority: u8, definition: &Value) -> Value {
        json!({"pattern": pattern, "apply-to": apply_to, "priority": priority,
               "definition": definition})
    }

    #[test]
    fn patterns_are_regular_expressions_and_the_queue_type_counts() {
        let ttl = json!({"message-ttl": 5});
        for (pattern, apply_to, applies) in [
            ("^shop.orders", "queues", true),
            (r"^(?!amq\.).*", "all", true),
            ("", "classic_queues", true),
            ("^orders", "queues", false),
            (".*", "quorum_queues", false),
            (".*", "streams", false),
            (".*", "exchanges", false),
        ] {
            let file = json!({"policies": [policy(pattern, apply_to, 0, &ttl)]});
            let expected = if applies { json!([ttl]) } else { json!([]) };
            assert_eq!(applied(file, &json!({})).0, expected, "{pattern} {apply_to}");
        }
    }

    #[test]
    fn a_lower_policy_does_not_replace_one_that_cannot_be_evaluated() {
        let ttl = json!({"message-ttl": 5});
        let file = json!({"policies": [policy("(", "all", 1, &ttl), policy(".*", "all", 0, &ttl)]});
        let (definitions, _, notes) = applied(file, &json!({}));
        assert_eq!(definitions, json!([{}]));
        assert!(notes.contains("lower priority"), "{notes}");
    }

    #[test]
    fn the_default_delivery_limit_does_not_override_a_policy() {
        let limit =
            |file| applied(file, &json!({"x-queue-type": "quorum"})).1["x-delivery-limit"].clone();
        let policies = [policy("", "all", 0, &json!({"delivery-limit": -1}))];
        assert_eq!(limit(json!({"rabbit_version": "4.1.0"})), 20);
        assert_eq!(limit(json!({"rabbit_version": "3.13.0"})), Value::Null);
        assert_eq!(limit(json!({"rabbit_version": "4.1.0", "policies": policies})), Value::Null);
    }
}
