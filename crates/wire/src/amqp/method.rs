//! AMQP methods: client requests and the broker's responses.

use super::WireError;
use super::fields::{Fields, put_long, put_short};
use super::frame::{self, FrameKind};
use super::table::{Table, TableWriter};

const METHOD: &str = "method arguments";

/// The class ID and method ID of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, derive_more::Display)]
#[display("{_0}.{_1}")]
pub struct MethodId(pub u16, pub u16);

/// Named method IDs.
pub mod id {
    use super::MethodId;
    /// `connection.start`
    pub const START: MethodId = MethodId(10, 10);
    /// `connection.tune`
    pub const TUNE: MethodId = MethodId(10, 30);
    /// `connection.open-ok`
    pub const OPEN_OK: MethodId = MethodId(10, 41);
    /// `connection.close`
    pub const CLOSE: MethodId = MethodId(10, 50);
    /// `connection.close-ok`
    pub const CLOSE_OK: MethodId = MethodId(10, 51);
    /// `connection.blocked`
    pub const BLOCKED: MethodId = MethodId(10, 60);
    /// `connection.unblocked`
    pub const UNBLOCKED: MethodId = MethodId(10, 61);
    /// `connection.update-secret-ok`
    pub const UPDATE_SECRET_OK: MethodId = MethodId(10, 71);
    /// `channel.open-ok`
    pub const CHANNEL_OPEN_OK: MethodId = MethodId(20, 11);
    /// `channel.flow-ok`
    pub const FLOW_OK: MethodId = MethodId(20, 21);
    /// `channel.close`
    pub const CHANNEL_CLOSE: MethodId = MethodId(20, 40);
    /// `channel.close-ok`
    pub const CHANNEL_CLOSE_OK: MethodId = MethodId(20, 41);
    /// `access.request-ok`
    pub const ACCESS_OK: MethodId = MethodId(30, 11);
    /// `exchange.declare-ok`
    pub const EXCHANGE_DECLARE_OK: MethodId = MethodId(40, 11);
    /// `exchange.delete-ok`
    pub const EXCHANGE_DELETE_OK: MethodId = MethodId(40, 21);
    /// `exchange.bind-ok`
    pub const EXCHANGE_BIND_OK: MethodId = MethodId(40, 31);
    /// `exchange.unbind-ok`
    pub const EXCHANGE_UNBIND_OK: MethodId = MethodId(40, 51);
    /// `queue.declare-ok`
    pub const QUEUE_DECLARE_OK: MethodId = MethodId(50, 11);
    /// `queue.bind-ok`
    pub const QUEUE_BIND_OK: MethodId = MethodId(50, 21);
    /// `queue.purge-ok`
    pub const PURGE_OK: MethodId = MethodId(50, 31);
    /// `queue.delete-ok`
    pub const QUEUE_DELETE_OK: MethodId = MethodId(50, 41);
    /// `queue.unbind-ok`
    pub const QUEUE_UNBIND_OK: MethodId = MethodId(50, 51);
    /// `basic.qos-ok`
    pub const QOS_OK: MethodId = MethodId(60, 11);
    /// `basic.consume-ok`
    pub const CONSUME_OK: MethodId = MethodId(60, 21);
    /// `basic.cancel`
    pub const CANCEL: MethodId = MethodId(60, 30);
    /// `basic.cancel-ok`
    pub const CANCEL_OK: MethodId = MethodId(60, 31);
    /// `basic.publish`
    pub const PUBLISH: MethodId = MethodId(60, 40);
    /// `basic.return`
    pub const RETURN: MethodId = MethodId(60, 50);
    /// `basic.deliver`
    pub const DELIVER: MethodId = MethodId(60, 60);
    /// `basic.get-ok`
    pub const GET_OK: MethodId = MethodId(60, 71);
    /// `basic.get-empty`
    pub const GET_EMPTY: MethodId = MethodId(60, 72);
    /// `basic.ack`
    pub const ACK: MethodId = MethodId(60, 80);
    /// `basic.recover-ok`
    pub const RECOVER_OK: MethodId = MethodId(60, 111);
    /// `basic.nack`
    pub const NACK: MethodId = MethodId(60, 120);
    /// `confirm.select-ok`
    pub const CONFIRM_OK: MethodId = MethodId(85, 11);
    /// `tx.select-ok`
    pub const TX_SELECT_OK: MethodId = MethodId(90, 11);
    /// `tx.commit-ok`
    pub const TX_COMMIT_OK: MethodId = MethodId(90, 21);
    /// `tx.rollback-ok`
    pub const TX_ROLLBACK_OK: MethodId = MethodId(90, 31);
}

