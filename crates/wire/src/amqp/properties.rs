//! The content header of a message: its body size and its properties.

use super::WireError;
use super::fields::{Fields, put_long, put_short};
use super::frame::{self, FrameKind};
use super::table::Table;

const HEADER: &str = "content header";
/// The class that messages belong to.
const BASIC: u16 = 60;

/// A header frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContentHeader<'a> {
    /// The size of the body that follows, in bytes.
    pub body_size: u64,
    /// The message properties.
    pub basic: Basic<'a>,
}

macro_rules! properties {
    ($($(#[$doc:meta])* $name:ident: $kind:ty, $bit:literal, $read:ident, $write:ident;)*) => {
        /// The properties of a message, all of which are optional.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        pub struct Basic<'a> {
            $($(#[$doc])* pub $name: Option<$kind>,)*
        }

        impl<'a> Basic<'a> {
            fn read(fields: &mut Fields<'a>) -> Result<Self, WireError> {
                let flags = fields.u16()?;
                if flags & 1 != 0 {
                    return Err(fields.cut_off());
                }
                let mut basic = Self::default();
                $(if flags & (1 << $bit) != 0 {
                    basic.$name = Some(fields.$read()?);
                })*
                Ok(basic)
            }

            fn write(&self, out: &mut Vec<u8>) {
                let mut flags = 0_u16;
                $(if self.$name.is_some() {
                    flags |= 1 << $bit;
                })*
                out.extend_from_slice(&flags.to_be_bytes());
                $(if let Some(value) = self.$name {
                    $write(out, value);
                })*
            }
        }
    };
}

properties! {
    /// MIME type.
    content_type: &'a str, 15, any_text, put_text;
    /// MIME encoding.
    content_encoding: &'a str, 14, any_text, put_text;
    /// Headers.
    headers: Table<'a>, 13, table, put_table;
    /// 1 for a transient message, 2 for a persistent one.
    delivery_mode: u8, 12, u8, put_u8;
    /// Higher ones come first.
    priority: u8, 11, u8, put_u8;
    /// Matches a reply to its request.
    correlation_id: &'a [u8], 10, short, put_short;
    /// Where a reply should go.
    reply_to: &'a str, 9, any_text, put_text;
    /// The TTL in milliseconds, as a decimal string.
    expiration: &'a str, 8, any_text, put_text;
    /// The application's own id.
    message_id: &'a str, 7, any_text, put_text;
    /// Seconds since 1970.
    timestamp: u64, 6, u64, put_u64;
    /// The message type.
    kind: &'a str, 5, any_text, put_text;
    /// The user who publishes it.
    user_id: &'a str, 4, any_text, put_text;
    /// The application that publishes it.
    app_id: &'a str, 3, any_text, put_text;
    /// Deprecated by the specification.
    cluster_id: &'a str, 2, any_text, put_text;
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_short(out, text.as_bytes());
}

fn put_u8(out: &mut Vec<u8>, number: u8) {
    out.push(number);
}

fn put_u64(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(&number.to_be_bytes());
}

fn put_table(out: &mut Vec<u8>, table: Table<'_>) {
    put_long(out, table.bytes());
}

impl<'a> ContentHeader<'a> {
    /// Parses the payload of a header frame.
    #[inline]
    pub fn read(payload: &'a [u8]) -> Result<Self, WireError> {
        // Most messages set only the delivery mode.
        if let [0, 60, _, _, size @ .., 0x10, 0, delivery_mode] = payload
            && let Ok(size) = size.try_into()
        {
            let basic = Basic { delivery_mode: Some(*delivery_mode), ..Basic::default() };
            return Ok(Self { body_size: u64::from_be_bytes(size), basic });
        }
        Self::read_all(payload)
    }

    fn read_all(payload: &'a [u8]) -> Result<Self, WireError> {
        let mut fields = Fields::new(payload, HEADER);
        let (class, _weight, body_size) = (fields.u16()?, fields.u16()?, fields.u64()?);
        if class != BASIC {
            return Err(fields.cut_off());
        }
        Ok(Self { body_size, basic: Basic::read(&mut fields)? })
    }

    /// Writes the frame of a message that has no property other than the delivery mode.
    #[inline]
    pub fn write_plain(out: &mut Vec<u8>, channel: u16, body_size: u64, delivery_mode: Option<u8>) {
        let [c0, c1] = channel.to_be_bytes();
        let [s0, s1, s2, s3, s4, s5, s6, s7] = body_size.to_be_bytes();
        match delivery_mode {
            Some(mode) => out.extend_from_slice(&[
                2, c0, c1, 0, 0, 0, 15, 0, 60, 0, 0, s0, s1, s2, s3, s4, s5, s6, s7, 0x10, 0, mode,
                0xce,
            ]),
            None => out.extend_from_slice(&[
                2, c0, c1, 0, 0, 0, 14, 0, 60, 0, 0, s0, s1, s2, s3, s4, s5, s6, s7, 0, 0, 0xce,
            ]),
        }
    }

    /// Writes the frame.
    pub fn write(&self, out: &mut Vec<u8>, channel: u16) {
        frame::write(out, FrameKind::Header, channel, |out| {
            out.extend_from_slice(&BASIC.to_be_bytes());
            out.extend_from_slice(&[0; 2]);
            out.extend_from_slice(&self.body_size.to_be_bytes());
            self.basic.write(out);
        });
    }
}

/// The properties of a message in their encoded form, indexed by their flag bits.
#[derive(Debug, Clone, Copy, Default)]
pub struct RawProperties<'a>([Option<&'a [u8]>; 16]);

impl<'a> RawProperties<'a> {
    /// The position of the property flags in the payload of a header frame.
    pub const OFFSET: usize = 12;
    /// The flag bit of `headers`.
    pub const HEADERS: usize = 13;
    /// The flag bit of `reply_to`.
    pub const REPLY_TO: usize = 9;
    /// The flag bit of `expiration`.
    pub const EXPIRATION: usize = 8;

    /// Splits the property flags and the properties that follow them.
    pub fn read(bytes: &'a [u8]) -> Result<Self, WireError> {
        let (mut fields, mut raw) = (Fields::new(bytes, HEADER), Self::default());
        let flags = fields.u16()?;
        for bit in (2..16).rev().filter(|bit| flags >> bit & 1 == 1) {
            let start = fields.left;
            match bit {
                Self::HEADERS => fields.long()?,
                11 | 12 => fields.take(1)?,
                6 => fields.take(8)?,
                _ => fields.short()?,
            };
            if let Some(slot) = raw.0.get_mut(bit) {
                *slot = start.get(..start.len() - fields.left.len());
            }
        }
        Ok(raw)
    }

    /// Removes the property with this flag bit.
    pub fn remove(&mut self, bit: usize) {
        self.0.get_mut(bit).map(Option::take);
    }

    /// Adds the properties of `other` that are missing here.
    #[must_use]
    pub fn or(mut self, other: Self) -> Self {
        for (own, other) in self.0.iter_mut().zip(other.0) {
            *own = own.or(other);
        }
        self
    }

    /// Appends the property flags and the properties.
    pub fn write(&self, out: &mut Vec<u8>) {
        let flags = self.0.iter().rev().fold(0_u16, |all, it| all << 1 | u16::from(it.is_some()));
        out.extend_from_slice(&flags.to_be_bytes());
        for bytes in self.0.iter().rev().flatten() {
            out.extend_from_slice(bytes);
        }
    }
}
