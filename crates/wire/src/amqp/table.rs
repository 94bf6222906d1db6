//! Field tables and arrays, with the type codes that `RabbitMQ` uses.
//!
//! A [`Table`] is validated when it is created, so reading its fields cannot fail.

use super::WireError;
use super::fields::{Fields, put_long, put_short};
use crate::binary::body::push_str32;

/// The maximum nesting depth of tables.
const DEPTH_MAX: usize = 64;
const TABLE: &str = "field table";

/// A table: names and values, in the order of the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Table<'a>(&'a [u8]);

/// A list of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct List<'a>(&'a [u8]);

/// A value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Field<'a> {
    /// `V`.
    Void,
    /// `t`.
    Bool(bool),
    /// An integer and its type tag: `b`, `B`, `s`, `u`, `I`, `i` or `l`.
    Int(u8, i64),
    /// `f`.
    Float(f32),
    /// `d`.
    Double(f64),
    /// `D`: the scale and the unscaled value.
    Decimal(u8, u32),
    /// `S`: text, mostly, but any bytes are allowed.
    Text(&'a [u8]),
    /// `x`.
    Bytes(&'a [u8]),
    /// `T`: seconds since 1970.
    Time(u64),
    /// `A`.
    List(List<'a>),
    /// `F`.
    Table(Table<'a>),
}

impl Field<'_> {
    /// Appends the type and the value.
    pub fn write(self, out: &mut Vec<u8>) {
        let mut put = |kind: u8, bytes: &[u8]| {
            out.push(kind);
            out.extend_from_slice(bytes);
        };
        match self {
            Field::Void => put(b'V', &[]),
            Field::Bool(value) => put(b't', &[u8::from(value)]),
            Field::Int(kind, number) => {
                let [.., b4, b5, b6, b7] = number.to_be_bytes();
                match kind {
                    b'b' | b'B' => put(kind, &[b7]),
                    b's' | b'u' => put(kind, &[b6, b7]),
                    b'I' | b'i' => put(kind, &[b4, b5, b6, b7]),
                    _ => put(b'l', &number.to_be_bytes()),
                }
            }
            Field::Float(number) => put(b'f', &number.to_be_bytes()),
            Field::Double(number) => put(b'd', &number.to_be_bytes()),
            Field::Decimal(places, digits) => {
                put(b'D', &[places]);
                out.extend_from_slice(&digits.to_be_bytes());
            }
            Field::Time(seconds) => put(b'T', &seconds.to_be_bytes()),
            Field::Text(bytes) => {
                out.push(b'S');
                put_long(out, bytes);
            }
            Field::Bytes(bytes) => {
                out.push(b'x');
                put_long(out, bytes);
            }
            Field::List(list) => {
                out.push(b'A');
                push_str32(out, |out| list.iter().for_each(|field| field.write(out)));
            }
            Field::Table(table) => {
                out.push(b'F');
                TableWriter::write(out, |writer| {
                    for (name, field) in table.entries() {
                        writer.add_entry(name, field);
                    }
                });
            }
        }
    }

    /// Returns the value as an integer, if it is one.
    pub fn whole(&self) -> Option<i64> {
        if let Self::Int(_, number) = self { Some(*number) } else { None }
    }
}

impl<'a> Fields<'a> {
    /// Reads and validates a table.
    pub(super) fn table(&mut self) -> Result<Table<'a>, WireError> {
        Table::new(self.long()?)
    }
}

fn value<'a>(fields: &mut Fields<'a>) -> Result<Field<'a>, WireError> {
    let kind = fields.u8()?;
    let int = |number: i64| Field::Int(kind, number);
    Ok(match kind {
        b'V' => Field::Void,
        b't' => Field::Bool(fields.u8()? != 0),
        b'b' => int(i8::from_be_bytes(fields.array()?).into()),
        b'B' => int(fields.u8()?.into()),
        b's' => int(i16::from_be_bytes(fields.array()?).into()),
        b'u' => int(fields.u16()?.into()),
        b'I' => int(i32::from_be_bytes(fields.array()?).into()),
        b'i' => int(fields.u32()?.into()),
        // `RabbitMQ` reads both as signed, and writes `l`.
        b'l' | b'L' => Field::Int(b'l', i64::from_be_bytes(fields.array()?)),
        b'f' => Field::Float(f32::from_be_bytes(fields.array()?)),
        b'd' => Field::Double(f64::from_be_bytes(fields.array()?)),
        b'D' => Field::Decimal(fields.u8()?, fields.u32()?),
        b'S' => Field::Text(fields.long()?),
        b'x' => Field::Bytes(fields.long()?),
        b'T' => Field::Time(fields.u64()?),
        b'A' => Field::List(List(fields.long()?)),
        b'F' => Field::Table(Table(fields.long()?)),
        _ => return Err(fields.cut_off()),
    })
}

