//! Policies: settings that apply to all queues and exchanges whose names match a pattern.

use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use strum::{IntoStaticStr, VariantArray};

use crate::bugs::Bug;
use crate::collections::OrderBy as _;
use crate::internal::role::QueueRole;
use crate::limits::{POLICY_COMPILED_BYTES_MAX, POLICY_PATTERN_BYTES_MAX};
use crate::name::{Name, NamespaceId};
use crate::setting::name_pattern::NamePattern;
use crate::setting::options::Overflow;
use crate::setting::policies::{AmqpOverflow, QueuePolicies, QueueType};
use crate::setting::policy::{DECLARED_ONLY, Policy, PolicyValue};

/// If several sources set one of these, the lowest value applies.
const LIMITS: [&str; 6] =
    ["max_length", "max_bytes", "max_message_bytes", "message_ttl", "expires", "max_attempts"];
/// The queue of a session depends on its other settings, so it takes only these.
const SESSION_LIMITS: [&str; 4] = ["max_length", "max_bytes", "max_message_bytes", "message_ttl"];
/// The limits that need not remove a message.
const CAPACITY: [&str; 2] = ["max_length", "max_bytes"];
/// The settings that reject or remove results.
const AGAINST_RESULTS: &[&str] = &[
    "max_bytes",
    "max_message_bytes",
    "max_length",
    "message_ttl",
    "expires",
    "overflow",
    "amqp_overflow",
];
/// The number of limits on size at the start of [`AGAINST_RESULTS`].
const SIZE_LIMITS: usize = 2;
/// A text that no pattern is likely to name, so only a wildcard matches it.
const ARBITRARY: &str = "zq";
const DEFINITION_BYTES_MAX: usize = 64 << 10;

/// The objects that a policy applies to. The numbers are part of the storage format.
/// The names are the same as in `RabbitMQ`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
#[repr(u8)]
pub enum ApplyTo {
    /// Queues and exchanges.
    #[default]
    All = 1,
    /// Queues of every type.
    Queues = 2,
    /// Exchanges.
    Exchanges = 3,
    /// Classic and native queues.
    ClassicQueues = 4,
    /// Quorum queues.
    QuorumQueues = 5,
    /// Streams, which Courant does not have. Such a policy is stored, but has no effect.
    Streams = 6,
}

impl ApplyTo {
    /// All values.
    pub const ALL: [Self; 6] = [
        Self::All,
        Self::Queues,
        Self::Exchanges,
        Self::ClassicQueues,
        Self::QuorumQueues,
        Self::Streams,
    ];

    /// Returns true if this includes queues of a type, or exchanges for `None`.
    fn includes(self, queue: Option<QueueType>) -> bool {
        match self {
            Self::All => true,
            Self::Queues => queue.is_some(),
            Self::Exchanges => queue.is_none(),
            Self::ClassicQueues => queue.is_some_and(|it| it != QueueType::Quorum),
            Self::QuorumQueues => queue == Some(QueueType::Quorum),
            Self::Streams => false,
        }
    }

    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the variant with this name.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|it| it.as_str() == word)
    }
}

/// A policy. Of all policies that match an object, the one with the highest priority applies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PolicyRule {
    /// The name, which is unique in the namespace.
    pub name: String,
    /// A regular expression that is searched for in the names of queues and exchanges.
    pub pattern: String,
    /// The objects that it applies to.
    pub apply_to: ApplyTo,
    /// Among equal priorities, the first name in alphabetical order wins.
    pub priority: i32,
    /// An operator policy applies in addition to the ordinary one, and overrides it. Operator
    /// policies have their own names.
    pub is_operator: bool,
    /// The settings for queues.
    pub settings: Vec<(&'static Policy, PolicyValue)>,
    /// The alternate exchange for exchanges that have none.
    pub alternate: Option<String>,
    /// The JSON definition, if the policy was written for `RabbitMQ`. As there, its
    /// `delivery-limit` then applies to quorum queues only.
    pub rabbitmq_definition: Option<String>,
}

impl PolicyRule {
    /// Returns a policy without settings.
    pub fn new(name: &str, pattern: &str) -> Self {
        Self { name: name.to_owned(), pattern: pattern.to_owned(), ..Self::default() }
    }

    /// Returns the value of a numeric setting.
    pub(crate) fn limit(&self, name: &str) -> Option<u64> {
        self.settings.iter().find_map(|(setting, value)| match value {
            PolicyValue::Number(number) if setting.name == name => Some(*number),
            _ => None,
        })
    }

