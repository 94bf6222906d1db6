//! The arguments of a call on the wire: the fields of its struct, in order and without their names.
//!
//! A struct with fields is a `MessagePack` array, and a unit struct is nil. Each field is encoded
//! like any other value. This also keeps the codec from being compiled again for every call.

use rmp_serde::decode::{Error as DecodeError, ReadRefReader};
use rmp_serde::encode::Error as EncodeError;
use serde::de::{DeserializeSeed, SeqAccess, Visitor};
use serde::ser::{Impossible, SerializeStruct};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const NIL: u8 = 0xc0;

/// Returns the first byte of an array, or `None` if that would need more than one byte.
fn array_marker(length: usize) -> Option<u8> {
    u8::try_from(length).ok().filter(|it| *it < 16).map(|it| 0x90 | it)
}

/// Encodes a call. A failure is a bug, and is logged.
pub(crate) fn encode(call: &impl Serialize) -> Option<Vec<u8>> {
    // Most calls fit, so the buffer need not grow step by step.
    call.serialize(Writer(Vec::with_capacity(256))).inspect_err(log_encode_error).ok()
}

/// Decodes a call from another node, and logs a failure.
pub(crate) fn decode<'a, C: Deserialize<'a>>(bytes: &'a [u8]) -> Option<C> {
    C::deserialize(Reader(bytes)).inspect_err(log_decode_error).ok()
}

fn log_encode_error(error: &EncodeError) {
    tracing::error!(%error, "cannot encode a call for a shard");
}

fn log_decode_error(error: &DecodeError) {
    tracing::error!(%error, "cannot decode a call from a shard");
}

fn not_a_call() -> EncodeError {
    EncodeError::InvalidDataModel("a call must be a struct with at most 15 fields")
}

struct Writer(Vec<u8>);

/// Defines the methods for the types that cannot be a call.
macro_rules! rejected {
    ($($method:ident$(<$value:ident>)?($($argument:ty),*) -> $result:ident;)*) => {$(
        fn $method$(<$value: ?Sized>)?(
            self,
            $(_: $argument),*
        ) -> Result<Self::$result, EncodeError> {
            Err(not_a_call())
        }
    )*};
}

impl Serializer for Writer {
    type Ok = Vec<u8>;
    type Error = EncodeError;
    type SerializeStruct = Self;
    type SerializeSeq = Impossible<Vec<u8>, EncodeError>;
    type SerializeTuple = Self::SerializeSeq;
    type SerializeTupleStruct = Self::SerializeSeq;
    type SerializeTupleVariant = Self::SerializeSeq;
    type SerializeMap = Self::SerializeSeq;
    type SerializeStructVariant = Self::SerializeSeq;

    fn serialize_unit_struct(self, _: &'static str) -> Result<Vec<u8>, EncodeError> {
        Ok(vec![NIL])
    }

    fn serialize_struct(mut self, _: &'static str, length: usize) -> Result<Self, EncodeError> {
        self.0.push(array_marker(length).ok_or_else(not_a_call)?);
        Ok(self)
    }

    rejected! {
        serialize_bool(bool) -> Ok;
        serialize_i8(i8) -> Ok;
        serialize_i16(i16) -> Ok;
        serialize_i32(i32) -> Ok;
        serialize_i64(i64) -> Ok;
        serialize_u8(u8) -> Ok;
        serialize_u16(u16) -> Ok;
        serialize_u32(u32) -> Ok;
        serialize_u64(u64) -> Ok;
        serialize_f32(f32) -> Ok;
        serialize_f64(f64) -> Ok;
        serialize_char(char) -> Ok;
        serialize_str(&str) -> Ok;
        serialize_bytes(&[u8]) -> Ok;
        serialize_none() -> Ok;
        serialize_some<T>(&T) -> Ok;
        serialize_unit() -> Ok;
        serialize_unit_variant(&str, u32, &str) -> Ok;
        serialize_newtype_struct<T>(&str, &T) -> Ok;
        serialize_newtype_variant<T>(&str, u32, &str, &T) -> Ok;
        serialize_seq(Option<usize>) -> SerializeSeq;
        serialize_tuple(usize) -> SerializeSeq;
        serialize_tuple_struct(&str, usize) -> SerializeSeq;
        serialize_tuple_variant(&str, u32, &str, usize) -> SerializeSeq;
        serialize_map(Option<usize>) -> SerializeSeq;
        serialize_struct_variant(&str, u32, &str, usize) -> SerializeSeq;
    }
}

impl SerializeStruct for Writer {
    type Ok = Vec<u8>;
    type Error = EncodeError;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        _: &'static str,
        value: &T,
    ) -> Result<(), EncodeError> {
        rmp_serde::encode::write_named(&mut self.0, value)
    }

    fn end(self) -> Result<Vec<u8>, EncodeError> {
        Ok(self.0)
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Deserializer<'a> for Reader<'a> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.0 == [NIL] { visitor.visit_unit() } else { Err(DecodeError::LengthMismatch(0)) }
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(Fields::open(self.0, names.len())?)
    }

    serde::forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

struct Fields<'a>(rmp_serde::Deserializer<ReadRefReader<'a, [u8]>>);

impl<'a> Fields<'a> {
    fn open(bytes: &'a [u8], count: usize) -> Result<Self, DecodeError> {
        let rest = array_marker(count).and_then(|marker| bytes.strip_prefix(&[marker]));
        let rest =
            rest.ok_or_else(|| DecodeError::Syntax(format!("expected {count} arguments")))?;
        Ok(Self(rmp_serde::Deserializer::from_read_ref(rest)))
    }
}

impl<'a> SeqAccess<'a> for Fields<'a> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'a>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DecodeError> {
        seed.deserialize(&mut self.0).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Limit {
        max: u8,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Resize<'a> {
        queue: &'a str,
        limit: Limit,
    }

    #[test]
    fn only_the_arguments_themselves_have_no_names() {
        let (call, bytes) =
            (Resize { queue: "q", limit: Limit { max: 7 } }, b"\x92\xa1q\x81\xa3max\x07");
        assert_eq!(super::encode(&call).unwrap(), bytes);
        assert_eq!(super::decode(bytes), Some(call));
    }

    #[test]
    fn a_call_with_other_arguments_is_rejected() {
        for bytes in
            [&b""[..], b"\xc0", b"\x91\xa1q", b"\x92\xa1q", b"\x93\xa1q\x81\xa3max\x07\x01"]
        {
            assert_eq!(super::decode::<Resize<'_>>(bytes), None, "{bytes:?}");
        }
    }
}
