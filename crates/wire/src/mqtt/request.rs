//! Decodes the packets that a client sends.

use super::fields::Fields;
use super::property::{Properties, id, set};
use super::{Packet, Version, WireError, reason};

const OF_CONNECT: u64 = set(&[
    id::SESSION_EXPIRY,
    id::RECEIVE_MAX,
    id::PACKET_BYTES_MAX,
    id::TOPIC_ALIAS_MAX,
    id::REQUEST_RESPONSE_INFORMATION,
    id::PROBLEM_INFORMATION,
    id::USER,
    id::AUTH_METHOD,
    id::AUTH_DATA,
]);
const OF_MESSAGE: u64 = set(&[
    id::PAYLOAD_FORMAT,
    id::MESSAGE_EXPIRY,
    id::CONTENT_TYPE,
    id::RESPONSE_TOPIC,
    id::CORRELATION_DATA,
    id::USER,
]);
const OF_WILL: u64 = OF_MESSAGE | set(&[id::WILL_DELAY]);
const OF_PUBLISH: u64 = OF_MESSAGE | set(&[id::TOPIC_ALIAS]);
const OF_ANSWER: u64 = set(&[id::REASON, id::USER]);
const OF_SUBSCRIBE: u64 = set(&[id::SUBSCRIPTION_ID, id::USER]);
const OF_UNSUBSCRIBE: u64 = set(&[id::USER]);
const OF_DISCONNECT: u64 = set(&[id::SESSION_EXPIRY, id::REASON, id::USER]);

impl Version {
    /// Reads the properties that a packet of this version has.
    fn properties<'a>(
        self,
        fields: &mut Fields<'a>,
        allowed: u64,
    ) -> Result<Properties<'a>, WireError> {
        match self {
            Self::V5 => Properties::read(fields, allowed),
            Self::V31 | Self::V311 => Ok(Properties::default()),
        }
    }

    /// Reads the protocol name and level of a CONNECT.
    fn read(fields: &mut Fields<'_>) -> Result<Self, WireError> {
        let (name, number) = (fields.bytes()?, fields.u8()?);
        match (name, number) {
            (b"MQIsdp", 3 | 0x83) => Ok(Self::V31),
            (b"MQTT", 4 | 0x84) => Ok(Self::V311),
            (b"MQTT", 5) => Ok(Self::V5),
            _ => {
                let text = "unsupported protocol version; use MQTT 3.1, 3.1.1 or 5";
                Err(WireError { reason: reason::VERSION, text })
            }
        }
    }

    /// Returns the protocol version of a CONNECT, if it can be determined.
    pub fn of(connect: &[u8]) -> Option<Self> {
        Self::read(&mut Fields::new(connect)).ok()
    }
}

/// A connection request.
#[derive(Debug, Clone, Copy)]
pub struct Connect<'a> {
    /// The protocol version.
    pub version: Version,
    /// Whether the client discards any existing session.
    pub is_clean: bool,
    /// The keepalive interval in seconds, or 0 for none.
    pub keep_alive: u16,
    /// Version 5.
    pub properties: Properties<'a>,
    /// The client ID, which may be empty.
    pub client_id: &'a str,
    /// The will message.
    pub will: Option<Will<'a>>,
    /// Its user.
    pub user: Option<&'a str>,
    /// The password.
    pub password: Option<&'a [u8]>,
}

/// The message to publish when a client disconnects unexpectedly.
#[derive(Debug, Clone, Copy)]
pub struct Will<'a> {
    /// The message.
    pub message: Publish<'a>,
    /// The delay in seconds before it is published.
    pub delay_s: u32,
}

impl<'a> Connect<'a> {
    /// Returns true if the body of a CONNECT comes from a Mosquitto bridge, which sets the highest
    /// bit of the protocol level.
    pub fn is_bridge(body: &[u8]) -> bool {
        let mut fields = Fields::new(body);
        fields.bytes().and_then(|_| fields.u8()).is_ok_and(|level| level & 0x80 != 0)
    }

