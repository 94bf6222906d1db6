//! Policies: settings that apply to all queues and exchanges whose names match a pattern.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

use fancy_regex::{Regex, RegexBuilder};

use crate::limits::POLICY_PATTERN_BYTES_MAX;
use crate::name::{Name, NamespaceId};
use crate::setting::options::Overflow;
use crate::setting::policies::{AmqpOverflow, QueuePolicies, QueueType};
use crate::setting::policy::{Policy, PolicyValue};

/// These settings are fixed when a queue is declared.
const DECLARED_ONLY: [&str; 5] =
    ["durable", "exclusive", "auto_delete", "queue_type", "max_priority"];
/// If several sources set one of these, the lowest value applies.
const LIMITS: [&str; 6] =
    ["max_length", "max_bytes", "max_message_bytes", "message_ttl", "expires", "max_attempts"];
/// A name that takes more backtracking steps than this does not match.
const BACKTRACKS_MAX: usize = 10_000;
/// The end of the name of a default dead-letter queue.
pub(crate) const DEAD_SUFFIX: &str = "/dead";
const COMPILED_BYTES_MAX: usize = 1 << 20;
const DEFINITION_BYTES_MAX: usize = 64 << 10;

/// The objects that a policy applies to. The numbers are part of the storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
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

    /// Returns the name, which is the same as in `RabbitMQ`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Queues => "queues",
            Self::Exchanges => "exchanges",
            Self::ClassicQueues => "classic_queues",
            Self::QuorumQueues => "quorum_queues",
            Self::Streams => "streams",
        }
    }

    /// Returns the value with this name.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == word)
    }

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

    /// Returns the alternate that the policy gives to the exchanges that it matches.
    pub(crate) fn effective_alternate(&self) -> Option<&str> {
        self.alternate.as_deref().filter(|_| !self.is_operator && self.apply_to.includes(None))
    }

    /// Returns a function that tells whether the pattern matches a name.
    pub(crate) fn matcher(&self) -> impl Fn(&str) -> bool + use<> {
        let regex = compile(&self.pattern).ok();
        move |name| is_match(regex.as_ref(), name)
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

fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > POLICY_PATTERN_BYTES_MAX {
        return Err(format!("the pattern is longer than {POLICY_PATTERN_BYTES_MAX} bytes"));
    }
    let mut builder = RegexBuilder::new(pattern);
    builder.backtrack_limit(BACKTRACKS_MAX).delegate_size_limit(COMPILED_BYTES_MAX);
    builder
        .build()
        .map_err(|error| format!("the pattern is not a valid regular expression: {error}"))
}

fn is_match(regex: Option<&Regex>, name: &str) -> bool {
    regex.is_some_and(|regex| regex.is_match(name).unwrap_or(false))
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
    fn add(&mut self, own: &QueuePolicies, rule: &Arc<PolicyRule>) {
        let mut changes: Vec<_> =
            rule.settings.iter().filter(|it| self.takes(own, rule, it)).collect();
        // A setting that depends on another one comes later in the table.
        let place = |setting| super::policy::POLICIES.iter().position(|it| it == setting);
        changes.sort_by_key(|(setting, _)| place(*setting));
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
        let has_limit = |definition: &String| definition.contains("\"delivery-limit\"");
        let is_for_quorum = setting.name == "max_attempts"
            && rule.rabbitmq_definition.as_ref().is_some_and(has_limit);
        match (setting.get(&self.settings), value) {
            _ if is_for_quorum && own.queue_type != QueueType::Quorum => false,
            (Some(PolicyValue::Number(now)), PolicyValue::Number(new))
                if LIMITS.contains(&setting.name) =>
            {
                *new < now
            }
            _ if rule.is_operator => true,
            _ if setting.name == "overflow" => !chose_overflow(own),
            (now, _) => now == setting.usual(),
        }
    }
}

fn has_capacity(settings: &QueuePolicies) -> bool {
    settings.max_length.is_some() || settings.max_bytes.is_some()
}

