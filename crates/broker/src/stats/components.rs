//! Status reports from components that run beside the broker, such as an outbox relay or the UDP
//! listener. The broker adds them to its metrics and to `explain`.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A background task that reports its state. It is asked for each scrape and each `explain`, so it
/// must answer from memory.
pub trait Component: Send + Sync {
    /// Returns the name that selects it in `explain`, such as `udp` or `outbox/orders`. A user
    /// needs the inspect permission for that name.
    fn name(&self) -> &str;

    /// Returns the namespace in which it works.
    fn namespace(&self) -> &str;

    /// Returns its current metrics.
    fn readings(&self) -> Vec<Reading>;

    /// Describes its state and its problems.
    fn notes(&self) -> Vec<Note>;

    /// Returns a problem that fails the broker's readiness check, which needs no login.
    fn problem(&self) -> Option<&'static str> {
        None
    }
}

/// One sample of a metric.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reading {
    /// The metric's name without the `courant_` prefix. A counter's name ends in `_total`.
    pub name: &'static str,
    /// The metric's description.
    pub help: &'static str,
    /// The names and values of its labels.
    pub labels: Vec<(&'static str, String)>,
    /// The value, in milliseconds if the name ends in `_seconds`.
    pub value: u64,
}

impl Reading {
    /// Creates a sample without labels.
    pub fn new(name: &'static str, help: &'static str, value: u64) -> Self {
        Self { name, help, labels: Vec::new(), value }
    }

    /// Adds a label.
    #[must_use]
    pub fn label(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.labels.push((name, value.into()));
        self
    }
}

/// One finding for `explain`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Note {
    /// One or more complete sentences.
    pub sentence: String,
    /// The name of a queue, topic or exchange whose explanation also shows this note.
    pub destination: Option<String>,
}

impl Note {
    /// Creates a note that only the component's own explanation shows.
    pub fn new(sentence: impl Into<String>) -> Self {
        Self { sentence: sentence.into(), destination: None }
    }

    /// Also shows the note in the explanation of a destination, which is named without its kind.
    #[must_use]
    pub fn about(self, destination: impl Into<String>) -> Self {
        Self { destination: Some(destination.into()), ..self }
    }
}

/// The components of a broker.
#[derive(Default, derive_more::Debug)]
pub struct Components {
    #[debug(skip)]
    all: Mutex<Vec<Weak<dyn Component>>>,
}

impl Components {
    /// Adds a component, which is listed until it is dropped.
    pub fn register<T: Component + 'static>(&self, component: &Arc<T>) {
        let mut all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(component) as Weak<dyn Component>);
    }

    /// Returns the components in the order of their registration.
    pub fn all(&self) -> Vec<Arc<dyn Component>> {
        let all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the notes of the component with this name, and those about a destination with this
    /// name.
    pub(crate) fn notes(&self, namespace: &str, name: &str) -> Vec<String> {
        let mut sentences = Vec::new();
        for component in self.all().iter().filter(|it| it.namespace() == namespace) {
            let is_named = component.name() == name;
            let notes = component.notes().into_iter();
            let notes = notes.filter(|note| is_named || note.destination.as_deref() == Some(name));
            sentences.extend(notes.map(|note| note.sentence));
        }
        sentences
    }
}