    /// Reads the body of a CONNECT.
    pub fn read(body: &'a [u8]) -> Result<Self, WireError> {
        let mut fields = Fields::new(body);
        let version = Version::read(&mut fields)?;
        let flags = fields.u8()?;
        let has = |bit: u8| flags & 1 << bit != 0;
        let (has_user, has_password, has_will) = (has(7), has(6), has(2));
        let qos = flags >> 3 & 3;
        let is_strict = version != Version::V31;
        if has_will && qos > 2 || is_strict && (has(0) || !has_will && flags & 0b0011_1000 != 0) {
            return Err(WireError::malformed("CONNECT has invalid flags"));
        }
        if has_password && !has_user && version == Version::V311 {
            return Err(WireError::malformed("CONNECT has a password but no user name"));
        }
        let keep_alive = fields.u16()?;
        let properties = version.properties(&mut fields, OF_CONNECT)?;
        if properties.has(id::AUTH_DATA) && !properties.has(id::AUTH_METHOD) {
            return Err(WireError::protocol(
                "CONNECT has authentication data but no authentication method",
            ));
        }
        let client_id = fields.text()?;
        let will = has_will.then(|| Will::read(&mut fields, version, (qos, has(5)))).transpose()?;
        // In MQTT 3.1, the length of the packet overrides these two flags.
        let has_user = has_user && (is_strict || !fields.left.is_empty());
        let user = has_user.then(|| fields.text()).transpose()?;
        let has_password = has_password && (is_strict || !fields.left.is_empty());
        let password = has_password.then(|| fields.bytes()).transpose()?;
        end(fields)?;
        let is_clean = has(1);
        Ok(Self { version, is_clean, keep_alive, properties, client_id, will, user, password })
    }
}

impl<'a> Will<'a> {
    fn read(
        fields: &mut Fields<'a>,
        version: Version,
        (qos, is_retained): (u8, bool),
    ) -> Result<Self, WireError> {
        let properties = version.properties(fields, OF_WILL)?;
        let (topic, payload) = (topic(fields.text()?)?, fields.bytes()?);
        let delay_s = properties.number(id::WILL_DELAY).unwrap_or(0);
        let message =
            Publish { is_again: false, qos, is_retained, topic, id: 0, properties, payload };
        Ok(Self { message, delay_s })
    }
}

/// A message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Whether it may have been sent before.
    pub is_again: bool,
    /// 0: at most once; 1: at least once; 2: exactly once.
    pub qos: u8,
    /// Whether it is retained for later subscribers.
    pub is_retained: bool,
    /// The topic, or empty if a topic alias replaces it.
    pub topic: &'a str,
    /// The packet identifier, or 0 if it has none.
    pub id: u16,
    /// Version 5.
    pub properties: Properties<'a>,
    /// The message.
    pub payload: &'a [u8],
}

impl<'a> Publish<'a> {
    /// Reads a PUBLISH.
    pub fn read(packet: &Packet<'a>, version: Version) -> Result<Self, WireError> {
        let mut fields = Fields::new(packet.body);
        let (is_again, qos) = (packet.flags & 8 != 0, packet.flags >> 1 & 3);
        if qos > 2 || qos == 0 && is_again {
            return Err(WireError::malformed("PUBLISH has invalid flags"));
        }
        let named = fields.text()?;
        let id = if qos > 0 { packet_id(&mut fields)? } else { 0 };
        let properties = version.properties(&mut fields, OF_PUBLISH)?;
        let has_alias = properties.has(id::TOPIC_ALIAS);
        let topic = match named {
            "" if has_alias => named,
            "" => return Err(WireError::protocol("PUBLISH has neither a topic nor a topic alias")),
            _ => topic(named)?,
        };
        let is_retained = packet.flags & 1 != 0;
        Ok(Self { is_again, qos, is_retained, topic, id, properties, payload: fields.left })
    }
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answer {
    /// The packet identifier.
    pub id: u16,
    /// The reason code.
    pub reason: u8,
}

impl Answer {
    /// Reads the body of one.
    pub fn read(body: &[u8], version: Version) -> Result<Self, WireError> {
        let mut fields = Fields::new(body);
        let id = packet_id(&mut fields)?;
        let mut reason = reason::SUCCESS;
        if version == Version::V5 && !fields.left.is_empty() {
            reason = fields.u8()?;
            if !fields.left.is_empty() {
                Properties::read(&mut fields, OF_ANSWER)?;
            }
        }
        end(fields)?;
        Ok(Self { id, reason })
    }
}

/// A subscribe request.
#[derive(Debug, Clone, Copy)]
pub struct Subscribe<'a> {
    /// The packet identifier.
    pub id: u16,
    /// Version 5.
    pub properties: Properties<'a>,
    filters: Fields<'a>,
}

