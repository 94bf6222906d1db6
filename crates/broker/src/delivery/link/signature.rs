//! Describes what nodes send each other, for the tests in `cluster/link/fixtures.rs`.

use super::arguments;
use super::call::encode;
use super::sample::samples;
use serde::de::{Error as _, Visitor, value};
use serde::{Deserialize, Deserializer, Serialize};

/// A call, or a value that is sent outside of calls.
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    /// Only their names show that two arguments of the same type have been swapped.
    pub(crate) arguments: &'static [&'static str],
    pub(crate) parts: Vec<Part>,
}

impl Signature {
    /// `A` is the struct of the arguments, and `R` is the reply.
    pub(crate) fn call<A, R>(name: &'static str) -> Self
    where
        A: Serialize + Deserialize<'static>,
        R: Serialize + Deserialize<'static>,
    {
        let mut arguments = &[][..];
        drop(A::deserialize(FieldNames(&mut arguments)));
        Self { name, arguments, parts: vec![Part::of_arguments::<A>(), Part::of::<R>("reply")] }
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
    fn of_arguments<T: Serialize + Deserialize<'static>>() -> Self {
        Self {
            label: "request",
            samples: samples::<T>()
                .map(|all| all.iter().map(|it| arguments::encode(it).unwrap()).collect()),
            recode: |bytes| {
                let call = arguments::decode::<T>(bytes).and_then(|it| arguments::encode(&it));
                call.ok_or_else(|| rmp_serde::decode::Error::custom("the arguments differ"))
            },
        }
    }

    fn of<T: Serialize + Deserialize<'static>>(label: &'static str) -> Self {
        Self {
            label,
            samples: samples::<T>().map(|all| all.iter().map(|it| encode(it).unwrap()).collect()),
            recode: |bytes| rmp_serde::from_slice::<T>(bytes).map(|it| encode(&it).unwrap()),
        }
    }
}

/// Learns the field names of a struct, and then fails.
struct FieldNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, value::Error> {
        Err(value::Error::custom("there is no value"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, value::Error> {
        *self.0 = names;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
