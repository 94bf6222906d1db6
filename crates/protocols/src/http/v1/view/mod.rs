//! The JSON representations of queues, exchanges, bindings and related objects.

mod activity;
mod queue;
mod routing;
mod settings;

pub(crate) use activity::{Consumer, Session, Worker};
use courant::{Item, Operation, Operations};
pub(crate) use queue::Queue;
pub(crate) use routing::{Binding, Exchange, Kind, Rule, header_value};
use serde::Serialize;
pub(crate) use settings::Policies;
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

impl From<courant::Rates> for Rates {
    fn from(courant::Rates { published, delivered, settled }: courant::Rates) -> Self {
        let [published, delivered, settled] = [published, delivered, settled].map(tenths);
        Self { published, delivered, settled }
    }
}

/// Rounds a rate to one decimal place.
pub(crate) fn tenths(rate: f64) -> f64 {
    (rate * 10.0).round() / 10.0
}

/// Returns the names of the operations in a set.
pub(crate) fn words(operations: Operations) -> Vec<&'static str> {
    let permitted = Operation::ALL.into_iter().filter(|one| operations.has(*one));
    permitted.map(Operation::as_str).collect()
}

/// An object that can appear in a list.
pub(crate) trait Listed: Sized {
    /// Returns `None` for an item of another type.
    fn new(item: Item) -> Option<Self>;
}

macro_rules! listed {
    ($($kind:ident: $pattern:pat => $value:expr;)*) => {$(
        impl Listed for $kind {
            fn new(item: Item) -> Option<Self> {
                match item {
                    $pattern => Some($value),
                    _ => None,
                }
            }
        }
    )*};
}

listed! {
    Queue: Item::Queue(name, queue) => Self::new(name, &queue);
    Exchange: Item::Exchange(name, exchange) => Self::new(name, &exchange);
    Binding: Item::Binding(binding) => Self::new(&binding);
    Session: Item::Session(report) => Self::new(&report);
    Consumer: Item::Subscription(report) => Self::new(&report);
    Worker: Item::Worker(report) => Self::new(&report);
    Namespace: Item::Namespace(name) => Self { name };
}
