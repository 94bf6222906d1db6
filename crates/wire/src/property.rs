//! The table of message properties: the form of each, and its name in every interface.
//!
//! An adapter that uses names can loop over [`TABLE`], and convert its values to and from
//! [`Property`]. Headers have no row, because each has its own name and type.

use crate::binary::{Property, Tag};

/// A property.
#[derive(Debug)]
#[non_exhaustive]
pub struct Row {
    /// Its tag in the binary protocol.
    pub tag: Tag,
    /// The form of its value.
    pub form: Form,
    /// Its name in the manual.
    pub title: &'static str,
    /// Its description in the `OpenAPI` document.
    pub about: &'static str,
    /// Its option in the text protocol.
    pub text: &'static str,
    /// Its field in JSON.
    pub json: &'static str,
    /// Its HTTP header. A property without one cannot be published over HTTP.
    pub header: Option<&'static str>,
    /// Its place in AMQP.
    pub amqp: Carrier,
    /// Its place in MQTT 5.
    pub mqtt: Carrier,
    /// Its column in an outbox table.
    pub sql: Option<&'static str>,
}

/// The form of a property's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// UTF-8.
    Text,
    /// Any bytes.
    Bytes,
    /// A time in Unix milliseconds.
    Time,
    /// A duration in milliseconds.
    Duration,
    /// A number, which [`priority`] limits.
    Priority,
}