    fn has_delivery_limit(&self) -> bool {
        self.rabbitmq_definition.as_ref().is_some_and(|it| it.contains("\"delivery-limit\""))
    }

    /// Identifies a policy within its namespace.
    pub(crate) fn key(&self) -> (bool, &str) {
        (self.is_operator, &self.name)
    }

    fn rank(&self) -> (bool, Reverse<i32>, &str) {
        (self.is_operator, Reverse(self.priority), &self.name)
    }

    /// Returns true if a policy may contain this setting.
    pub fn allows(setting: &Policy) -> bool {
        !DECLARED_ONLY.contains(&setting.name)
    }

    /// Checks the policy. The error describes the problem and its fix.
    pub fn check(&self) -> Result<(), String> {
        let is_name = |name: &str| Name::check(name.as_bytes()).is_ok();
        if !is_name(&self.name) || !self.alternate.as_deref().is_none_or(is_name) {
            return Err("a name must have 1 to 255 bytes and no control characters".to_owned());
        }
        if self.rabbitmq_definition.as_ref().is_some_and(|it| it.len() > DEFINITION_BYTES_MAX) {
            return Err(format!("the definition is larger than {DEFINITION_BYTES_MAX} bytes"));
        }
        compile(&self.pattern)?;
        let mut all = QueuePolicies { queue_type: QueueType::Classic, ..QueuePolicies::default() };
        for (at, (setting, value)) in self.settings.iter().enumerate() {
            let name = setting.name;
            if !Self::allows(setting) {
                return Err(format!("{name} cannot be set by a policy. Declare the queue with it"));
            }
            if self.settings[..at].iter().any(|(earlier, _)| earlier == setting) {
                return Err(format!("{name} is set twice"));
            }
            setting
                .set(&mut all, value.clone())
                .map_err(|_| format!("{name} must be {}", setting.accepted(&all)))?;
        }
        Ok(())
    }
}

fn compile(pattern: &str) -> Result<NamePattern, String> {
    if pattern.len() > POLICY_PATTERN_BYTES_MAX {
        return Err(format!("the pattern is longer than {POLICY_PATTERN_BYTES_MAX} bytes"));
    }
    NamePattern::new(pattern, POLICY_COMPILED_BYTES_MAX)
}

/// The settings of a queue after its policies have been applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AppliedPolicies {
    /// The settings that are in effect.
    pub settings: QueuePolicies,
    /// The matching policy.
    pub policy: Option<Arc<PolicyRule>>,
    /// The matching operator policy.
    pub operator_policy: Option<Arc<PolicyRule>>,
    /// The settings whose values come from one of these two. The others are the queue's own.
    #[serde(deserialize_with = "crate::state::serialized::by_setting")]
    pub sources: BTreeMap<&'static str, Arc<PolicyRule>>,
}

impl AppliedPolicies {
    fn add(&mut self, own: &QueuePolicies, rule: &Arc<PolicyRule>, reach: Reach) {
        if !rule.is_operator && rule.has_delivery_limit() && own.has_default_delivery_limit() {
            self.settings.options.max_attempts = None;
        }
        let mut changes: Vec<_> =
            rule.settings.iter().filter(|it| self.takes(own, rule, it)).collect();
        changes.retain(|(setting, _)| reach.includes(setting));
        // A setting that depends on another one comes later in the table.
        let place = |setting| super::policy::POLICIES.iter().position(|it| it == setting);
        changes.order_by_key(|(setting, _)| place(*setting));
        let mut all = self.settings.clone();
        let fit_together =
            changes.iter().all(|(it, value)| it.set(&mut all, value.clone()).is_ok())
                && all.contradiction().is_none();
        for (setting, value) in changes {
            let mut next = self.settings.clone();
            if setting.set(&mut next, value.clone()).is_ok()
                && (fit_together || next.contradiction().is_none())
            {
                self.settings = next;
                self.sources.insert(setting.name, Arc::clone(rule));
            }
        }
    }

    /// Returns true if a policy's value replaces the current one.
    fn takes(
        &self,
        own: &QueuePolicies,
        rule: &PolicyRule,
        (setting, value): &(&Policy, PolicyValue),
    ) -> bool {
        let is_for_quorum = setting.name == "max_attempts" && rule.has_delivery_limit();
        match (setting.get(&self.settings), value) {
            _ if is_for_quorum && own.queue_type != QueueType::Quorum => false,
            (Some(PolicyValue::Number(now)), PolicyValue::Number(new))
                if LIMITS.contains(&setting.name) =>
            {
                *new < now
            }
            _ if rule.is_operator => true,
            _ if matches!(setting.name, "overflow" | "amqp_overflow") => !chose_overflow(own),
            _ => setting.declared(&self.settings).is_none(),
        }
    }
}