/// `exchange.declare`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExchangeDeclare<'a> {
    /// Its name.
    pub name: &'a str,
    /// The exchange type.
    pub kind: &'a str,
    /// Passive, durable, auto-delete, internal, no-wait.
    pub bits: Bits,
    /// Everything else.
    pub arguments: Table<'a>,
}

/// `queue.declare`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueDeclare<'a> {
    /// The queue name, or empty to let the broker generate one.
    pub name: &'a str,
    /// Passive, durable, exclusive, auto-delete, no-wait.
    pub bits: Bits,
    /// Everything else.
    pub arguments: Table<'a>,
}

/// The arguments of `queue.bind`, `exchange.bind` and their `unbind` methods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bind<'a> {
    /// The destination.
    pub to: &'a str,
    /// The source exchange.
    pub from: &'a str,
    /// The binding key.
    pub key: &'a [u8],
    /// Whether the client wants no response.
    pub no_wait: bool,
    /// The binding arguments, which a headers exchange matches.
    pub arguments: Table<'a>,
}

/// `basic.consume`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Consume<'a> {
    /// The queue name.
    pub queue: &'a str,
    /// The consumer tag, or empty to let the broker generate one.
    pub tag: &'a str,
    /// No-local, no-ack, exclusive, no-wait.
    pub bits: Bits,
    /// Everything else.
    pub arguments: Table<'a>,
}

/// `basic.publish`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Publish<'a> {
    /// The exchange, or empty for the default exchange.
    pub exchange: &'a str,
    /// The routing key.
    pub key: &'a [u8],
    /// Whether the message is returned if it is unroutable.
    pub is_mandatory: bool,
    /// Whether the message is returned if no consumer can take it immediately.
    pub is_immediate: bool,
}

/// Booleans that are packed into one byte, starting at the lowest bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Bits(pub u8);

impl Bits {
    /// Returns the bit at this index, counting from 0.
    pub fn is_set(self, nth: u32) -> bool {
        self.0 & 1_u8.checked_shl(nth).unwrap_or(0) != 0
    }
}

