//! Builds sample values of any type that nodes exchange, by acting as its deserializer.
//!
//! Together, the samples of a type have every field and variant, and options with and without a
//! value. Each integer type has its own value, so that a changed width changes the encoding.

use courant_wire::admin::{FoundMessage, Message};
use serde::de::value::StrDeserializer;
use serde::de::{DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Error, Result};
use std::any::type_name;
use std::collections::BTreeMap;

/// This text is valid as a name, as a pattern and as a queue setting.
const TEXT: &str = "retain";
/// A rare variant of a nested enum needs many rounds until it has its turn.
const ROUNDS: usize = 256;

pub(crate) fn samples<T: Deserialize<'static>>() -> Result<Vec<T>> {
    let mut all = Vec::new();
    for options_left in [usize::MAX, 1, 0] {
        let mut source = Source { options_left, is_new: true, ..Source::default() };
        for _ in 0..ROUNDS {
            let value = T::deserialize(&mut source)?;
            all.extend(std::mem::take(&mut source.is_new).then_some(value));
            if source.variants_left == 0 {
                break;
            }
        }
        assert_eq!(source.variants_left, 0, "{} needs more rounds", type_name::<T>());
    }
    Ok(all)
}

#[derive(Default)]
struct Source {
    /// The number of further levels at which options have a value.
    options_left: usize,
    /// How often each enum has occurred. Its variants take turns.
    turns: BTreeMap<&'static str, usize>,
    /// The number of variants of those enums that have not occurred.
    variants_left: usize,
    /// Whether the current sample is the first to have some variant.
    is_new: bool,
    /// The types of the lists that are being built. A list within itself stays empty.
    lists: Vec<&'static str>,
}

macro_rules! scalars {
    ($($method:ident $visit:ident($($value:expr)?);)*) => {$(
        fn $method<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value> {
            visitor.$visit($($value)?)
        }
    )*};
}

impl Deserializer<'static> for &mut Source {
    type Error = Error;

    scalars! {
        deserialize_any visit_u64(7);
        deserialize_ignored_any visit_unit();
        deserialize_unit visit_unit();
        deserialize_bool visit_bool(true);
        deserialize_u8 visit_u8(1);
        // This is also a valid error number.
        deserialize_u16 visit_u16(403);
        deserialize_u32 visit_u32(0x3332_3332);
        deserialize_u64 visit_u64(0x3634_3634_3634_3634);
        deserialize_i8 visit_i8(i8::MIN);
        deserialize_i16 visit_i16(i16::MIN);
        deserialize_i32 visit_i32(i32::MIN);
        deserialize_i64 visit_i64(i64::MIN);
        deserialize_f32 visit_f32(0.5);
        deserialize_f64 visit_f64(0.1);
        deserialize_char visit_char('c');
        deserialize_str visit_borrowed_str(TEXT);
        deserialize_string visit_borrowed_str(TEXT);
        deserialize_identifier visit_borrowed_str(TEXT);
        deserialize_bytes visit_borrowed_bytes(b"\xff");
        deserialize_byte_buf visit_borrowed_bytes(b"\xff");
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_option<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value> {
        if self.options_left == 0 {
            return visitor.visit_none();
        }
        self.options_left -= 1;
        let value = visitor.visit_some(&mut *self);
        self.options_left += 1;
        value
    }

    fn deserialize_seq<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value> {
        let left = usize::from(!self.lists.contains(&type_name::<V::Value>()));
        self.lists.push(type_name::<V::Value>());
        let value = visitor.visit_seq(Items { source: self, left });
        self.lists.pop();
        value
    }

    fn deserialize_map<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value> {
        // A struct with `serde(flatten)` does not list its fields.
        if type_name::<V::Value>() == type_name::<FoundMessage>() {
            let listed = Message::deserialize(self)?;
            let found = FoundMessage { queue: TEXT.into(), first_id: TEXT.into(), listed };
            return serde_json::to_value(found)?.deserialize_map(visitor);
        }
        visitor.visit_map(Items { source: self, left: 1 })
    }

    fn deserialize_tuple<V: Visitor<'static>>(self, left: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items { source: self, left })
    }

    fn deserialize_unit_struct<V: Visitor<'static>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'static>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'static>>(
        self,
        _: &str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(count, visitor)
    }

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'static>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let turn = self.turns.entry(type_name::<V::Value>()).or_default();
        if *turn == 0 {
            self.variants_left += variants.len();
        }
        if *turn < variants.len() {
            self.variants_left -= 1;
            self.is_new = true;
        }
        let name = variants[*turn % variants.len()];
        *turn += 1;
        visitor.visit_enum(Variant { source: self, name })
    }
}

struct Items<'a> {
    source: &'a mut Source,
    left: usize,
}

impl SeqAccess<'static> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'static>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.source).map(Some)
    }
}

impl MapAccess<'static> for Items<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'static>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'static>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.source)
    }
}

struct Variant<'a> {
    source: &'a mut Source,
    name: &'static str,
}

impl EnumAccess<'static> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'static>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(StrDeserializer::<Error>::new(self.name))?, self))
    }
}

impl VariantAccess<'static> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'static>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.source)
    }

    fn tuple_variant<V: Visitor<'static>>(self, count: usize, visitor: V) -> Result<V::Value> {
        self.source.deserialize_tuple(count, visitor)
    }

    fn struct_variant<V: Visitor<'static>>(self, fields: &[&str], visitor: V) -> Result<V::Value> {
        self.source.deserialize_tuple(fields.len(), visitor)
    }
}
