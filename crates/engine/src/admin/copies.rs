//! Admits the listeners of exchanges, and the copies on which listeners keep their bindings.
//!
//! A *copy* is an ordinary exchange whose name belongs to another shard. The broker orders these
//! steps across shards. Only `admit_copy_binding` checks permissions.

use super::cross_shard::require;
use crate::admin::definition::defined;
use crate::engine::Engine;
use crate::exchange::{
    ALL_TOPICS, BindTo, Exchange, ExchangeExtras, ExchangeKind, ExchangeOptions, bindable,
};
use crate::id::SessionId;
use crate::name::ExchangeId;
use crate::partition::ShardSet;
use crate::record::Record;
use crate::refusal::Refusal;
use crate::setting::definition::Definition;
use crate::state::topology::{Admission, Topology};
use serde::{Deserialize, Serialize};

/// An exchange, as its owner describes it to a shard that needs a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Original {
    /// Its ID on the owner, which tells it from earlier and later exchanges of that name.
    pub id: ExchangeId,
    /// Its type.
    pub kind: ExchangeKind,
    /// Whether it accepts messages only from other exchanges.
    pub is_internal: bool,
    /// Its AMQP options.
    pub extras: ExchangeExtras,
    /// Its listeners.
    pub listeners: ShardSet,
}

/// The copy of an exchange on this shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalCopy {
    /// Its ID on this shard.
    pub id: ExchangeId,
    /// Whether it routes like the original.
    pub is_current: bool,
    /// Whether it has bindings.
    pub is_bound: bool,
}

impl Engine {
    /// Describes an exchange of this shard. Fails for the copy of an exchange.
    pub fn original(&self, session: SessionId, name: &str) -> Result<Original, Refusal> {
        let exchange = self.exchange_in(session, name)?;
        require(self.owns_name(exchange.namespace, name))?;
        let Exchange { id, spec, listeners, .. } = *exchange;
        let extras = ExchangeExtras { arguments: None, ..exchange.extras.clone() };
        Ok(Original { id, kind: spec.kind, is_internal: spec.is_internal, extras, listeners })
    }

    /// Returns the recorded listeners of an exchange, which can include this shard for
    /// [`ALL_TOPICS`].
    pub fn recorded_listeners(&self, session: SessionId, name: &str) -> ShardSet {
        self.exchange_in(session, name).map_or(ShardSet::NONE, |it| it.listeners)
    }

    /// Returns the record that adds shards to the listeners of an exchange, or removes them.
    pub fn admit_listeners(
        &self,
        session: SessionId,
        name: &str,
        (shards, are_added): (ShardSet, bool),
    ) -> Result<Record<'static>, Refusal> {
        let exchange = self.exchange_in(session, name)?.id;
        Ok(defined(Definition::Listeners { exchange, shards, are_added }))
    }

    /// Returns the records that create a copy. There are none if any copy of that name exists or
    /// is being created.
    pub fn admit_copy<'a>(
        &mut self,
        session: SessionId,
        name: &'a str,
        original: &Original,
    ) -> Result<Vec<Record<'a>>, Refusal> {
        let namespace = self.session(session)?.namespace;
        let is_internal = original.is_internal;
        let options = ExchangeOptions { is_internal, ..ExchangeOptions::of(original.kind) };
        match self.declare_exchange(namespace, name, options) {
            Ok(admission) => Ok(self.with_extras(admission, &original.extras)),
            Err(Refusal::DeclaredOtherwise) => Ok(Vec::new()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Returns the copy with this name, compared with its original.
    pub fn local_copy(
        &self,
        session: SessionId,
        name: &str,
        original: &Original,
    ) -> Option<LocalCopy> {
        let Exchange { id, spec, extras, .. } = self.exchange_in(session, name).ok()?;
        let is_current = (spec.kind, spec.is_internal, extras)
            == (original.kind, original.is_internal, &original.extras);
        Some(LocalCopy { id: *id, is_current, is_bound: self.is_bound(*id) })
    }

    /// Returns the ID of the copy with this name, if it has bindings.
    pub fn bound_copy(&self, session: SessionId, name: &str) -> Option<ExchangeId> {
        Some(self.exchange_in(session, name).ok()?.id).filter(|id| self.is_bound(*id))
    }

    /// Returns the record that deletes a copy, or `None` if there is none. With `only`, any copy
    /// that has another ID remains.
    pub fn admit_copy_deletion(
        &mut self,
        session: SessionId,
        name: &str,
        (only, if_unused): (Option<ExchangeId>, bool),
    ) -> Result<Option<Record<'static>>, Refusal> {
        let namespace = self.session(session)?.namespace;
        let is_copy = name != ALL_TOPICS && !self.owns_name(namespace, name);
        let found = self.find_exchange(namespace, name);
        if !is_copy || found.is_none() || only.is_some() && only != found {
            return Ok(None);
        }
        self.delete_exchange(namespace, name, if_unused).map(record_of)
    }

    /// Checks that the destination of a binding exists, and that the session can use it.
    pub fn check_destination(&self, session: SessionId, to: BindTo<'_>) -> Result<(), Refusal> {
        let namespace = self.session(session)?.namespace;
        match to {
            BindTo::Queue(name) => self.find_open_queue((session, namespace), name).map(drop),
            BindTo::Exchange(name) => self.exchange_in(session, name).map(drop),
        }
    }

    /// Checks that a binding from an exchange of this type can be made, before it has a copy.
    pub fn could_bind_copy(
        &self,
        session: SessionId,
        kind: ExchangeKind,
        (exchange, to, key): (&str, BindTo<'_>, &[u8]),
    ) -> Result<(), Refusal> {
        self.check_destination(session, to)?;
        if !bindable(kind, key) {
            return Err(Refusal::BadBinding);
        }
        match self.binding_labels(session, (exchange, to, key)) {
            Some(_) => Ok(()),
            None => self.room_for_binding(self.session(session)?.namespace),
        }
    }

    /// Admits a binding from the copy with this ID, and returns its record if it needs one. Fails
    /// with [`Refusal::NoSuchExchange`] if that copy has been deleted.
    pub fn admit_copy_binding<'a>(
        &mut self,
        session: SessionId,
        copy: ExchangeId,
        (exchange, to, key): (&str, BindTo<'_>, &'a [u8]),
    ) -> Result<Option<Record<'a>>, Refusal> {
        self.permit_change(session, &Topology::Bind { exchange, to, key })?;
        let found = self.exchange_in(session, exchange)?;
        if found.id != copy {
            return Err(Refusal::NoSuchExchange);
        }
        let namespace = found.namespace;
        self.bind((session, namespace), exchange, to, key).map(record_of)
    }

    fn exchange_in(&self, session: SessionId, name: &str) -> Result<&Exchange, Refusal> {
        self.exchange_named(self.session(session)?.namespace, name).ok_or(Refusal::NoSuchExchange)
    }
}

fn record_of(admission: Admission<'_>) -> Option<Record<'_>> {
    match admission {
        Admission::Log(record) => Some(record),
        Admission::Done | Admission::Pending => None,
    }
}