/// Returns true unless a queue has the default overflow behavior of its type.
fn chose_overflow(own: &QueuePolicies) -> bool {
    let drops = own.follows_rabbitmq() && has_capacity(own);
    own.amqp_overflow != AmqpOverflow::Unset
        || own.overflow != if drops { Overflow::DropOldest } else { Overflow::Reject }
}

#[derive(Debug)]
struct Compiled {
    rule: Arc<PolicyRule>,
    /// `None` if the pattern is invalid, in which case the policy matches nothing.
    regex: Option<Regex>,
}

/// All policies, by namespace, and then by whether they are operator policies and by name.
#[derive(Debug, Default)]
pub(crate) struct PolicyRules(BTreeMap<NamespaceId, BTreeMap<(bool, String), Compiled>>);

impl PolicyRules {
    pub(crate) fn set(&mut self, namespace: NamespaceId, rule: &Arc<PolicyRule>) {
        let compiled = Compiled { rule: Arc::clone(rule), regex: compile(&rule.pattern).ok() };
        self.0
            .entry(namespace)
            .or_default()
            .insert((rule.is_operator, rule.name.clone()), compiled);
    }

    pub(crate) fn delete(&mut self, namespace: NamespaceId, name: &str, is_operator: bool) -> bool {
        let rules = self.0.get_mut(&namespace);
        rules.is_some_and(|rules| rules.remove(&(is_operator, name.to_owned())).is_some())
    }

    pub(crate) fn of(&self, namespace: NamespaceId) -> impl Iterator<Item = &Arc<PolicyRule>> {
        self.0.get(&namespace).into_iter().flat_map(BTreeMap::values).map(|it| &it.rule)
    }

    /// Returns the policy for a queue of a type, or for an exchange if `queue` is `None`. The
    /// queues that the broker names with a `$` have no policies.
    pub(crate) fn find(
        &self,
        (namespace, name): (NamespaceId, &str),
        queue: Option<QueueType>,
        is_operator: bool,
    ) -> Option<&Arc<PolicyRule>> {
        let rules = self.0.get(&namespace).filter(|_| !name.starts_with('$'))?;
        // A policy for a queue must not expire or drop that queue's dead letters.
        let source = name.strip_suffix(DEAD_SUFFIX).filter(|_| queue == Some(QueueType::Native));
        let matching = rules.values().filter(|Compiled { rule, regex }| {
            let matches = |name: &str| is_match(regex.as_ref(), name);
            rule.is_operator == is_operator
                && rule.apply_to.includes(queue)
                && matches(name)
                && !source.is_some_and(matches)
        });
        matching.map(|it| &it.rule).min_by_key(|rule| std::cmp::Reverse(rule.priority))
    }

    /// Returns the alternates of all policies that match an exchange, whatever their priority.
    pub(crate) fn alternates(
        &self,
        namespace: NamespaceId,
        name: &str,
    ) -> impl Iterator<Item = &str> {
        let all = self.0.get(&namespace).into_iter().flat_map(BTreeMap::values);
        all.filter_map(move |Compiled { rule, regex }| {
            rule.effective_alternate().filter(|_| is_match(regex.as_ref(), name))
        })
    }

    /// Applies the matching policies to a queue's own settings.
    pub(crate) fn apply(&self, queue: (NamespaceId, &str), own: &QueuePolicies) -> AppliedPolicies {
        let [policy, operator_policy] =
            [false, true].map(|it| self.find(queue, Some(own.queue_type), it).cloned());
        let rules = [policy.clone(), operator_policy.clone()];
        let (settings, sources) = (own.clone(), BTreeMap::new());
        let mut applied = AppliedPolicies { settings, policy, operator_policy, sources };
        for rule in rules.iter().flatten() {
            applied.add(own, rule);
        }
        let is_unset = !chose_overflow(own) && !applied.sources.contains_key("overflow");
        if own.follows_rabbitmq() && is_unset && has_capacity(&applied.settings) {
            applied.settings.options.overflow = Overflow::DropOldest;
        }
        applied
    }
}
