//! Describes what nodes send each other, for the tests in `cluster/link/fixtures.rs`.

use super::call::encode;
use super::sample::samples;
use serde::{Deserialize, Serialize};

/// A remote method, or a value that is sent outside of calls.
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    /// Only their names show that two arguments of the same type have been swapped.
    pub(crate) arguments: &'static [&'static str],
    pub(crate) parts: Vec<Part>,
}

impl Signature {
    /// `A` is the tuple of the arguments, and `R` is the reply.
    pub(crate) fn call<A, R>(name: &'static str, arguments: &'static [&'static str]) -> Self
    where
        A: Serialize + Deserialize<'static>,
        R: Serialize + Deserialize<'static>,
    {
        Self { name, arguments, parts: vec![Part::of::<A>("request"), Part::of::<R>("reply")] }
    }

    pub(crate) fn value<T: Serialize + Deserialize<'static>>(name: &'static str) -> Self {
        Self { name, arguments: &[], parts: vec![Part::of::<T>("value")] }
    }
}

/// One encoded type of a signature.
pub(crate) struct Part {
    pub(crate) label: &'static str,
    pub(crate) samples: serde_json::Result<Vec<Vec<u8>>>,
    /// Decodes a value, and encodes it again.
    pub(crate) recode: fn(&'static [u8]) -> Result<Vec<u8>, rmp_serde::decode::Error>,
}

impl Part {
    fn of<T: Serialize + Deserialize<'static>>(label: &'static str) -> Self {
        Self {
            label,
            samples: samples::<T>().map(|all| all.iter().map(|it| encode(it).unwrap()).collect()),
            recode: |bytes| rmp_serde::from_slice::<T>(bytes).map(|it| encode(&it).unwrap()),
        }
    }
}
