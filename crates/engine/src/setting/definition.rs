//! The stored form of policies, the AMQP options of exchanges, the labels of bindings, push
//! subscriptions, the listeners of exchanges, the state of namespaces, homes, users and roles, the
//! routing table and the layout of shards.
//!
//! Records and snapshots use the same encoding, which `docs/internals/storage-format.md` describes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::accounts::{ACCOUNTS_FORMAT, Account};
use super::home::{HOME_FORMAT, HomeChange};
use crate::collections::bytes::{Bad, Input, put_count, put_u16, put_u32, put_u64};
use crate::exchange::{ExchangeExtras, Key, Target};
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::partition::{Layout, ShardSet};
use crate::setting::policy::{Policy, PolicyValue, WRITTEN_FORMAT};
use crate::setting::push::Push;
use crate::setting::rule::{ApplyTo, PolicyRule};

const POLICY: u8 = 1;
const POLICY_DELETED: u8 = 2;
const EXCHANGE: u8 = 3;
const LABEL: u8 = 4;
const PUSH: u8 = 5;
const PUSH_DELETED: u8 = 6;
const LISTENERS: u8 = 7;
const EXCHANGE_WITH_ARGUMENTS: u8 = 8;
const NAMESPACE: u8 = 9;
const HOME: u8 = 10;
const CONSUMED: u8 = 11;
const ACCOUNTS: u8 = 12;
const ROUTES: u8 = 13;
const LAYOUT: u8 = 14;

/// Separates the label of a binding from a note, which is stored but never compared.
pub const LABEL_NOTE: &[u8] = b"\xffnote\xff";

/// Splits a label into the part that identifies it and its [note](LABEL_NOTE).
pub fn split_label(label: &[u8]) -> (&[u8], Option<&[u8]>) {
    let at = label.windows(LABEL_NOTE.len()).position(|it| it == LABEL_NOTE);
    at.map_or((label, None), |at| (&label[..at], Some(&label[at + LABEL_NOTE.len()..])))
}

/// The state of a namespace, apart from its contents.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct NamespaceState {
    /// A JSON object. See [`Engine::set_limit_reader`](crate::Engine::set_limit_reader).
    pub metadata: Option<String>,
    /// A deleted namespace is hidden from clients, and keeps its ID until it is declared again.
    pub is_deleted: bool,
}

/// A change to one of these definitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Definition {
    /// A namespace has this state.
    Namespace(NamespaceId, NamespaceState),
    /// A policy was created or replaced.
    Policy(NamespaceId, Arc<PolicyRule>),
    /// The policy with this name was deleted. The flag is set for an operator policy.
    PolicyDeleted(NamespaceId, String, bool),
    /// An exchange has these options.
    Exchange(ExchangeId, ExchangeExtras),
    /// A label was added to a binding, or removed from it.
    Label {
        /// The destination, the source and the key.
        binding: (Target, ExchangeId, Key),
        /// The label.
        label: Key,
        /// Whether it was added.
        is_added: bool,
    },
    /// The push subscription with this name was created or replaced.
    Push(NamespaceId, Name, Push),
    /// The push subscription with this name was deleted.
    PushDeleted(NamespaceId, Name),
    /// Shards were added to the listeners of an exchange, or removed from them.
    Listeners {
        /// The exchange.
        exchange: ExchangeId,
        /// The shards.
        shards: ShardSet,
        /// Whether they were added.
        are_added: bool,
    },
    /// The home with this ID has changed.
    Home(u64, HomeChange),
    /// This transient auto-delete queue has had a consumer, so it ends if a new leader finds none.
    Consumed(QueueId),
    /// These users and roles have changed, which results in this version.
    Accounts(u64, Vec<Account>),
    /// These entries of the routing table have changed, which results in this version.
    Routes(u64, Vec<Account>),
    /// The cluster has this layout, unless the stored one is at the same or a later stage.
    Layout(Arc<Layout>),
}

impl Definition {
    /// Returns true if it is about a push subscription.
    pub fn is_push(&self) -> bool {
        matches!(self, Self::Push(..) | Self::PushDeleted(..))
    }

    /// Returns the lowest storage format that can hold it.
    pub fn format(&self) -> u32 {
        match self {
            Self::Accounts(..) | Self::Routes(..) | Self::Layout(_) => ACCOUNTS_FORMAT,
            Self::Home(..) | Self::Consumed(_) => HOME_FORMAT,
            Self::Namespace(..) => WRITTEN_FORMAT,
            Self::Exchange(_, extras) if extras.arguments.is_some() => WRITTEN_FORMAT,
            Self::Label { label, .. } if split_label(label).1.is_some() => WRITTEN_FORMAT,
            Self::Listeners { .. } => 10,
            Self::Push(..) | Self::PushDeleted(..) => 9,
            _ => 7,
        }
    }

