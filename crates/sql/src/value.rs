//! Parameters and result rows.

use bytes::Bytes;

use crate::error::{Error, ErrorKind};

/// A parameter, or the value of a column.
///
/// PostgreSQL converts a parameter to the type that it expects, as it does with a quoted literal.
/// The elements of an array must match their type more closely: `Int` for integers and booleans,
/// `Float` for `float8`, and `Text` or `Blob` for text, JSON and `bytea`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// `NULL`.
    Null,
    /// An integer, a boolean (0 or 1), or a decimal number without a fraction.
    Int(i64),
    /// Any other number.
    Float(f64),
    /// Text or JSON.
    Text(String),
    /// Binary data.
    Blob(Bytes),
    /// Microseconds since the Unix epoch. MySQL sessions use UTC. SQLite and Turso have no such
    /// type: they store it as the text `YYYY-MM-DD HH:MM:SS.SSSSSS` and return it as `Text`.
    Timestamp(i64),
    /// An array of integers, texts or blobs, as in `= ANY($1)`. Only PostgreSQL supports it.
    Array(Vec<Value>),
}

impl Value {
    /// Returns whether the value is `NULL`.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns the value if it is an integer.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the value if it is text, or binary data that is valid UTF-8.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Blob(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// Returns the bytes of binary data or text.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Text(text) => Some(text.as_bytes()),
            Self::Blob(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the bytes of binary data or text without copying them.
    pub fn into_bytes(self) -> Option<Bytes> {
        match self {
            Self::Text(text) => Some(text.into()),
            Self::Blob(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the name of the value's type, for errors.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "NULL",
            Self::Int(_) => "an integer",
            Self::Float(_) => "a floating-point number",
            Self::Text(_) => "text",
            Self::Blob(_) => "binary data",
            Self::Timestamp(_) => "a timestamp",
            Self::Array(_) => "an array",
        }
    }
}

macro_rules! value_from {
    ($($from:ty => $variant:ident),*) => {$(
        impl From<$from> for Value {
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}

value_from!(bool => Int, u8 => Int, u16 => Int, i32 => Int, u32 => Int, i64 => Int, f64 => Float);
value_from!(&str => Text, &String => Text, String => Text, Vec<u8> => Blob, Bytes => Blob);

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Blob(Bytes::copy_from_slice(bytes))
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// One row of a result. Columns are numbered from 0, in the order of the query.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Row(pub(crate) Vec<Value>);

impl Row {
    /// Returns the values of all columns.
    pub fn values(&self) -> &[Value] {
        &self.0
    }

    /// Returns the values of all columns without copying them.
    pub fn into_values(self) -> Vec<Value> {
        self.0
    }

    /// Returns the value of a column, or `NULL` if the row has no such column.
    pub fn get(&self, column: usize) -> &Value {
        static NULL: Value = Value::Null;
        self.0.get(column).unwrap_or(&NULL)
    }

    /// Removes the value of a column and leaves `NULL` in its place.
    pub fn take(&mut self, column: usize) -> Value {
        self.0.get_mut(column).map_or(Value::Null, |value| std::mem::replace(value, Value::Null))
    }

    /// Returns a column that must be an integer.
    pub fn int(&self, column: usize) -> Result<i64, Error> {
        self.get(column).as_int().ok_or_else(|| self.mismatch(column, "an integer"))
    }

    /// Returns a column that must be text.
    pub fn text(&self, column: usize) -> Result<&str, Error> {
        self.get(column).as_text().ok_or_else(|| self.mismatch(column, "text"))
    }

    /// Returns a column that must be binary data or text.
    pub fn bytes(&self, column: usize) -> Result<&[u8], Error> {
        self.get(column).as_bytes().ok_or_else(|| self.mismatch(column, "binary data"))
    }

    /// Returns a column that must be an integer or `NULL`.
    pub fn opt_int(&self, column: usize) -> Result<Option<i64>, Error> {
        (!self.get(column).is_null()).then(|| self.int(column)).transpose()
    }

    /// Returns a column that must be text or `NULL`.
    pub fn opt_text(&self, column: usize) -> Result<Option<&str>, Error> {
        (!self.get(column).is_null()).then(|| self.text(column)).transpose()
    }

    fn mismatch(&self, column: usize, expected: &str) -> Error {
        let (number, found) = (column + 1, self.get(column).type_name());
        let message = format!("column {number} of the result is {found}, not {expected}");
        Error::new(ErrorKind::Invalid, message)
    }
}
