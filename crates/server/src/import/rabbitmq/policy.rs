//! Applies the policies of a definitions file to its queues and exchanges, as `RabbitMQ` would.

use courant_protocols::amqp::is_argument;
use fancy_regex::Regex;
use serde_json::{Map, Value};

use super::definitions::{Definitions, Exchange, Policy, Queue, integer};

pub(super) const OPERATOR_POLICY: &str = "operator_policy";
pub(super) const ALTERNATE: &str = "alternate-exchange";
/// If several sources set one of these, `RabbitMQ` uses the lowest value.
const LIMITS: [&str; 5] =
    ["max-length", "max-length-bytes", "message-ttl", "expires", "delivery-limit"];
/// The delivery limit of a quorum queue that sets none, since `RabbitMQ` 4.0.
const DELIVERY_LIMIT_DEFAULT: u64 = 20;

/// A policy with its pattern. The pattern is `None` if it is not a valid regular expression.
type Compiled = (Policy, Option<Regex>);

/// All policies of a file.
pub(super) struct Policies {
    user: Vec<Compiled>,
    operator: Vec<Compiled>,
    major_version: Option<u32>,
}

/// The arguments of a queue after its policies have been applied.
pub(super) struct Applied {
    pub(super) arguments: Map<String, Value>,
    /// The names of the policies that apply.
    pub(super) policies: Vec<String>,
}

impl Policies {
    /// Compiles the policies, and adds what cannot be imported to `notes`.
    pub(super) fn new(definitions: &Definitions, notes: &mut Vec<String>) -> Self {
        let mut operator = Vec::new();
        for parameter in definitions.parameters.iter().filter(|it| it.component == OPERATOR_POLICY)
        {
            let (name, vhost) = (parameter.name.clone(), parameter.vhost.clone());
            match serde_json::from_value(parameter.value.clone()) {
                Ok(policy) => operator.push(compile(Policy { vhost, name, ..policy }, notes)),
                Err(error) => notes.push(format!("operator policy {name}: {error}")),
            }
        }
        let user = definitions.policies.iter().map(|it| compile(it.clone(), notes)).collect();
        Self { user, operator, major_version: definitions.major_version() }
    }

    /// Returns the name of an exchange's alternate exchange.
    pub(super) fn alternate<'a>(&'a self, exchange: &'a Exchange) -> Option<&'a str> {
        let from_policy = || {
            let policy = winner(&self.user, &exchange.vhost, &exchange.name, "exchange")?;
            policy.definition.get(ALTERNATE)
        };
        exchange.arguments.get(ALTERNATE).or_else(from_policy)?.as_str()
    }

    /// Applies the policies to a queue, and adds any difference from `RabbitMQ` to `notes`.
    pub(super) fn apply(&self, queue: &Queue, notes: &mut Vec<String>) -> Applied {
        let (mut arguments, mut policies) = (queue.arguments.clone(), Vec::new());
        let name = &queue.name;
        for key in arguments.keys().filter(|key| !is_argument(key)) {
            notes.push(format!("queue {name}: ignored unsupported argument {key}"));
        }
        let find = |among| winner(among, &queue.vhost, name, queue.kind());
        for policy in [find(&self.user), find(&self.operator)].into_iter().flatten() {
            policies.push(policy.name.clone());
            for (key, value) in &policy.definition {
                let argument = format!("x-{key}");
                let is_lower = |current| LIMITS.contains(&&**key) && limit(value) < limit(current);
                let applies = key != "delivery-limit" || queue.kind() == "quorum";
                if !applies || !arguments.get(&argument).is_none_or(is_lower) {
                    continue;
                }
                if let Some(declared) = queue.arguments.get(&argument) {
                    notes.push(format!(
                        "queue {name}: uses the lower {key} {value} of policy {}, as RabbitMQ \
                         does. A client that declares the queue with {argument} {declared} gets \
                         error 406 until you remove or lower that argument",
                        policy.name
                    ));
                }
                arguments.insert(argument, value.clone());
            }
        }
        for key in LIMITS.into_iter().chain(["max-priority"]) {
            if let Some(value) = arguments.get_mut(&format!("x-{key}"))
                && let Some(number) = integer(value)
            {
                *value = number.into();
            }
        }
        if !arguments.contains_key("x-dead-letter-exchange") {
            // The key has no effect without an exchange, and would make the queue invalid.
            arguments.remove("x-dead-letter-routing-key");
        }
        if arguments.get("x-overflow").is_some_and(|it| it == "reject-publish-dlx") {
            notes.push(format!(
                "queue {name}: reject-publish-dlx rejects messages, but does not dead-letter them"
            ));
        }
        let key = "x-delivery-limit";
        let is_quorum = queue.kind() == "quorum";
        match self.major_version {
            _ if !is_quorum || arguments.contains_key(key) => {}
            Some(4..) => _ = arguments.insert(key.to_owned(), DELIVERY_LIMIT_DEFAULT.into()),
            Some(_) => {}
            None => notes.push(format!(
                "queue {name}: has no delivery limit, because the file does not state its \
                 version. RabbitMQ 4 uses {DELIVERY_LIMIT_DEFAULT} by default"
            )),
        }
        let is_unlimited = arguments.get(key).and_then(Value::as_i64).is_some_and(|it| it < 0);
        if is_unlimited {
            arguments.remove(key);
        }
        arguments.insert("x-queue-type".to_owned(), queue.kind().into());
        Applied { arguments, policies }
    }
}

