//! The table of command options.
//!
//! Each row has the verbs that accept the option, the type of its value, how the broker supports
//! it, and its description in the specification. DECLARE also accepts queue settings, whose table
//! is in the broker.

#![expect(missing_docs, reason = "strum derives `into_str` without a comment")]

use super::verb::Verb;
use crate::limits::MS_MAX;
use strum::{Display, IntoStaticStr};

/// The form of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// UTF-8, `%XX` escaped; may be any bytes after unescaping.
    Text,
    /// As [`Form::Text`], and a valid name after unescaping (checked where it is looked up).
    Name,
    /// 1 to 64 printable ASCII characters, taken as they are, never unescaped.
    Token,
    /// A decimal number of at least and at most this.
    Number(u64, u64),
    /// One of these words.
    Word(&'static [&'static str]),
    /// A message id or a delivery's handle.
    Handle,
    /// `NAME=VALUE`, `NAME` and text `%XX` escaped; a `=` in NAME is `%3D`.
    Header(HeaderForm),
}

/// The type of a header's value: each has a key of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum HeaderForm {
    /// `h:` text.
    Text,
    /// `hi:` a whole number, signed, of 64 bits.
    Int,
    /// `hb:` yes or no.
    Bool,
    /// `hn:` present, without a value.
    Null,
}

impl HeaderForm {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Text, Self::Int, Self::Bool, Self::Null];

    /// The key of such a header.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Text => "h",
            Self::Int => "hi",
            Self::Bool => "hb",
            Self::Null => "hn",
        }
    }

    /// Returns true if `value` is one of this type, as it stands on a line.
    pub(crate) fn takes(self, value: &[u8]) -> bool {
        match self {
            Self::Text => true,
            Self::Int => std::str::from_utf8(value).is_ok_and(|text| text.parse::<i64>().is_ok()),
            Self::Bool => matches!(value, b"yes" | b"no"),
            Self::Null => value.is_empty(),
        }
    }
}

/// How the broker treats a valid option. Its name is the word in the specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Support {
    /// The broker acts on it.
    Acts,
    /// The broker carries it to the consumer and does not look at it.
    Carried,
}

impl Support {
    /// Returns the name that the specification uses.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// One row of [`OPTIONS`].
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// The option.
    pub key: Key,
    /// The word before the colon.
    pub name: &'static str,
    verbs: u32,
    /// The form of its value.
    pub form: Form,
    /// A description of its value, for error messages and the specification.
    pub wants: &'static str,
    /// Whether it may be given more than once.
    pub repeats: bool,
    /// How the broker treats it.
    pub support: Support,
}

impl OptionSpec {
    /// Returns true if `verb` takes it.
    pub const fn is_for(&self, verb: Verb) -> bool {
        self.verbs & verb.bit() != 0
    }

    const fn repeated(mut self) -> Self {
        self.repeats = true;
        self
    }

    const fn carried(mut self) -> Self {
        self.support = Support::Carried;
        self
    }
}

const fn row(
    key: Key,
    name: &'static str,
    verbs: u32,
    form: Form,
    wants: &'static str,
) -> OptionSpec {
    OptionSpec { key, name, verbs, form, wants, repeats: false, support: Support::Acts }
}

const PUB: u32 = Verb::Pub.bit();
const SUB: u32 = Verb::Sub.bit();
const GET: u32 = Verb::Get.bit();
const NACK: u32 = Verb::Nack.bit();
const DECLARE: u32 = Verb::Declare.bit();
const DELETE: u32 = Verb::Delete.bit();
const BINDS: u32 = Verb::Bind.bit() | Verb::Unbind.bit();
const CREDIT: u32 = Verb::Credit.bit();
const LIST: u32 = Verb::List.bit();
const MOVES: u32 = Verb::Purge.bit() | Verb::Move.bit() | Verb::Explain.bit();
const BACK: u32 = Verb::Rewind.bit() | Verb::Fork.bit();
const TO: u32 = Verb::Move.bit() | Verb::Explain.bit();
const SETTLES: u32 = Verb::Ack.bit() | NACK | Verb::Reject.bit();
const SUB_ID: u32 = SUB | Verb::Unsub.bit() | CREDIT;