/// A topic filter and its subscription options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Filter<'a> {
    /// The topics, with wildcards.
    pub text: &'a str,
    /// The maximum `QoS`.
    pub qos: u8,
    /// Whether the client's own messages are excluded.
    pub no_local: bool,
    /// Whether deliveries keep the RETAIN flag that they were published with.
    pub as_published: bool,
    /// When to send retained messages: 0 for always, 1 for a new subscription only, 2 for never.
    pub retain_handling: u8,
}

impl<'a> Subscribe<'a> {
    /// Reads the body of a SUBSCRIBE.
    pub fn read(body: &'a [u8], version: Version) -> Result<Self, WireError> {
        let mut fields = Fields::new(body);
        let id = packet_id(&mut fields)?;
        let properties = version.properties(&mut fields, OF_SUBSCRIBE)?;
        let filters = fields;
        if fields.left.is_empty() {
            return Err(WireError::protocol("SUBSCRIBE has no topic filter"));
        }
        while !fields.left.is_empty() {
            let filter = Filter::read(&mut fields)?;
            check_filter(filter.text)?;
            let is_beyond = version < Version::V5
                && (filter.no_local || filter.as_published || filter.retain_handling > 0);
            if is_beyond {
                return Err(WireError::malformed("invalid subscription options"));
            }
            if filter.qos > 2 || filter.retain_handling > 2 {
                return Err(WireError::protocol("QoS and Retain Handling must be 0, 1 or 2"));
            }
            if filter.no_local && filter.text.starts_with(SHARE) {
                return Err(WireError::protocol("No Local cannot be set on a shared subscription"));
            }
        }
        Ok(Self { id, properties, filters })
    }

    /// Returns the filters, in order.
    pub fn filters(&self) -> impl Iterator<Item = Filter<'a>> + use<'a> {
        let mut left = self.filters;
        std::iter::from_fn(move || Filter::read(&mut left).ok())
    }
}

impl<'a> Filter<'a> {
    fn read(fields: &mut Fields<'a>) -> Result<Self, WireError> {
        let (text, options) = (fields.text()?, fields.u8()?);
        if options & 0b1100_0000 != 0 {
            return Err(WireError::malformed("invalid subscription options"));
        }
        let (no_local, as_published) = (options & 4 != 0, options & 8 != 0);
        let (qos, retain_handling) = (options & 3, options >> 4);
        Ok(Self { text, qos, no_local, as_published, retain_handling })
    }
}

/// An UNSUBSCRIBE packet.
#[derive(Debug, Clone, Copy)]
pub struct Unsubscribe<'a> {
    /// The packet identifier.
    pub id: u16,
    filters: Fields<'a>,
}

impl<'a> Unsubscribe<'a> {
    /// Reads the body of an UNSUBSCRIBE.
    pub fn read(body: &'a [u8], version: Version) -> Result<Self, WireError> {
        let mut fields = Fields::new(body);
        let id = packet_id(&mut fields)?;
        version.properties(&mut fields, OF_UNSUBSCRIBE)?;
        let filters = fields;
        if fields.left.is_empty() {
            return Err(WireError::protocol("UNSUBSCRIBE has no topic filter"));
        }
        while !fields.left.is_empty() {
            check_filter(fields.text()?)?;
        }
        Ok(Self { id, filters })
    }

    /// Returns the filters to remove, in order.
    pub fn filters(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut left = self.filters;
        std::iter::from_fn(move || left.text().ok())
    }
}

/// A DISCONNECT packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disconnect {
    /// Why.
    pub reason: u8,
    /// The new session expiry interval in seconds, if the client changes it.
    pub session_expiry_s: Option<u32>,
}

