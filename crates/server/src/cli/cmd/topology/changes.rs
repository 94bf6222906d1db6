//! Computes the changes that make a broker match a topology file. Exchanges come first, then
//! queues, bindings, schedules and push subscriptions, and deletions last.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::{Context as _, bail};
use courant::{POLICIES, Policy, QueuePolicies, Refusal};
use courant_wire::admin::Request;
use courant_wire::limits::LINE_BYTES_MAX;
use courant_wire::text::{DestinationKind, request};
use serde_json::{Value, json};

use crate::cli::cmd::arguments::value_name;
use crate::cli::cmd::declare::Exchange;
use crate::cli::cmd::policy::{self, PolicyOptions};
use crate::cli::cmd::push;
use crate::cli::cmd::topology::file::{Binding, Topology};
use crate::cli::cmd::topology::pushes;
use crate::cli::cmd::topology::schedules::Change;
use crate::cli::cmd::topology::there::There;
use crate::cli::destination::{Escaped, parse_name};
use crate::cli::folder_report::plural;
use crate::cli::refused::Refused;
use crate::cli::session::Session;
use crate::visible::percent_encoded;

/// The value that resets a setting to its default.
const USUAL: &str = "default";

/// All changes, in order.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(crate) steps: Vec<Step>,
    /// The deletions that `--delete` would add.
    left: Vec<String>,
}