const ANY: u64 = u64::MAX;
const U32: u64 = 0xffff_ffff;
const YES_NO: Form = Form::Word(&["yes", "no"]);
const CONFIRMS: Form = Form::Word(&["memory", "written", "committed", "synced"]);
const MODES: Form = Form::Word(&["session", "live"]);
const ACKS: Form = Form::Word(&["manual", "auto"]);
const KINDS: Form = Form::Word(&["direct", "fanout", "topic", "headers", "hash"]);
const MATCHES: Form = Form::Word(&["any", "all", "any-with-x", "all-with-x"]);
const SORTS: Form =
    Form::Word(&["name", "ready", "open", "bytes", "oldest", "published", "delivered"]);
const WORD: &str = "text, %XX escaped";
const MS: &str = "milliseconds";
const DEADLINE: &str = "milliseconds from 100 to 43200000 (12 hours)";
const BYTES: &str = "a positive number of bytes";

/// Defines [`Key`] and [`OPTIONS`]. A row is a key, the other arguments of `row`, and modifiers.
macro_rules! keys {
    ($($key:ident($($argument:expr),* $(,)?) $(.$modifier:ident())*;)*) => {
        /// The name of an option.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
        #[display("{}", self.name())]
        #[allow(missing_docs)]
        pub enum Key { $($key,)* }

        /// Every option of every command.
        pub const OPTIONS: &[OptionSpec] = &[$(row(Key::$key, $($argument),*)$(.$modifier())*),*];
    };
}