    /// Appends the stored form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Home(id, change) => {
                out.push(HOME);
                put_u64(out, *id);
                change.encode(out);
            }
            Self::Accounts(version, changes) | Self::Routes(version, changes) => {
                out.push(if matches!(self, Self::Routes(..)) { ROUTES } else { ACCOUNTS });
                put_u64(out, *version);
                put_count(out, changes.len());
                for (key, value) in changes {
                    put_bytes(out, key.as_bytes());
                    put_optional(out, value.as_deref());
                }
            }
            Self::Layout(layout) => put_layout(out, layout),
            Self::Consumed(queue) => {
                out.push(CONSUMED);
                put_u32(out, queue.0);
            }
            Self::Namespace(namespace, state) => {
                out.push(NAMESPACE);
                put_u32(out, namespace.0);
                out.push(state.is_deleted.into());
                put_bytes(out, state.metadata.as_deref().unwrap_or_default().as_bytes());
            }
            Self::Policy(namespace, rule) => {
                out.push(POLICY);
                put_u32(out, namespace.0);
                put_rule(out, rule);
            }
            Self::PolicyDeleted(namespace, name, is_operator) => {
                out.push(POLICY_DELETED);
                put_u32(out, namespace.0);
                put_bytes(out, name.as_bytes());
                out.push((*is_operator).into());
            }
            Self::Exchange(id, extras) => put_exchange(out, *id, extras),
            Self::Label { binding: (target, exchange, key), label, is_added } => {
                let (Target::Queue(QueueId(id)) | Target::Exchange(ExchangeId(id))) = *target;
                out.extend_from_slice(&[LABEL, matches!(target, Target::Exchange(_)).into()]);
                put_u32(out, id);
                put_u32(out, exchange.0);
                put_bytes(out, key);
                put_bytes(out, label);
                out.push((*is_added).into());
            }
            Self::Push(namespace, name, push) => {
                out.push(PUSH);
                put_u32(out, namespace.0);
                put_bytes(out, name.as_str().as_bytes());
                put_optional(out, push.queue.as_ref().map(Name::as_str));
                put_bytes(out, push.settings.as_bytes());
            }
            Self::PushDeleted(namespace, name) => {
                out.push(PUSH_DELETED);
                put_u32(out, namespace.0);
                put_bytes(out, name.as_str().as_bytes());
            }
            Self::Listeners { exchange, shards, are_added } => {
                out.push(LISTENERS);
                put_u32(out, exchange.0);
                put_u32(out, shards.0.into());
                out.push((*are_added).into());
            }
        }
    }

    /// Reads the stored form. Returns `None` if it is invalid.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut input = Input::new(bytes);
        Self::take(&mut input).ok().filter(|_| input.left() == 0)
    }

    pub(crate) fn take(input: &mut Input<'_>) -> Result<Self, Bad> {
        Ok(match input.u8()? {
            POLICY => Self::Policy(NamespaceId(input.u32()?), Arc::new(take_rule(input)?)),
            POLICY_DELETED => {
                Self::PolicyDeleted(NamespaceId(input.u32()?), take_text(input)?, take_flag(input)?)
            }
            NAMESPACE => {
                let (id, is_deleted) = (NamespaceId(input.u32()?), take_flag(input)?);
                let metadata = Some(take_text(input)?).filter(|it| !it.is_empty());
                Self::Namespace(id, NamespaceState { metadata, is_deleted })
            }
            kind @ (EXCHANGE | EXCHANGE_WITH_ARGUMENTS) => {
                let id = ExchangeId(input.u32()?);
                let durable = take_flag(input)?.then(|| take_flag(input)).transpose()?;
                let is_delayed = take_flag(input)?;
                let alternate = take_optional(input)?.map(|it| Name::new(it.as_bytes()));
                let alternate =
                    alternate.transpose().map_err(|_| input.bad("invalid alternate exchange"))?;
                let extras = ExchangeExtras {
                    durable,
                    is_delayed,
                    alternate,
                    hash_header: take_optional(input)?,
                    hash_property: take_optional(input)?,
                    arguments: (kind != EXCHANGE).then(|| take_text(input)).transpose()?,
                };
                Self::Exchange(id, extras)
            }
            LABEL => {
                let target = match (take_flag(input)?, input.u32()?) {
                    (true, id) => Target::Exchange(ExchangeId(id)),
                    (false, id) => Target::Queue(QueueId(id)),
                };
                let binding = (target, ExchangeId(input.u32()?), take_bytes(input)?.into());
                Self::Label {
                    binding,
                    label: take_bytes(input)?.into(),
                    is_added: take_flag(input)?,
                }
            }
            PUSH => {
                let (namespace, name) = (NamespaceId(input.u32()?), take_name(input)?);
                let queue = take_flag(input)?.then(|| take_name(input)).transpose()?;
                Self::Push(namespace, name, Push { queue, settings: take_text(input)?.into() })
            }
            HOME => Self::Home(input.u64()?, HomeChange::take(input)?),
            kind @ (ACCOUNTS | ROUTES) => {
                let new = if kind == ROUTES { Self::Routes } else { Self::Accounts };
                let (version, count) = (input.u64()?, input.count(5)?);
                let take = |_| Ok((take_text(input)?.into(), take_optional(input)?.map(Arc::from)));
                new(version, (0..count).map(take).collect::<Result<_, _>>()?)
            }
            LAYOUT => Self::Layout(Arc::new(take_layout(input)?)),
            CONSUMED => Self::Consumed(QueueId(input.u32()?)),
            PUSH_DELETED => Self::PushDeleted(NamespaceId(input.u32()?), take_name(input)?),
            LISTENERS => {
                let (exchange, shards) = (ExchangeId(input.u32()?), input.u32()?);
                let shards = u16::try_from(shards).map_err(|_| input.bad("invalid shards"))?;
                Self::Listeners { exchange, shards: ShardSet(shards), are_added: take_flag(input)? }
            }
            _ => return Err(input.bad("unknown definition type")),
        })
    }
}