fn has_capacity(settings: &QueuePolicies) -> bool {
    settings.max_length.is_some() || settings.max_bytes.is_some()
}

/// Returns true unless a queue leaves its overflow behavior to the default of its type.
fn chose_overflow(own: &QueuePolicies) -> bool {
    let drops = own.follows_rabbitmq() && has_capacity(own);
    own.amqp_overflow != AmqpOverflow::Unset
        || Policy::find("overflow").is_some_and(|it| it.is_explicit_default(own))
        || own.overflow != if drops { Overflow::DropOldest } else { Overflow::Reject }
}

#[derive(Debug)]
struct Compiled {
    rule: Arc<PolicyRule>,
    pattern: Arc<NamePattern>,
}

/// The part of a matching policy that a queue takes.
#[derive(Debug, Clone, Copy)]
enum Reach {
    All,
    Only(&'static [&'static str]),
    Except(&'static [&'static str]),
    /// Only these limits, which reject new messages and never remove stored ones.
    Rejecting(&'static [&'static str]),
}

impl Reach {
    fn includes(self, setting: &Policy) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) | Self::Rejecting(names) => names.contains(&setting.name),
            Self::Except(names) => !names.contains(&setting.name),
        }
    }
}

impl Compiled {
    /// Returns the part of this policy that a queue takes, or `None` if it does not apply.
    fn reach(&self, name: &str, role: QueueRole, own: &QueuePolicies) -> Option<Reach> {
        if !self.rule.apply_to.includes(Some(own.queue_type)) || !self.pattern.matches(name) {
            return None;
        }
        let owner = role.owning_queue(name).filter(|_| !own.follows_rabbitmq());
        // `a/results/results` must not avoid a policy for `/results$`.
        let owner = owner.filter(|it| role != QueueRole::Results || QueueRole::of_name(it) != role);
        // A pattern that only excludes the owner, such as `^(?!pay$)`, is not meant for this queue
        // either. Unlike `/dead$` or `^pay/`, it also matches with an arbitrary suffix.
        let excludes = |owner: &str| {
            ["(?!", "(?<!"].iter().any(|it| self.rule.pattern.contains(it))
                && self.pattern.matches(&format!("{owner}{ARBITRARY}"))
        };
        let is_for_owner = owner.is_some_and(|it| self.pattern.matches(it) || excludes(it));
        // An operator's limit for all names bounds a tenant's storage, so no name may avoid it.
        let is_for_all = || self.rule.is_operator && self.pattern.matches(ARBITRARY);
        let is_server_named = name.starts_with('$');
        if !self.rule.is_operator && is_server_named {
            return None;
        }
        let limits = |names: &'static [&'static str]| {
            self.rule.is_operator.then_some(Reach::Rejecting(names))
        };
        match role {
            // A lower limit would trim the backlog of an MQTT session. The configuration limits it.
            QueueRole::MqttSession
            | QueueRole::MqttState
            | QueueRole::Delayed
            | QueueRole::Records => None,
            QueueRole::Subscription => Some(Reach::Only(&SESSION_LIMITS)),
            // A policy for a queue must not expire or drop that queue's dead letters.
            QueueRole::DeadLetters if is_for_owner => limits(&CAPACITY),
            QueueRole::Results if Bug::PolicyCapsResults.is_on() => Some(Reach::All),
            // Results grow with the throughput, and say nothing about a backlog.
            QueueRole::Results if is_for_owner && own.is_for_results() => {
                limits(&["max_bytes"]).filter(|_| is_for_all())
            }
            // An application may consume this queue, and rely on its retries and retention.
            QueueRole::Results if is_for_owner => {
                let imposed = if is_for_all() { SIZE_LIMITS } else { 0 };
                let reach = Reach::Except(&AGAINST_RESULTS[imposed..]);
                self.rule.settings.iter().any(|(it, _)| reach.includes(it)).then_some(reach)
            }
            QueueRole::Ordinary
            | QueueRole::Subscriber { .. }
            | QueueRole::DeadLetters
            | QueueRole::Results => {
                if is_server_named && own.durable {
                    limits(&CAPACITY)
                } else {
                    Some(Reach::All)
                }
            }
        }
    }
}