keys! {
    Req("req", !Verb::Pong.bit(), Form::Token, "a token of 1 to 64 characters");
    MsgId(
        "msg_id", SETTLES | Verb::Extend.bit() | MOVES | BACK, Form::Handle, "the msg_id of a MSG",
    ).repeated();
    Confirm(
        "confirm", PUB | SETTLES, CONFIRMS,
        "memory, written or committed for PUB, synced for ACK, NACK and REJECT",
    );
    RoutingKey("key", PUB | SUB | BINDS | TO | DECLARE, Form::Text, "a routing key, %XX escaped");
    Header(
        "h", PUB | BINDS, Form::Header(HeaderForm::Text), "NAME=VALUE, each %XX escaped",
    ).repeated().carried();
    Durable("durable", PUB, YES_NO, "yes or no");
    ContentType("content_type", PUB | DECLARE, Form::Text, WORD).carried();
    ContentEncoding("content_encoding", PUB, Form::Text, WORD).carried();
    CorrelationId("correlation_id", PUB, Form::Text, WORD).carried();
    ReplyTo("reply_to", PUB, Form::Text, WORD).carried();
    AppId("app_id", PUB, Form::Text, WORD).carried();
    Timestamp("timestamp", PUB, Form::Number(0, ANY), "milliseconds since 1970").carried();
    Ttl(
        "ttl", PUB | DECLARE, Form::Number(1, MS_MAX),
        "milliseconds from 1 to 4398046511104 (139 years)",
    );
    Priority(
        "priority", PUB | SUB, Form::Number(0, ANY), "a number, which PUB reduces to at most 255",
    );
    DelayMs("delay", PUB | NACK, Form::Number(0, MS_MAX), MS);
    DeliverAt("deliver_at", PUB, Form::Number(0, ANY), "milliseconds since 1970");
    Dedup("dedup", PUB, Form::Text, WORD);
    Ordering("ordering", PUB, Form::Text, WORD);
    SubId("sub_id", SUB_ID, Form::Token, "a token of 1 to 64 characters");
    Mode("mode", SUB, MODES, "session or live");
    Name("name", SUB | DECLARE | DELETE | BACK, Form::Name, "the name of a durable subscriber");
    Credit("credit", SUB, Form::Number(0, U32), "a number of messages from 0 to 65535");
    Ack("ack", SUB | GET, ACKS, "manual or auto");
    Visibility("visibility", SUB, Form::Number(1, MS_MAX), DEADLINE);
    N("n", CREDIT, Form::Number(1, U32), "a positive number of messages");
    Upto("upto", Verb::Ack.bit(), Form::Handle, "the msg_id of a MSG");
    Requeue("requeue", NACK, YES_NO, "yes or no");
    Reason("reason", NACK | Verb::Reject.bit(), Form::Text, WORD);
    Ms(
        "ms", Verb::Extend.bit(), Form::Number(1, MS_MAX),
        "milliseconds from 1 to 43200000 (12 hours)",
    );
    Passive("passive", DECLARE, YES_NO, "yes or no");
    Kind("kind", DECLARE, KINDS, "direct, fanout, topic, headers or hash");
    IfEmpty("if_empty", DELETE, YES_NO, "yes or no");
    IfUnused("if_unused", DELETE, YES_NO, "yes or no");
    Count("count", GET | LIST, Form::Number(1, 1024), "a number from 1 to 1024");
    HeaderInt(
        "hi", PUB | BINDS, Form::Header(HeaderForm::Int), "NAME=INTEGER",
    ).repeated().carried();
    HeaderBool(
        "hb", PUB | BINDS, Form::Header(HeaderForm::Bool), "NAME=yes or NAME=no",
    ).repeated().carried();
    HeaderNull("hn", PUB | BINDS, Form::Header(HeaderForm::Null), "NAME=").repeated().carried();
    Mandatory("mandatory", PUB, YES_NO, "yes or no");
    Weight("weight", BINDS, Form::Number(1, 1_000_000), "a number from 1 to 1000000");
    Match("match", BINDS, MATCHES, "any, all, any-with-x or all-with-x");
    AutoDelete("auto_delete", DECLARE, YES_NO, "yes or no");
    Internal("internal", DECLARE | LIST, YES_NO, "yes or no");
    Alternate("alternate", DECLARE, Form::Name, "the name of an exchange");
    CreditBytes("credit_bytes", SUB, Form::Number(1, ANY), BYTES);
    Bytes("bytes", CREDIT, Form::Number(1, ANY), BYTES);
    After("after", LIST, Form::Text, WORD);
    Slow("slow", LIST, YES_NO, "yes or no");
    Snooze("snooze", NACK, Form::Number(0, MS_MAX), MS);
    Change("change", DECLARE, YES_NO, "yes or no");
    Sort("sort", LIST, SORTS, "name, ready, open, bytes, oldest, published or delivered");
    Since("since", BACK, Form::Number(0, ANY), "milliseconds since 1970");
    Operator("operator", DECLARE | DELETE, YES_NO, "yes or no");
    DryRun("dry_run", Verb::Rewind.bit(), YES_NO, "yes or no");
    Offset("offset", LIST, Form::Number(0, U32), "a number of bytes from 0");
    FallbackDelay("fallback_delay", NACK, Form::Number(1, MS_MAX), "milliseconds from 1");
}

// A set of keys is a u64.
const _: () = assert!(OPTIONS.len() <= 64);

impl Key {
    /// The row of the table.
    pub fn spec(self) -> &'static OptionSpec {
        // The table has a row per key, in order, because one macro defines both.
        OPTIONS.get(self as usize).unwrap_or(const { &row(Key::Req, "", 0, Form::Text, "") })
    }

    /// The word before the colon.
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// The key that `word` names; keys are lower case.
    pub fn parse(word: &[u8]) -> Option<Self> {
        OPTIONS.iter().find(|spec| spec.name.as_bytes() == word).map(|spec| spec.key)
    }

    /// A set of one.
    pub(crate) const fn bit(self) -> u64 {
        1 << self as u64
    }
}