/// A negative number means no limit.
fn limit(value: &Value) -> u64 {
    integer(value).and_then(|number| u64::try_from(number).ok()).unwrap_or(u64::MAX)
}

fn compile(mut policy: Policy, notes: &mut Vec<String>) -> Compiled {
    policy.apply_to = policy.apply_to.trim().to_lowercase();
    let Policy { name, pattern, definition, apply_to, .. } = &policy;
    if applies(apply_to, "classic").is_none() {
        notes.push(format!(
            "policy {name}: apply-to '{apply_to}' is not valid, so neither this policy nor those \
             with a lower priority are applied to matching names"
        ));
    }
    let regex = Regex::new(pattern).ok();
    if regex.is_none() {
        notes.push(format!(
            "policy {name}: '{pattern}' is not a supported regular expression, so neither this \
             policy nor those with a lower priority are applied"
        ));
    }
    let is_known = |key: &str| key == ALTERNATE || is_argument(&format!("x-{key}"));
    for key in definition.keys().filter(|key| !is_known(key)) {
        notes.push(format!("policy {name}: ignored unsupported key {key}"));
    }
    (policy, regex)
}

/// Returns whether a policy is for an exchange or a queue type, or `None` if `apply_to` is invalid.
fn applies(apply_to: &str, kind: &str) -> Option<bool> {
    Some(match apply_to {
        "" | "all" => true,
        "exchanges" => kind == "exchange",
        "queues" => kind != "exchange",
        "classic_queues" => kind == "classic",
        "quorum_queues" => kind == "quorum",
        "streams" => kind == "stream",
        _ => return None,
    })
}

/// Returns the matching policy with the highest priority. `kind` is `exchange` or a queue type.
///
/// If a policy cannot be evaluated, no lower policy is used in its place, because that one might
/// drop messages that `RabbitMQ` keeps.
fn winner<'a>(policies: &'a [Compiled], vhost: &str, name: &str, kind: &str) -> Option<&'a Policy> {
    let candidates = policies.iter().filter(|(policy, _)| {
        policy.vhost == vhost && applies(&policy.apply_to, kind) != Some(false)
    });
    let (policy, matches) = candidates
        .map(|(policy, regex)| (policy, regex.as_ref().and_then(|it| it.is_match(name).ok())))
        .filter(|(_, matches)| *matches != Some(false))
        .max_by_key(|(policy, _)| policy.priority)?;
    matches.and(applies(&policy.apply_to, kind)).map(|_| policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns the arguments of the queue `shop.orders`, and the notes.
    fn applied(mut file: Value, arguments: &Value) -> (Value, String) {
        file["queues"] = json!([{"name": "shop.orders", "arguments": arguments}]);
        let definitions: Definitions = serde_json::from_value(file).unwrap();
        let mut notes = Vec::new();
        let policies = Policies::new(&definitions, &mut notes);
        let mut arguments = policies.apply(&definitions.queues[0], &mut notes).arguments;
        arguments.remove("x-queue-type");
        (arguments.into(), notes.concat())
    }

    fn policy(pattern: &str, apply_to: &str, priority: u8, definition: &Value) -> Value {
        json!({"name": "p", "pattern": pattern, "apply-to": apply_to, "priority": priority,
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
            let expected = if applies { json!({"x-message-ttl": 5}) } else { json!({}) };
            assert_eq!(applied(file, &json!({})).0, expected, "{pattern} {apply_to}");
        }
    }

    #[test]
    fn a_lower_policy_does_not_replace_one_that_cannot_be_evaluated() {
        let lower = policy(".*", "all", 0, &json!({"message-ttl": 5}));
        let file = json!({"policies": [policy("(", "all", 1, &json!({})), lower]});
        let (arguments, notes) = applied(file, &json!({}));
        assert_eq!(arguments, json!({}));
        assert!(notes.contains("lower priority"), "{notes}");
    }

    #[test]
    fn the_lowest_limit_wins_and_a_replaced_argument_is_reported() {
        let operator = policy(".*", "queues", 0, &json!({"max-length": 10, "message-ttl": 1}));
        let file = json!({
            "policies": [policy(".*", "queues", 0, &json!({"max-length": 50}))],
            "parameters": [{"component": OPERATOR_POLICY, "name": "cap", "value": operator}],
        });
        let (arguments, notes) = applied(file, &json!({"x-message-ttl": 9}));
        assert_eq!(arguments, json!({"x-max-length": 10, "x-message-ttl": 1}));
        assert!(notes.contains("x-message-ttl 9") && notes.contains("policy cap"), "{notes}");
    }

    #[test]
    fn only_quorum_queues_have_a_delivery_limit() {
        let (classic, quorum) = (json!({}), json!({"x-queue-type": "quorum"}));
        let with = |limit: i64| {
            let policy = policy("", "all", 0, &json!({"delivery-limit": limit}));
            json!({"policies": [policy]})
        };
        assert_eq!(applied(with(3), &classic).0, json!({}));
        assert_eq!(applied(with(3), &quorum).0, json!({"x-delivery-limit": 3}));
        assert_eq!(applied(with(-1), &quorum).0, json!({}));
        let version = |number: &str| json!({"rabbit_version": number});
        assert_eq!(applied(version("4.1.0"), &quorum).0, json!({"x-delivery-limit": 20}));
        assert_eq!(applied(version("3.13.0"), &quorum).0, json!({}));
    }
}