/// The place of a property in a protocol that has fields of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carrier {
    /// The protocol does not have it.
    None,
    /// A field that the adapter translates itself. The text describes it for the manual.
    Own(&'static str),
    /// The header or user property with this name.
    Header(&'static str),
    /// Like `Header`, but only in a delivery. From a publisher, it is an ordinary header.
    DeliveryHeader(&'static str),
}

/// The value of a property, without its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar<'a> {
    /// Text or bytes.
    Bytes(&'a [u8]),
    /// A time, a duration or a priority.
    Number(u64),
}

/// All properties, in the order in which the text protocol delivers them.
pub const TABLE: &[Row] = &[
    Row {
        tag: Tag::ContentType,
        form: Form::Text,
        title: "Content type",
        about: "The MIME type of the payload.",
        text: "content_type",
        json: "content_type",
        header: Some("Content-Type"),
        amqp: Carrier::Own("`content_type`"),
        mqtt: Carrier::Own("Content Type"),
        sql: Some("content_type"),
    },
    Row {
        tag: Tag::ContentEncoding,
        form: Form::Text,
        title: "Content encoding",
        about: "The encoding of the payload, such as `gzip`.",
        text: "content_encoding",
        json: "content_encoding",
        header: Some("Content-Encoding"),
        amqp: Carrier::Own("`content_encoding`"),
        mqtt: Carrier::DeliveryHeader("content-encoding"),
        sql: None,
    },
    Row {
        tag: Tag::CorrelationId,
        form: Form::Bytes,
        title: "Correlation ID",
        about: "An identifier that matches a reply to its request.",
        text: "correlation_id",
        json: "correlation_id",
        header: Some("Courant-Correlation-Id"),
        amqp: Carrier::Own("`correlation_id`"),
        mqtt: Carrier::Own("Correlation Data"),
        sql: None,
    },
    Row {
        tag: Tag::ReplyTo,
        form: Form::Text,
        title: "Reply address",
        about: "The destination for a reply.",
        text: "reply_to",
        json: "reply_to",
        header: Some("Courant-Reply-To"),
        amqp: Carrier::Own("`reply_to`"),
        mqtt: Carrier::Own("Response Topic"),
        sql: None,
    },
    Row {
        tag: Tag::AppId,
        form: Form::Text,
        title: "Publishing application",
        about: "The name of the publishing application.",
        text: "app_id",
        json: "app_id",
        header: Some("Courant-App-Id"),
        amqp: Carrier::Own("`app_id`"),
        mqtt: Carrier::DeliveryHeader("app-id"),
        sql: None,
    },
    Row {
        tag: Tag::UserId,
        form: Form::Text,
        title: "Publishing user (only AMQP sets it)",
        about: "The user who published the message. Only AMQP can set it.",
        text: "user_id",
        json: "user_id",
        header: None,
        amqp: Carrier::Own("`user_id`"),
        mqtt: Carrier::DeliveryHeader("user-id"),
        sql: None,
    },
    Row {
        tag: Tag::OrderingKey,
        form: Form::Bytes,
        title: "Ordering key",
        about: "Messages with the same ordering key are processed one at a time, in order.",
        text: "ordering",
        json: "ordering_key",
        header: Some("Courant-Ordering-Key"),
        amqp: Carrier::Header("x-ordering-key"),
        mqtt: Carrier::Header("x-ordering-key"),
        sql: Some("ordering_key"),
    },
    Row {
        tag: Tag::DedupKey,
        form: Form::Bytes,
        title: "Deduplication key",
        about: "The deduplication key. Another message with the same key and destination is \
                not published within the queue's `dedup_window`, which is five minutes by \
                default. The response then has the ID of the first message.",
        text: "dedup",
        json: "dedup_key",
        header: Some("Courant-Dedup-Key"),
        amqp: Carrier::Header("x-dedup-key"),
        mqtt: Carrier::Header("x-dedup-key"),
        sql: Some("dedup_key"),
    },
    Row {
        tag: Tag::Priority,
        form: Form::Priority,
        title: "Priority",
        about: "The priority, from 0 to 255. A larger value is reduced to 255. Higher \
                priorities are delivered first, up to the queue's `max_priority` setting, \
                which is 31 by default.",
        text: "priority",
        json: "priority",
        header: Some("Courant-Priority"),
        amqp: Carrier::Own("`priority`"),
        mqtt: Carrier::Header("x-priority"),
        sql: Some("priority"),
    },
    Row {
        tag: Tag::Timestamp,
        form: Form::Time,
        title: "Publisher's timestamp",
        about: "A timestamp set by the publisher, in Unix milliseconds.",
        text: "timestamp",
        json: "timestamp",
        header: Some("Courant-Timestamp"),
        amqp: Carrier::Own("`timestamp`, in seconds"),
        mqtt: Carrier::DeliveryHeader("timestamp"),
        sql: None,
    },
    Row {
        tag: Tag::TimeToLive,
        form: Form::Duration,
        title: "Time to live",
        about: "The time to live, such as `30s`. A number means seconds.",
        text: "ttl",
        json: "ttl",
        header: Some("Courant-Ttl"),
        amqp: Carrier::Own("`expiration`"),
        mqtt: Carrier::Own("Message Expiry Interval, in seconds"),
        sql: Some("ttl_ms"),
    },
    Row {
        tag: Tag::Delay,
        form: Form::Duration,
        title: "Delay",
        about: "Delays delivery by this duration, such as `30s`. A number means seconds. It \
                cannot be combined with `deliver_at`.",
        text: "delay",
        json: "delay",
        header: Some("Courant-Delay"),
        amqp: Carrier::Own("Header `x-delay`"),
        mqtt: Carrier::Header("x-delay"),
        sql: None,
    },
    Row {
        tag: Tag::DeliverAt,
        form: Form::Time,
        title: "Delivery time",
        about: "The earliest delivery time, in Unix milliseconds.",
        text: "deliver_at",
        json: "deliver_at",
        header: Some("Courant-Deliver-At"),
        amqp: Carrier::None,
        mqtt: Carrier::None,
        sql: Some("deliver_at"),
    },
];

/// Limits a priority to 255.
pub fn priority(number: u64) -> u8 {
    u8::try_from(number).unwrap_or(u8::MAX)
}

impl Form {
    /// Returns true if its values are numbers.
    pub fn is_number(self) -> bool {
        !matches!(self, Self::Text | Self::Bytes)
    }
}

impl Row {
    /// Returns the property with a value, or `None` if that does not have its form.
    #[inline]
    pub fn property<'a>(&self, value: Scalar<'a>) -> Option<Property<'a>> {
        let (bytes, number) = match value {
            Scalar::Bytes(bytes) => (Some(bytes), None),
            Scalar::Number(number) => (None, Some(number)),
        };
        let text = || std::str::from_utf8(bytes?).ok();
        Some(match self.tag {
            Tag::Header => return None,
            Tag::ContentType => Property::ContentType(text()?),
            Tag::ContentEncoding => Property::ContentEncoding(text()?),
            Tag::CorrelationId => Property::CorrelationId(bytes?),
            Tag::ReplyTo => Property::ReplyTo(text()?),
            Tag::Timestamp => Property::Timestamp(number?),
            Tag::AppId => Property::AppId(text()?),
            Tag::UserId => Property::UserId(text()?),
            Tag::TimeToLive => Property::TimeToLive(number?),
            Tag::Priority => Property::Priority(priority(number?)),
            Tag::OrderingKey => Property::OrderingKey(bytes?),
            Tag::Delay => Property::Delay(number?),
            Tag::DeliverAt => Property::DeliverAt(number?),
            Tag::DedupKey => Property::DedupKey(bytes?),
        })
    }

    /// Like [`Self::property`], for a value that is written as text. A number is decimal.
    pub fn parse<'a>(&self, text: &'a [u8]) -> Option<Property<'a>> {
        self.property(if self.form.is_number() {
            Scalar::Number(std::str::from_utf8(text).ok()?.parse().ok()?)
        } else {
            Scalar::Bytes(text)
        })
    }
}

impl<'a> Scalar<'a> {
    /// Returns the value of a property, or `None` for a header.
    #[inline]
    pub fn of(property: Property<'a>) -> Option<Self> {
        Some(match property {
            Property::Header(_) => return None,
            Property::ContentType(text)
            | Property::ContentEncoding(text)
            | Property::ReplyTo(text)
            | Property::AppId(text)
            | Property::UserId(text) => Self::Bytes(text.as_bytes()),
            Property::CorrelationId(bytes)
            | Property::OrderingKey(bytes)
            | Property::DedupKey(bytes) => Self::Bytes(bytes),
            Property::Timestamp(number)
            | Property::TimeToLive(number)
            | Property::Delay(number)
            | Property::DeliverAt(number) => Self::Number(number),
            Property::Priority(priority) => Self::Number(priority.into()),
        })
    }

    /// Returns the value as text. Bytes that are not UTF-8 are replaced.
    pub fn to_text(self) -> std::borrow::Cow<'a, str> {
        match self {
            Self::Bytes(bytes) => String::from_utf8_lossy(bytes),
            Self::Number(number) => number.to_string().into(),
        }
    }
}
