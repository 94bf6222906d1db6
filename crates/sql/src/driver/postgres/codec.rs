//! Converts values to and from PostgreSQL's wire formats.
//!
//! Scalar parameters are sent as text, so that the server converts them to any type that it
//! expects. Binary data, arrays and all results use the binary format.

use std::fmt::Write;

use bytes::{BufMut, BytesMut};
use tokio_postgres::types::{Format, FromSql, IsNull, Kind, ToSql, Type, to_sql_checked};

use crate::driver::{decimal, text_or_blob};
use crate::timestamp;
use crate::value::Value;

type Failure = Box<dyn std::error::Error + Sync + Send>;

/// The microseconds from 1970 to 2000, where PostgreSQL's timestamps start.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

#[derive(Debug)]
pub(super) struct Param<'a>(pub(super) &'a Value);

impl Param<'_> {
    /// Returns the type to declare. The server infers the type of a scalar from the statement.
    pub(super) fn declared_type(&self) -> Type {
        let Value::Array(values) = self.0 else { return Type::UNKNOWN };
        match values.iter().find(|value| !value.is_null()) {
            Some(Value::Blob(_)) => Type::BYTEA_ARRAY,
            Some(Value::Text(_)) => Type::TEXT_ARRAY,
            _ => Type::INT8_ARRAY,
        }
    }
}

impl ToSql for Param<'_> {
    fn to_sql(&self, ty: &Type, out: &mut BytesMut) -> Result<IsNull, Failure> {
        match self.0 {
            Value::Null => return Ok(IsNull::Yes),
            Value::Int(number) => write!(out, "{number}")?,
            Value::Float(number) => write!(out, "{number}")?,
            Value::Timestamp(micros) => write!(out, "{}+00", timestamp::text(*micros))?,
            Value::Text(text) => out.put_slice(text.as_bytes()),
            Value::Blob(bytes) => out.put_slice(bytes),
            Value::Array(values) => array(values, ty, out)?,
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        match self.0 {
            Value::Blob(_) | Value::Array(_) => Format::Binary,
            _ => Format::Text,
        }
    }

    to_sql_checked!();
}

fn is_text(ty: &Type) -> bool {
    [Type::TEXT, Type::VARCHAR, Type::BPCHAR, Type::NAME, Type::JSON, Type::UNKNOWN].contains(ty)
}

fn array(values: &[Value], ty: &Type, out: &mut BytesMut) -> Result<(), Failure> {
    let Kind::Array(member) = ty.kind() else {
        return Err(format!("an array is not a valid {ty}").into());
    };
    let bytes: usize = values.iter().map(|value| value.as_bytes().map_or(8, <[u8]>::len) + 5).sum();
    out.reserve(bytes + 20);
    // The header: dimensions, whether there are NULLs, element type, length and first index.
    out.put_i32(1);
    out.put_i32(values.iter().any(Value::is_null).into());
    out.put_u32(member.oid());
    out.put_i32(values.len().try_into()?);
    out.put_i32(1);
    for value in values {
        let start = out.len();
        out.put_i32(-1);
        if !value.is_null() {
            binary(value, member, out)?;
            let length = i32::try_from(out.len() - start - 4)?;
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        }
    }
    Ok(())
}

fn binary(value: &Value, ty: &Type, out: &mut BytesMut) -> Result<(), Failure> {
    match (value, value.as_bytes()) {
        (Value::Int(number), _) if *ty == Type::INT8 => out.put_i64(*number),
        (_, Some(bytes)) if *ty != Type::INT8 => out.put_slice(bytes),
        _ => return Err(format!("{} is not a valid {ty}", value.type_name()).into()),
    }
    Ok(())
}

pub(super) struct Column(pub(super) Value);

impl FromSql<'_> for Column {
    fn from_sql(ty: &Type, raw: &[u8]) -> Result<Self, Failure> {
        Ok(Self(match *ty {
            Type::BYTEA => raw.into(),
            Type::INT8 => i64::from_sql(ty, raw)?.into(),
            Type::INT4 => i32::from_sql(ty, raw)?.into(),
            Type::INT2 => Value::Int(i16::from_sql(ty, raw)?.into()),
            Type::OID => u32::from_sql(ty, raw)?.into(),
            Type::BOOL => bool::from_sql(ty, raw)?.into(),
            Type::FLOAT8 => f64::from_sql(ty, raw)?.into(),
            Type::FLOAT4 => Value::Float(f32::from_sql(ty, raw)?.into()),
            Type::NUMERIC => numeric(raw).ok_or("the number is not finite")?,
            Type::TIMESTAMP | Type::TIMESTAMPTZ => {
                Value::Timestamp(i64::from_be_bytes(raw.try_into()?).saturating_add(EPOCH_MICROS))
            }
            Type::JSONB => text_or_blob(raw.get(1..).unwrap_or_default().to_vec()),
            Type::UUID => Value::Text(uuid(u128::from_be_bytes(raw.try_into()?))),
            Type::VOID => Value::Null,
            _ if is_text(ty) || *ty == Type::CHAR || matches!(ty.kind(), Kind::Enum(_)) => {
                text_or_blob(raw.to_vec())
            }
            _ => return Err(format!("the type {ty} is not supported. Cast it to text").into()),
        }))
    }

    fn from_sql_null(_: &Type) -> Result<Self, Failure> {
        Ok(Self(Value::Null))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

fn uuid(bits: u128) -> String {
    let mut text = format!("{bits:032x}");
    for position in [20, 16, 12, 8] {
        text.insert(position, '-');
    }
    text
}

/// A `numeric` consists of 16-bit words: the number of digits, the exponent of the first digit, the
/// sign, the display scale, and then the digits in base 10,000.
fn numeric(raw: &[u8]) -> Option<Value> {
    let mut words = raw.as_chunks::<2>().0.iter().map(|word| i16::from_be_bytes(*word));
    let (_count, exponent, sign, _scale) =
        (words.next()?, words.next()?, words.next()?, words.next()?);
    let mut text = match sign {
        0 => "0".to_owned(),
        0x4000 => "-0".to_owned(),
        _ => return None,
    };
    for _ in 0..=exponent {
        write!(text, "{:04}", words.next().unwrap_or(0)).ok()?;
    }
    text.push('.');
    for _ in exponent..-1 {
        text.push_str("0000");
    }
    for digit in words {
        write!(text, "{digit:04}").ok()?;
    }
    decimal(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numerics_become_integers_where_possible() {
        let parse = |words: &[i16]| {
            numeric(&words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<_>>())
        };
        assert_eq!(parse(&[0, 0, 0, 0]), Some(Value::Int(0)));
        assert_eq!(parse(&[1, 2, 0x4000, 0, 12]), Some(Value::Int(-1_200_000_000)));
        assert_eq!(parse(&[2, 0, 0, 2, 3, 2500]), Some(Value::Float(3.25)));
        assert_eq!(parse(&[1, -2, 0, 5, 5000]), Some(Value::Float(0.000_05)));
        assert_eq!(parse(&[0, 0, -0x4000, 0]), None);
    }
}