/// Validates the contents of a value.
fn check(field: Field<'_>, depth: usize) -> Result<(), WireError> {
    if depth == 0 {
        return Err(WireError::Syntax("field table (nested too deeply)"));
    }
    let (Field::List(List(bytes)) | Field::Table(Table(bytes))) = field else { return Ok(()) };
    let mut fields = Fields::new(bytes, TABLE);
    while !fields.left.is_empty() {
        if matches!(field, Field::Table(_)) {
            fields.short()?;
        }
        check(value(&mut fields)?, depth - 1)?;
    }
    Ok(())
}

impl<'a> Table<'a> {
    /// Validates an encoded table without its length prefix.
    pub fn new(bytes: &'a [u8]) -> Result<Self, WireError> {
        check(Field::Table(Self(bytes)), DEPTH_MAX)?;
        Ok(Self(bytes))
    }

    /// Its bytes, without their length.
    pub fn bytes(&self) -> &'a [u8] {
        self.0
    }

    /// Returns true if nothing stands there.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Names and values, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&'a str, Field<'a>)> + use<'a> {
        let mut fields = Fields::new(self.0, TABLE);
        std::iter::from_fn(move || Some((fields.any_text().ok()?, value(&mut fields).ok()?)))
    }

    /// Like [`Self::iter`], with the names as they were sent.
    pub fn entries(&self) -> impl Iterator<Item = (&'a [u8], Field<'a>)> + use<'a> {
        let mut fields = Fields::new(self.0, TABLE);
        std::iter::from_fn(move || Some((fields.short().ok()?, value(&mut fields).ok()?)))
    }

    /// The first value of that name.
    pub fn get(&self, name: &str) -> Option<Field<'a>> {
        self.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
    }
}

impl<'a> List<'a> {
    /// Checks encoded values, which do not include their total length.
    pub fn new(bytes: &'a [u8]) -> Result<Self, WireError> {
        check(Field::List(Self(bytes)), DEPTH_MAX)?;
        Ok(Self(bytes))
    }

    /// The tables among the values.
    pub fn tables(&self) -> impl Iterator<Item = Table<'a>> + use<'a> {
        self.iter()
            .filter_map(|field| if let Field::Table(table) = field { Some(table) } else { None })
    }

    /// The values, in order.
    pub fn iter(&self) -> impl Iterator<Item = Field<'a>> + use<'a> {
        let mut fields = Fields::new(self.0, TABLE);
        std::iter::from_fn(move || value(&mut fields).ok())
    }
}

/// Writes the fields of one table.
#[derive(Debug)]
pub struct TableWriter<'o>(&'o mut Vec<u8>);

impl TableWriter<'_> {
    /// Writes a table with its length.
    pub fn write(out: &mut Vec<u8>, fill: impl FnOnce(&mut TableWriter<'_>)) {
        push_str32(out, |out| fill(&mut TableWriter(out)));
    }

    /// Adds a field.
    pub fn add(&mut self, name: &str, field: Field<'_>) -> &mut Self {
        self.add_entry(name.as_bytes(), field)
    }

    /// Adds a field whose name need not be UTF-8.
    pub fn add_entry(&mut self, name: &[u8], field: Field<'_>) -> &mut Self {
        put_short(self.0, name);
        field.write(self.0);
        self
    }

    /// Adds the fields of another table.
    pub fn all(&mut self, table: Table<'_>) -> &mut Self {
        self.0.extend_from_slice(table.0);
        self
    }

    /// Adds a table.
    pub fn table(&mut self, name: &str, fill: impl FnOnce(&mut TableWriter<'_>)) -> &mut Self {
        put_short(self.0, name.as_bytes());
        self.0.push(b'F');
        Self::write(self.0, fill);
        self
    }

    /// Adds a list of tables, one for each item.
    pub fn tables<T>(
        &mut self,
        name: &str,
        items: impl IntoIterator<Item = T>,
        mut fill: impl FnMut(&mut TableWriter<'_>, T),
    ) -> &mut Self {
        put_short(self.0, name.as_bytes());
        self.0.push(b'A');
        push_str32(self.0, |out| {
            for item in items {
                out.push(b'F');
                Self::write(out, |table| fill(table, item));
            }
        });
        self
    }

    /// Adds a list of strings.
    pub fn texts(&mut self, name: &str, texts: &[&[u8]]) -> &mut Self {
        put_short(self.0, name.as_bytes());
        self.0.push(b'A');
        push_str32(self.0, |out| {
            for text in texts {
                Field::Text(text).write(out);
            }
        });
        self
    }
}