/// One change.
#[derive(Debug)]
pub(super) enum Step {
    /// Whether it is an operator policy, its name, and its options.
    SetPolicy((bool, String), PolicyOptions),
    DeletePolicy((bool, String)),
    MakeExchange(String, Exchange),
    MakeQueue(String, QueuePolicies),
    /// Each setting with its old and its new value.
    ChangeQueue(String, Vec<(&'static str, String, String)>),
    Bind(Binding),
    Unbind(Binding),
    /// The queue and the number of its messages.
    DeleteQueue(String, u64),
    DeleteExchange(String),
    SetSchedule(String, Change),
    DeleteSchedule(String),
    SetPush(Box<pushes::Change>),
    DeletePush(String),
}

impl Plan {
    /// Compares the current topology with the desired one.
    pub(super) fn new(there: &There, wanted: &Topology, deletes: bool) -> anyhow::Result<Self> {
        let mut plan = Self::default();
        let changed =
            wanted.policies.iter().filter(|(key, it)| there.topology.policies.get(key) != Some(it));
        plan.steps
            .extend(changed.map(|(key, options)| Step::SetPolicy(key.clone(), options.clone())));
        plan.make_exchanges(&there.topology, wanted)?;
        for (name, policies) in &wanted.queues {
            let now = there.topology.queues.get(name);
            let policies = &with_amqp_settings(policies, now);
            match now {
                None => plan.steps.push(Step::MakeQueue(name.clone(), policies.clone())),
                Some(now) if now.durable != policies.durable => bail!(
                    "cannot change the durable setting of the existing queue \"{name}\". Correct \
                     the file, or drain and delete the queue first"
                ),
                Some(now) if !changes(now, policies).is_empty() => {
                    plan.steps.push(Step::ChangeQueue(name.clone(), changes(now, policies)));
                }
                Some(_) => {}
            }
        }
        let bindings = wanted.bindings.difference(&there.topology.bindings);
        plan.steps.extend(bindings.cloned().map(Step::Bind));
        plan.set_schedules(&there.topology, wanted)?;
        plan.set_pushes(&there.topology, wanted)?;
        plan.end(there, wanted, deletes);
        Ok(plan)
    }

    fn set_pushes(&mut self, there: &Topology, wanted: &Topology) -> anyhow::Result<()> {
        for (name, push) in wanted.pushes.iter().flatten() {
            if let Err(why) = parse_name(&Escaped(name).to_string()) {
                bail!("invalid push subscription name \"{name}\": {why}");
            }
            let now = there.pushes.as_ref().and_then(|pushes| pushes.get(name));
            let change = push.change_from(name, now);
            let change = change.with_context(|| format!("push subscription {name}"))?;
            self.steps.extend(change.map(Box::new).map(Step::SetPush));
        }
        Ok(())
    }

    fn set_schedules(&mut self, there: &Topology, wanted: &Topology) -> anyhow::Result<()> {
        for (name, schedule) in wanted.schedules.iter().flatten() {
            if let Err(why) = parse_name(&Escaped(name).to_string()) {
                bail!("invalid schedule name \"{name}\": {why}");
            }
            let now = there.schedules.as_ref().and_then(|schedules| schedules.get(name));
            let change = schedule.change_from(now);
            let mut command = Vec::new();
            change.write(&mut command, name);
            if command.len() > LINE_BYTES_MAX {
                bail!(
                    "the body of schedule \"{name}\" is too large for a topology file: the limit \
                     is 64 KiB after percent-encoding. Set it with the HTTP API"
                );
            }
            if !change.options.is_empty() {
                self.steps.push(Step::SetSchedule(name.clone(), change));
            }
        }
        Ok(())
    }

    /// An exchange comes after its alternate.
    fn make_exchanges(&mut self, there: &Topology, wanted: &Topology) -> anyhow::Result<()> {
        let mut known: BTreeSet<&str> = there.exchanges.keys().map(String::as_str).collect();
        let mut left = Vec::new();
        for (name, exchange) in &wanted.exchanges {
            match there.exchanges.get(name) {
                None => left.push((name, exchange)),
                Some(now) if now == exchange => {}
                Some(_) => bail!(
                    "cannot change the options of the existing exchange \"{name}\". Correct the \
                     file, or delete the exchange first"
                ),
            }
        }
        while !left.is_empty() {
            let before = left.len();
            left.retain(|(name, exchange)| {
                let waits = exchange.alternate.as_deref().is_some_and(|alternate| {
                    wanted.exchanges.contains_key(alternate) && !known.contains(alternate)
                });
                if !waits {
                    known.insert(name);
                    let step = Step::MakeExchange((*name).clone(), (*exchange).clone());
                    self.steps.push(step);
                }
                waits
            });
            if left.len() == before {
                let names: Vec<_> = left.iter().map(|(name, _)| name.as_str()).collect();
                bail!("these exchanges are alternates of each other: {}", names.join(", "));
            }
        }
        Ok(())
    }

    /// Deletes or reports the objects that are not in the file.
    fn end(&mut self, there: &There, wanted: &Topology, deletes: bool) {
        let now = &there.topology;
        let gone =
            |name: &&String| !wanted.queues.contains_key(*name) && !there.passing.contains(*name);
        let queues = now.queues.keys().filter(gone).map(|name| {
            Step::DeleteQueue(name.clone(), there.messages.get(name).copied().unwrap_or(0))
        });
        let exchanges = now.exchanges.keys().filter(|name| !wanted.exchanges.contains_key(*name));
        let exchanges = exchanges.cloned().map(Step::DeleteExchange);
        let stays = |binding: &&Binding| {
            let (is_queue, name) = &binding.to;
            let has_source = wanted.exchanges.contains_key(&binding.from)
                || !now.exchanges.contains_key(&binding.from);
            wanted.contains(*is_queue, name) && has_source
        };
        // The other bindings are deleted with their source or target.
        let bindings = now.bindings.difference(&wanted.bindings).filter(stays);
        let is_unwanted =
            |name: &&String| wanted.schedules.as_ref().is_some_and(|it| !it.contains_key(*name));
        let schedules = now.schedules.iter().flatten().map(|(name, _)| name).filter(is_unwanted);
        let is_omitted =
            |name: &&String| wanted.pushes.as_ref().is_some_and(|it| !it.contains_key(*name));
        let pushes = now.pushes.iter().flatten().map(|(name, _)| name).filter(is_omitted);
        // A schedule or a push subscription is deleted before its queue.
        let steps = schedules.cloned().map(Step::DeleteSchedule);
        let steps = steps.chain(pushes.cloned().map(Step::DeletePush));
        let steps = steps.chain(bindings.cloned().map(Step::Unbind)).chain(queues).chain(exchanges);
        let policies = now.policies.keys().filter(|key| !wanted.policies.contains_key(key));
        let steps = steps.chain(policies.cloned().map(Step::DeletePolicy));
        if deletes {
            self.steps.extend(steps);
        } else {
            self.left.extend(steps.map(|step| step.to_string()));
        }
    }

    /// Returns a hash of the changes.
    pub(super) fn id(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.steps.iter().for_each(|step| step.to_string().hash(&mut hasher));
        format!("{:08x}", hasher.finish() >> 32)
    }

    pub(super) fn json(&self) -> Value {
        let steps: Vec<_> = self.steps.iter().map(ToString::to_string).collect();
        json!({ "plan": self.id(), "changes": steps, "left": self.left })
    }
}

/// A file that does not name a queue's type leaves the settings alone that AMQP has declared.
fn with_amqp_settings(wanted: &QueuePolicies, now: Option<&QueuePolicies>) -> QueuePolicies {
    let mut settings = wanted.clone();
    if let Some(now) = now.filter(|now| now.follows_rabbitmq() && !wanted.follows_rabbitmq()) {
        (settings.queue_type, settings.amqp_overflow) = (now.queue_type, now.amqp_overflow);
        settings.consumer_timeout_ms = wanted.consumer_timeout_ms.or(now.consumer_timeout_ms);
    }
    settings
}

fn policy_word((is_operator, name): &(bool, String)) -> String {
    format!("policy:{}{}", Escaped(name), if *is_operator { " operator:yes" } else { "" })
}

/// Returns the settings that differ, with both values.
fn changes(now: &QueuePolicies, wanted: &QueuePolicies) -> Vec<(&'static str, String, String)> {
    let text = |policy: &Policy, policies: &QueuePolicies| {
        // Resuming a queue resets `paused`, so `no` cannot differ from the default.
        let value =
            policy.declared(policies).filter(|_| policy.name != "paused" || policies.paused);
        value.map_or(USUAL.to_owned(), |value| policy.text(&value))
    };
    let both = POLICIES.iter().map(|policy| (policy.name, text(policy, now), text(policy, wanted)));
    both.filter(|(_, now, wanted)| now != wanted).collect()
}

/// Returns the settings of a new queue as an operator's changes. They then override a worker's
/// declaration, as they would if the worker had created the queue first.
fn overrides(settings: &QueuePolicies) -> Vec<(&'static str, String, String)> {
    let mut all = changes(&QueuePolicies::default(), settings);
    all.retain(|(name, _, value)| match *name {
        "durable" | "exclusive" | "auto_delete" => false,
        // Every AMQP queue without priorities has this value.
        "max_priority" => value != "0",
        _ => true,
    });
    all
}

impl Step {
    /// Makes the change.
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let request = match self {
            Self::SetPush(change) => Request::SetPush(Box::new(change.new.clone())),
            Self::DeletePush(name) => Request::DeletePush { name: name.clone() },
            Self::MakeQueue(name, settings) => {
                session.ask(|out| self.write(out)).await?;
                let overrides = overrides(settings);
                if overrides.is_empty() {
                    return Ok(());
                }
                let change = Self::ChangeQueue(name.clone(), overrides);
                let changed = session.ask(|out| change.write(out)).await;
                // A user who cannot inspect the queue can only declare it.
                let is_denial = |it: &Refused| it.number() == Refusal::NotAllowed.number();
                return match changed {
                    Err(error) if error.downcast_ref().is_some_and(is_denial) => Ok(()),
                    changed => changed,
                };
            }
            _ => return session.ask(|out| self.write(out)).await,
        };
        session.admin(request).await.map(drop)
    }

    /// Writes the command that does it. The text protocol has none for push subscriptions.
    fn write(&self, out: &mut Vec<u8>) {
        let queue = DestinationKind::Queue;
        match self {
            Self::SetPolicy(key, options) => policy::write(out, key, Some(options)),
            Self::DeletePolicy(key) => policy::write(out, key, None),
            Self::MakeExchange(name, exchange) => {
                let line = request::declare_line(out, DestinationKind::Exchange, name.as_bytes());
                exchange.write(line).end();
            }
            Self::MakeQueue(name, policies) => {
                let mut line = request::declare_line(out, queue, name.as_bytes());
                for (policy, value) in policies.declared() {
                    line = line.text(policy.name, policy.text(&value).as_bytes());
                }
                line.end();
            }
            Self::ChangeQueue(name, changes) => {
                let line = request::declare_line(out, queue, name.as_bytes());
                let mut line = line.yes_no("change", true);
                for (policy, _, value) in changes {
                    line = line.text(policy, value.as_bytes());
                }
                line.end();
            }
            Self::SetSchedule(name, change) => change.write(out, name),
            Self::DeleteSchedule(name) => {
                request::delete_line(out, DestinationKind::Schedule, name.as_bytes()).end();
            }
            Self::SetPush(_) | Self::DeletePush(_) => {}
            Self::Bind(binding) => binding.write(out, b"BIND"),
            Self::Unbind(binding) => binding.write(out, b"UNBIND"),
            Self::DeleteQueue(name, _) => request::delete_line(out, queue, name.as_bytes()).end(),
            Self::DeleteExchange(name) => {
                request::delete_line(out, DestinationKind::Exchange, name.as_bytes()).end();
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MakeExchange(name, exchange) => {
                write!(f, "+ exchange:{} kind:{}", Escaped(name), value_name(&exchange.kind))
            }
            Self::MakeQueue(name, policies) => {
                write!(f, "+ queue:{}", Escaped(name))?;
                policies.declared().try_for_each(|(policy, value)| {
                    write!(f, " {}:{}", policy.name, Escaped(&policy.text(&value)))
                })
            }
            Self::ChangeQueue(name, changes) => {
                write!(f, "~ queue:{}", Escaped(name))?;
                changes.iter().try_for_each(|(policy, now, wanted)| {
                    write!(f, " {policy}:{} → {}", Escaped(now), Escaped(wanted))
                })
            }
            Self::SetPolicy(key, options) => {
                write!(f, "+ {}", policy_word(key))?;
                options.iter().try_for_each(|(key, value)| write!(f, " {key}:{}", Escaped(value)))
            }
            Self::DeletePolicy(key) => write!(f, "- {}", policy_word(key)),
            Self::SetSchedule(name, change) => {
                write!(f, "{} schedule:{}", if change.is_new { '+' } else { '~' }, Escaped(name))?;
                change.options.iter().try_for_each(|(key, value)| {
                    let mut escaped = Vec::new();
                    courant_wire::escape(&mut escaped, value);
                    let text = percent_encoded(&String::from_utf8_lossy(&escaped));
                    if text.contains("%20") {
                        write!(f, " {key}:\"{}\"", text.replace('"', "%22").replace("%20", " "))
                    } else {
                        write!(f, " {key}:{text}")
                    }
                })
            }
            Self::DeleteSchedule(name) => write!(f, "- schedule:{}", Escaped(name)),
            Self::SetPush(change) => write!(f, "{change}"),
            Self::DeletePush(name) => write!(f, "- {}", push::word(name)),
            Self::Bind(binding) => write!(f, "+ {binding}"),
            Self::Unbind(binding) => write!(f, "- {binding}"),
            Self::DeleteQueue(name, messages) => {
                let messages = plural(*messages, "message", "messages");
                write!(f, "- queue:{} with {messages}", Escaped(name))
            }
            Self::DeleteExchange(name) => write!(f, "- exchange:{}", Escaped(name)),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.steps.is_empty() {
            writeln!(f, "nothing to do: the broker already matches the file")?;
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))?;
        if !self.left.is_empty() {
            writeln!(f, "\nThese are not in the file, and --delete would remove them:")?;
        }
        self.left.iter().try_for_each(|left| writeln!(f, "{left}"))
    }
}
