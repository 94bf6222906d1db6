//! Serialization of the types that cannot derive it. Shards exchange these types over their links.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::access::Operation;
use crate::name::Name;
use crate::refusal::Refusal;
use crate::setting::policies::QueuePolicies;
use crate::setting::policy::Policy;
use crate::state::denial::Denial;
use crate::state::topology::Topology;

/// The values of [`Denial::kind`], except for the empty one.
const DENIED_KINDS: [&str; 5] = ["queue", "topic", "exchange", "namespace", "everywhere"];

impl Serialize for Refusal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u16(self.number())
    }
}

impl<'de> Deserialize<'de> for Refusal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u16::deserialize(deserializer).map(Self::closest_to)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(String::deserialize(deserializer)?.as_bytes()).map_err(D::Error::custom)
    }
}

impl Serialize for Denial {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.operation, self.kind, &self.name, self.is_reported).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Denial {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (operation, kind, name, is_reported) =
            <(Operation, String, Option<String>, bool)>::deserialize(deserializer)?;
        let kind = DENIED_KINDS.into_iter().find(|known| *known == kind).unwrap_or_default();
        Ok(Self { operation, kind, name, is_reported })
    }
}

impl Serialize for Policy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name)
    }
}

impl<'de> Deserialize<'de> for &'static Policy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Policy::find(&name).ok_or_else(|| unknown_setting(&name))
    }
}

/// Deserializes a map whose keys are the names of queue settings.
pub(crate) fn by_setting<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<BTreeMap<&'static str, T>, D::Error> {
    let map = BTreeMap::<String, T>::deserialize(deserializer)?;
    map.into_iter()
        .map(|(name, value)| {
            Policy::find(&name).map(|it| (it.name, value)).ok_or_else(|| unknown_setting(&name))
        })
        .collect()
}

fn unknown_setting<E: serde::de::Error>(name: &str) -> E {
    E::custom(format_args!("unknown queue setting {name}"))
}

/// A [`Topology`] in a form that can be serialized.
///
/// Two variants of `Topology` borrow their settings, so they cannot be deserialized themselves.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SentTopology<'a> {
    /// [`Topology::DeclareQueueWith`].
    DeclareQueueWith(&'a str, Box<QueuePolicies>),
    /// [`Topology::ChangeQueue`].
    ChangeQueue(&'a str, Box<QueuePolicies>),
    /// Any other change.
    Other(#[serde(borrow)] Topology<'a>),
}

impl<'a> From<Topology<'a>> for SentTopology<'a> {
    fn from(change: Topology<'a>) -> Self {
        match change {
            Topology::DeclareQueueWith(name, policies) => {
                Self::DeclareQueueWith(name, Box::new(policies.clone()))
            }
            Topology::ChangeQueue(name, policies) => {
                Self::ChangeQueue(name, Box::new(policies.clone()))
            }
            other => Self::Other(other),
        }
    }
}

impl SentTopology<'_> {
    /// Returns the change.
    pub fn get(&self) -> Topology<'_> {
        match self {
            Self::DeclareQueueWith(name, policies) => Topology::DeclareQueueWith(name, policies),
            Self::ChangeQueue(name, policies) => Topology::ChangeQueue(name, policies),
            Self::Other(change) => *change,
        }
    }
}