/// A method that a client sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the specification has them under these names")]
pub enum Method<'a> {
    StartOk { client: Table<'a>, mechanism: &'a [u8], response: &'a [u8] },
    TuneOk { channel_max: u16, frame_max: u32, heartbeat: u16 },
    Open { vhost: &'a str },
    Close { code: u16, text: &'a [u8] },
    CloseOk,
    UpdateSecret { secret: &'a [u8] },
    ChannelOpen,
    Flow { is_active: bool },
    ChannelClose { code: u16, text: &'a [u8] },
    ChannelCloseOk,
    Access,
    ExchangeDeclare(ExchangeDeclare<'a>),
    ExchangeDelete { name: &'a str, if_unused: bool, no_wait: bool },
    ExchangeBind(Bind<'a>),
    ExchangeUnbind(Bind<'a>),
    QueueDeclare(QueueDeclare<'a>),
    QueueBind(Bind<'a>),
    QueueUnbind(Bind<'a>),
    QueuePurge { name: &'a str, no_wait: bool },
    QueueDelete { name: &'a str, if_unused: bool, if_empty: bool, no_wait: bool },
    Qos { size: u32, count: u16, is_global: bool },
    Consume(Consume<'a>),
    Cancel { tag: &'a str, no_wait: bool },
    CancelOk,
    Publish(Publish<'a>),
    Get { queue: &'a str, no_ack: bool },
    Ack { tag: u64, is_multiple: bool },
    Nack { tag: u64, is_multiple: bool, requeue: bool },
    Reject { tag: u64, requeue: bool },
    Recover { requeue: bool, is_async: bool },
    ConfirmSelect { no_wait: bool },
    TxSelect,
    TxCommit,
    TxRollback,
}

impl<'a> Method<'a> {
    /// Reads the IDs at the start of a method frame.
    pub fn id(payload: &[u8]) -> MethodId {
        match payload.first_chunk() {
            Some([a, b, c, d]) => {
                MethodId(u16::from_be_bytes([*a, *b]), u16::from_be_bytes([*c, *d]))
            }
            None => MethodId::default(),
        }
    }

    /// Parses the payload of a method frame.
    #[inline]
    pub fn read(payload: &'a [u8]) -> Result<Self, WireError> {
        let mut fields = Fields::new(payload, METHOD);
        let id = MethodId(fields.u16()?, fields.u16()?);
        match id.0 {
            60 => Self::basic(id, &mut fields),
            10 | 20 | 30 => Self::connection(id, &mut fields),
            40 => Self::exchange(id, &mut fields),
            50 => Self::queue(id, &mut fields),
            85 if id.1 == 10 => Ok(Self::ConfirmSelect { no_wait: fields.u8()? != 0 }),
            90 if id.1 == 10 => Ok(Self::TxSelect),
            90 if id.1 == 20 => Ok(Self::TxCommit),
            90 if id.1 == 30 => Ok(Self::TxRollback),
            _ => Err(WireError::Method(id)),
        }
    }

    fn connection(id: MethodId, fields: &mut Fields<'a>) -> Result<Self, WireError> {
        Ok(match (id.0, id.1) {
            (10, 11) => {
                let (client, mechanism) = (fields.table()?, fields.short()?);
                Self::StartOk { client, mechanism, response: fields.long()? }
            }
            (10, 31) => Self::TuneOk {
                channel_max: fields.u16()?,
                frame_max: fields.u32()?,
                heartbeat: fields.u16()?,
            },
            (10, 40) => Self::Open { vhost: fields.text()? },
            (10, 50) => Self::Close { code: fields.u16()?, text: fields.short()? },
            (10, 51) => Self::CloseOk,
            (10, 70) => Self::UpdateSecret { secret: fields.long()? },
            (20, 10) => Self::ChannelOpen,
            (20, 20) => Self::Flow { is_active: fields.u8()? != 0 },
            (20, 40) => Self::ChannelClose { code: fields.u16()?, text: fields.short()? },
            (20, 41) => Self::ChannelCloseOk,
            (30, 10) => Self::Access,
            _ => return Err(WireError::Method(id)),
        })
    }

    fn exchange(id: MethodId, fields: &mut Fields<'a>) -> Result<Self, WireError> {
        let _ticket = fields.u16()?;
        Ok(match id.1 {
            10 => Self::ExchangeDeclare(ExchangeDeclare {
                name: fields.text()?,
                kind: fields.text()?,
                bits: Bits(fields.u8()?),
                arguments: fields.table()?,
            }),
            20 => {
                let (name, bits) = (fields.text()?, Bits(fields.u8()?));
                Self::ExchangeDelete { name, if_unused: bits.is_set(0), no_wait: bits.is_set(1) }
            }
            30 => Self::ExchangeBind(bind(fields, true)?),
            40 => Self::ExchangeUnbind(bind(fields, true)?),
            _ => return Err(WireError::Method(id)),
        })
    }

    fn queue(id: MethodId, fields: &mut Fields<'a>) -> Result<Self, WireError> {
        let _ticket = fields.u16()?;
        Ok(match id.1 {
            10 => Self::QueueDeclare(QueueDeclare {
                name: fields.text()?,
                bits: Bits(fields.u8()?),
                arguments: fields.table()?,
            }),
            20 => Self::QueueBind(bind(fields, true)?),
            30 => Self::QueuePurge { name: fields.text()?, no_wait: fields.u8()? != 0 },
            40 => {
                let (name, bits) = (fields.text()?, Bits(fields.u8()?));
                let [if_unused, if_empty, no_wait] = [0, 1, 2].map(|nth| bits.is_set(nth));
                Self::QueueDelete { name, if_unused, if_empty, no_wait }
            }
            50 => Self::QueueUnbind(bind(fields, false)?),
            _ => return Err(WireError::Method(id)),
        })
    }

    #[inline]
    fn basic(id: MethodId, fields: &mut Fields<'a>) -> Result<Self, WireError> {
        Ok(match id.1 {
            40 => {
                let _ticket = fields.u16()?;
                let (exchange, key, bits) = (fields.text()?, fields.short()?, Bits(fields.u8()?));
                let [is_mandatory, is_immediate] = [0, 1].map(|nth| bits.is_set(nth));
                Self::Publish(Publish { exchange, key, is_mandatory, is_immediate })
            }
            80 => Self::Ack { tag: fields.u64()?, is_multiple: fields.u8()? & 1 != 0 },
            90 => Self::Reject { tag: fields.u64()?, requeue: fields.u8()? & 1 != 0 },
            120 => {
                let (tag, bits) = (fields.u64()?, Bits(fields.u8()?));
                Self::Nack { tag, is_multiple: bits.is_set(0), requeue: bits.is_set(1) }
            }
            10 => Self::Qos {
                size: fields.u32()?,
                count: fields.u16()?,
                is_global: fields.u8()? & 1 != 0,
            },
            20 => {
                let _ticket = fields.u16()?;
                Self::Consume(Consume {
                    queue: fields.text()?,
                    tag: fields.text()?,
                    bits: Bits(fields.u8()?),
                    arguments: fields.table()?,
                })
            }
            30 => Self::Cancel { tag: fields.text()?, no_wait: fields.u8()? & 1 != 0 },
            31 => Self::CancelOk,
            70 => {
                let _ticket = fields.u16()?;
                Self::Get { queue: fields.text()?, no_ack: fields.u8()? & 1 != 0 }
            }
            100 | 110 => Self::Recover { requeue: fields.u8()? & 1 != 0, is_async: id.1 == 100 },
            _ => return Err(WireError::Method(id)),
        })
    }
}

/// Parses the arguments of a bind or unbind method. `queue.unbind` always gets a response.
fn bind<'a>(fields: &mut Fields<'a>, has_no_wait: bool) -> Result<Bind<'a>, WireError> {
    let (to, from, key) = (fields.text()?, fields.text()?, fields.short()?);
    let no_wait = has_no_wait && fields.u8()? & 1 != 0;
    Ok(Bind { to, from, key, no_wait, arguments: fields.table()? })
}

/// Writes the arguments of a method.
#[derive(Debug)]
#[must_use]
pub struct Arguments<'o>(&'o mut Vec<u8>);

impl Arguments<'_> {
    /// A byte, or bits that share one.
    #[inline]
    pub fn u8(self, number: u8) -> Self {
        self.0.push(number);
        self
    }

    /// Two bytes.
    #[inline]
    pub fn u16(self, number: u16) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Four bytes.
    #[inline]
    pub fn u32(self, number: u32) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Eight bytes.
    #[inline]
    pub fn u64(self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Writes a short string, truncated to 255 bytes.
    #[inline]
    pub fn short(self, bytes: &[u8]) -> Self {
        put_short(self.0, bytes);
        self
    }

    /// Writes a long string.
    pub fn long(self, bytes: &[u8]) -> Self {
        put_long(self.0, bytes);
        self
    }

    /// A table.
    pub fn table(self, fill: impl FnOnce(&mut TableWriter<'_>)) -> Self {
        TableWriter::write(self.0, fill);
        self
    }
}

/// Writes a method frame.
#[inline]
pub fn write(
    out: &mut Vec<u8>,
    channel: u16,
    id: MethodId,
    fill: impl for<'o> FnOnce(Arguments<'o>) -> Arguments<'o>,
) {
    frame::write(out, FrameKind::Method, channel, |out| {
        out.extend_from_slice(&id.0.to_be_bytes());
        out.extend_from_slice(&id.1.to_be_bytes());
        let _ = fill(Arguments(out));
    });
}

/// Writes a method without arguments.
pub fn plain(out: &mut Vec<u8>, channel: u16, id: MethodId) {
    write(out, channel, id, |arguments| arguments);
}
