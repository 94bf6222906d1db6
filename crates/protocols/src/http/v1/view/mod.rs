//! The `OpenAPI` schemas of queues, exchanges, bindings and related objects.
//!
//! The routes return the types of [`courant_wire::admin`], which has no `OpenAPI` support. The
//! structs here describe those types, and [`Listed`] removes the fields that they do not describe.

#![allow(dead_code, reason = "most of the structs only describe a type of the admin model")]

mod activity;
mod queue;
mod routing;
mod settings;

pub(crate) use activity::{Consumer, Session, Worker};
use courant::convert::object;
use courant::{Entry, Item, View};
use courant_wire::admin as model;
pub(crate) use queue::Queue;
pub(crate) use routing::{Binding, Exchange, Kind, Rule};
use serde::Serialize;
pub(crate) use settings::{Policies, reject_exclusive};
use utoipa::ToSchema;

/// A namespace.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Namespace {
    /// The name of the namespace.
    name: String,
}

/// Message rates, per second.
#[derive(Debug, Clone, Copy, Default, Serialize, ToSchema)]
pub(crate) struct Rates {
    /// The publish rate.
    published: f64,
    /// The delivery rate.
    delivered: f64,
    /// The rate of acks, nacks and rejects.
    settled: f64,
}

/// An object that can appear in a list.
pub(crate) trait Listed: Sized {
    /// Returns `None` for an item of another type. `view` has the user's permissions.
    fn new(entry: Entry, view: &View) -> Option<Self>;
}

macro_rules! listed {
    ($($kind:ident: $pattern:pat, $details:pat, $view:pat => $value:expr;)*) => {$(
        impl Listed for model::$kind {
            fn new(entry: Entry, $view: &View) -> Option<Self> {
                match entry {
                    Entry { item: $pattern, details: $details, .. } => Some($value),
                    _ => None,
                }
            }
        }
    )*};
}

listed! {
    Queue: Item::Queue(name, listed), details, view => object::queue(name, &listed, details, view);
    Exchange: Item::Exchange(name, listed), details, view => object::exchange(name, &listed, details, view);
    Binding: Item::Binding(listed), _, _ => binding(&listed);
    Session: Item::Session(report), details, _ => {
        Self { open_bytes: None, ..object::session(&report, &details.channels) }
    };
    Consumer: Item::Subscription(report), _, _ => {
        Self { sub_id: None, open_bytes: None, credit_bytes: None, ..object::consumer(&report) }
    };
    Worker: Item::Worker(report), _, _ => object::worker(report);
    Namespace: Item::Namespace(name), _, _ => Self { name };
    Schedule: Item::Schedule(report), _, _ => object::schedule(*report);
}

pub(crate) fn binding(listed: &courant::ListedBinding) -> model::Binding {
    let mut binding = object::binding(listed);
    binding.rule.headers.iter_mut().for_each(model::Ordered::sort);
    binding
}

pub(crate) fn policy(rule: &courant::PolicyRule) -> model::Policy {
    let mut policy = model::Policy { definition: None, ..object::policy(rule) };
    policy.settings.sort();
    policy
}