impl Disconnect {
    /// Reads the body of a DISCONNECT.
    pub fn read(body: &[u8], version: Version) -> Result<Self, WireError> {
        let mut fields = Fields::new(body);
        let mut read = Self { reason: reason::SUCCESS, session_expiry_s: None };
        if version == Version::V5 && !body.is_empty() {
            read.reason = fields.u8()?;
            if !fields.left.is_empty() {
                let properties = Properties::read(&mut fields, OF_DISCONNECT)?;
                read.session_expiry_s = properties.number(id::SESSION_EXPIRY);
            }
        }
        end(fields)?;
        Ok(read)
    }
}

fn packet_id(fields: &mut Fields<'_>) -> Result<u16, WireError> {
    match fields.u16()? {
        0 => Err(WireError::protocol("the packet identifier must not be 0")),
        id => Ok(id),
    }
}

/// Checks a topic name.
fn topic(text: &str) -> Result<&str, WireError> {
    if is_topic(text) {
        Ok(text)
    } else if has_forbidden(text) {
        Err(WireError::malformed("a topic name contains a control character or noncharacter"))
    } else {
        let text = "a topic name must not be empty or contain the wildcards + and #";
        Err(WireError { reason: reason::TOPIC, text })
    }
}

/// Returns true if MQTT allows this topic name in a PUBLISH packet.
#[inline]
pub fn is_topic(text: &str) -> bool {
    // One comparison accepts letters, digits and the usual separators.
    let is_plain = |byte: u8| matches!(byte, b','..=b'~');
    (1..=usize::from(u16::MAX)).contains(&text.len())
        && (text.bytes().all(is_plain) || !text.contains(['+', '#']) && !has_forbidden(text))
}

/// Returns true if a filter matches a topic.
pub fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let (mut wanted, mut given) = (filter.split('/'), topic.split('/'));
    loop {
        match (wanted.next(), given.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some("+"), Some(_)) => {}
            (Some(level), Some(there)) if level == there => {}
            _ => return false,
        }
    }
}

/// Converts a topic to a routing key, or back, by swapping `/` and `.`.
#[inline]
pub fn swap(name: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.extend(name.iter().map(|byte| match byte {
        b'/' => b'.',
        b'.' => b'/',
        other => *other,
    }));
}

/// Returns true if a text has a control character or a Unicode noncharacter. Many clients close
/// the connection when they receive one.
#[cold]
fn has_forbidden(text: &str) -> bool {
    text.chars().any(|it| {
        it.is_control() || matches!(it, '\u{fdd0}'..='\u{fdef}') || u32::from(it) & 0xfffe == 0xfffe
    })
}

/// The prefix of a shared subscription, as in `$share/GROUP/FILTER`.
pub const SHARE: &str = "$share/";

/// Validates a topic filter, which may be shared.
fn check_filter(text: &str) -> Result<(), WireError> {
    if has_forbidden(text) {
        return Err(WireError::malformed(
            "a topic filter contains a control character or noncharacter",
        ));
    }
    let filter = match text.strip_prefix(SHARE) {
        Some(shared) => match shared.split_once('/') {
            Some((group, filter)) if !group.is_empty() && !group.contains(['+', '#']) => filter,
            _ => {
                return Err(WireError::malformed(
                    "expected $share/GROUP/FILTER, with a group name that has no wildcards",
                ));
            }
        },
        None => text,
    };
    let mut levels = filter.split('/').peekable();
    let mut is_right = !filter.is_empty();
    while let Some(level) = levels.next() {
        let is_wildcard = level == "+" || level == "#" && levels.peek().is_none();
        is_right &= is_wildcard || !level.contains(['+', '#']);
    }
    if !is_right {
        let text = "in a topic filter, + and # must each fill a level, and # must be last";
        return Err(WireError::malformed(text));
    }
    Ok(())
}

fn end(fields: Fields<'_>) -> Result<(), WireError> {
    if fields.left.is_empty() {
        Ok(())
    } else {
        Err(WireError::malformed("the packet has extra bytes after its last field"))
    }
}