/// All policies.
#[derive(Debug, Default)]
pub(crate) struct PolicyRules {
    /// The policies of each namespace, by [rank](PolicyRule::rank).
    ranked: BTreeMap<NamespaceId, Vec<Compiled>>,
    /// The patterns that were added or removed since policies were last applied.
    pub(crate) changed: Vec<(NamespaceId, Arc<NamePattern>)>,
}

impl PolicyRules {
    pub(crate) fn set(&mut self, namespace: NamespaceId, rule: &Arc<PolicyRule>) {
        self.delete(namespace, &rule.name, rule.is_operator);
        // A stored policy keeps its effect, even if it exceeds the limit for new ones.
        let pattern = Arc::new(NamePattern::new(&rule.pattern, usize::MAX).unwrap_or_default());
        self.changed.push((namespace, Arc::clone(&pattern)));
        let rules = self.ranked.entry(namespace).or_default();
        let at = rules.partition_point(|it| it.rule.rank() < rule.rank());
        rules.insert(at, Compiled { rule: Arc::clone(rule), pattern });
    }

    pub(crate) fn delete(&mut self, namespace: NamespaceId, name: &str, is_operator: bool) -> bool {
        let Some(rules) = self.ranked.get_mut(&namespace) else { return false };
        let at = rules.iter().position(|it| it.rule.key() == (is_operator, name));
        self.changed.extend(at.map(|at| (namespace, rules.remove(at).pattern)));
        at.is_some()
    }

    fn ranked(&self, namespace: NamespaceId) -> &[Compiled] {
        self.ranked.get(&namespace).map_or(&[], Vec::as_slice)
    }

    /// Returns the policies of a namespace by name, and then its operator policies.
    pub(crate) fn of(&self, namespace: NamespaceId) -> impl Iterator<Item = &Arc<PolicyRule>> {
        let mut rules: Vec<_> = self.ranked(namespace).iter().map(|it| &it.rule).collect();
        rules.order_by_key(|rule| rule.key());
        rules.into_iter()
    }

    /// Returns the number and the compiled size of the policies that share a quota with `rule`.
    /// Operator policies have their own, so that a tenant cannot crowd them out.
    pub(crate) fn usage_beside(&self, namespace: NamespaceId, rule: &PolicyRule) -> (usize, usize) {
        let all = self.ranked(namespace).iter();
        all.filter(|it| it.rule.is_operator == rule.is_operator && it.rule.name != rule.name)
            .fold((0, 0), |(count, bytes), it| (count + 1, bytes + it.pattern.bytes))
    }

    /// Returns the policy for an exchange.
    pub(crate) fn of_exchange(
        &self,
        namespace: NamespaceId,
        name: &str,
    ) -> Option<&Arc<PolicyRule>> {
        let mut ordinary = self.ranked(namespace).iter().take_while(|it| !it.rule.is_operator);
        let found = ordinary.find(|it| it.rule.apply_to.includes(None) && it.pattern.matches(name));
        found.filter(|_| !name.starts_with('$')).map(|it| &it.rule)
    }

    /// Applies the matching policies to a queue's own settings.
    pub(crate) fn apply(
        &self,
        (namespace, name): (NamespaceId, &str),
        role: QueueRole,
        own: &QueuePolicies,
    ) -> AppliedPolicies {
        let rules = [false, true].map(|is_operator| {
            let all = self.ranked(namespace).iter();
            all.filter(|it| it.rule.is_operator == is_operator)
                .find_map(|it| Some((&it.rule, it.reach(name, role, own)?)))
        });
        let [policy, operator_policy] = rules.map(|it| it.map(|(rule, _)| Arc::clone(rule)));
        let (settings, sources) = (own.clone(), BTreeMap::new());
        let mut applied = AppliedPolicies { settings, policy, operator_policy, sources };
        for (rule, reach) in rules.into_iter().flatten() {
            applied.add(own, rule, reach);
            let drops = applied.settings.overflow == Overflow::DropOldest || own.follows_rabbitmq();
            if matches!(reach, Reach::Rejecting(_))
                && drops
                && applied.sources.values().any(|it| it.is_operator)
            {
                applied.settings.options.overflow = Overflow::Reject;
                applied.sources.insert("overflow", Arc::clone(rule));
            }
        }
        let is_unset = !chose_overflow(own) && !applied.sources.contains_key("overflow");
        if own.follows_rabbitmq() && is_unset && has_capacity(&applied.settings) {
            applied.settings.options.overflow = Overflow::DropOldest;
        }
        applied
    }
}