fn put_exchange(out: &mut Vec<u8>, id: ExchangeId, extras: &ExchangeExtras) {
    out.push(extras.arguments.as_ref().map_or(EXCHANGE, |_| EXCHANGE_WITH_ARGUMENTS));
    put_u32(out, id.0);
    out.push(extras.durable.is_some().into());
    out.extend(extras.durable.map(u8::from));
    out.push(extras.is_delayed.into());
    put_optional(out, extras.alternate.as_ref().map(Name::as_str));
    put_optional(out, extras.hash_header.as_deref());
    put_optional(out, extras.hash_property.as_deref());
    extras.arguments.iter().for_each(|it| put_bytes(out, it.as_bytes()));
}

fn put_layout(out: &mut Vec<u8>, layout: &Layout) {
    let Layout { count, wanted, first_count, is_frozen, ref pins } = *layout;
    out.extend([LAYOUT, is_frozen.into()]);
    for number in [count, wanted, first_count] {
        put_u16(out, number);
    }
    put_count(out, pins.len());
    for (prefix, shard) in pins {
        put_u64(out, *prefix);
        put_u16(out, *shard);
    }
}

fn take_layout(input: &mut Input<'_>) -> Result<Layout, Bad> {
    let is_frozen = take_flag(input)?;
    let (count, wanted, first_count) = (input.u16()?, input.u16()?, input.u16()?);
    let pins = (0..input.count(10)?).map(|_| Ok((input.u64()?, input.u16()?)));
    Ok(Layout { count, wanted, first_count, is_frozen, pins: pins.collect::<Result<_, _>>()? })
}

fn put_rule(out: &mut Vec<u8>, rule: &PolicyRule) {
    put_bytes(out, rule.name.as_bytes());
    put_bytes(out, rule.pattern.as_bytes());
    out.extend_from_slice(&[rule.apply_to as u8, rule.is_operator.into()]);
    put_u32(out, rule.priority.cast_unsigned());
    put_optional(out, rule.alternate.as_deref());
    put_optional(out, rule.rabbitmq_definition.as_deref());
    put_count(out, rule.settings.len());
    for (setting, value) in &rule.settings {
        put_bytes(out, setting.name.as_bytes());
        out.push(matches!(value, PolicyValue::Text(_)).into());
        match value {
            PolicyValue::Number(number) => put_u64(out, *number),
            PolicyValue::Text(text) => put_bytes(out, text.as_bytes()),
        }
    }
}

fn take_rule(input: &mut Input<'_>) -> Result<PolicyRule, Bad> {
    let mut rule = PolicyRule::new(&take_text(input)?, &take_text(input)?);
    let number = input.u8()?;
    let apply_to = ApplyTo::ALL.into_iter().find(|it| *it as u8 == number);
    rule.apply_to = apply_to.ok_or(input.bad("invalid policy target"))?;
    rule.is_operator = take_flag(input)?;
    rule.priority = input.u32()?.cast_signed();
    rule.alternate = take_optional(input)?;
    rule.rabbitmq_definition = take_optional(input)?;
    for _ in 0..input.count(9)? {
        let setting = Policy::find(&take_text(input)?).ok_or(input.bad("invalid queue setting"))?;
        let value = if take_flag(input)? {
            PolicyValue::Text(take_text(input)?.into())
        } else {
            PolicyValue::Number(input.u64()?)
        };
        rule.settings.push((setting, value));
    }
    Ok(rule)
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn put_optional(out: &mut Vec<u8>, text: Option<&str>) {
    out.push(text.is_some().into());
    if let Some(text) = text {
        put_bytes(out, text.as_bytes());
    }
}

fn take_flag(input: &mut Input<'_>) -> Result<bool, Bad> {
    match input.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(input.bad("invalid flag")),
    }
}

fn take_bytes<'a>(input: &mut Input<'a>) -> Result<&'a [u8], Bad> {
    let len = input.count(1)?;
    input.take(len)
}

fn take_text(input: &mut Input<'_>) -> Result<String, Bad> {
    let text = std::str::from_utf8(take_bytes(input)?);
    text.map(str::to_owned).map_err(|_| input.bad("invalid string"))
}

fn take_name(input: &mut Input<'_>) -> Result<Name, Bad> {
    Name::new(take_bytes(input)?).map_err(|_| input.bad("invalid name"))
}

fn take_optional(input: &mut Input<'_>) -> Result<Option<String>, Bad> {
    take_flag(input)?.then(|| take_text(input)).transpose()
}
