//! The error catalog: every reason why Courant rejects a request.
//!
//! An error number never changes its meaning and is never reused. `docs/reference/errors.md` is
//! generated from this table.

use std::fmt::{self, Write as _};

/// What an error closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closes {
    /// Nothing. Only the request fails.
    Nothing,
    /// The session, or the channel in protocols that have channels.
    Session,
    /// The connection.
    Connection,
}

/// Whether retrying a failed request can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The request will always be rejected.
    Never,
    /// The request can succeed if it is changed.
    Changed,
    /// The same request can succeed later.
    Later,
}

macro_rules! catalog {
    ($($number:literal $variant:ident $name:literal $closes:ident $retry:ident $sentence:literal $todo:literal $(| $summary:literal)?;)*) => {
        /// The reason why a request was rejected.
        #[allow(clippy::doc_markdown, reason = "the sentences are for clients")]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(u16)]
        pub enum Refusal { $(#[doc = $sentence] $variant = $number,)* }

        impl Refusal {
            /// All errors, in numerical order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the stable error number.
            pub fn number(self) -> u16 { self as u16 }

            /// Returns the stable error name.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// Returns what the error closes.
            pub fn closes(self) -> Closes {
                match self { $(Self::$variant => Closes::$closes,)* }
            }

            /// Returns whether a retry can succeed.
            pub fn retry(self) -> Retry {
                match self { $(Self::$variant => Retry::$retry,)* }
            }

            /// Returns the error message. `{}` is a placeholder for the subject of the request.
            pub fn sentence(self) -> &'static str {
                match self { $(Self::$variant => $sentence,)* }
            }

            /// Returns the error message in a form that needs no subject.
            pub fn summary(self) -> &'static str {
                match self { $(Self::$variant => [$($summary,)? $sentence][0],)* }
            }

            /// Returns the suggested fix. `{}` is a placeholder for the subject of the request.
            pub fn remedy(self) -> &'static str {
                match self { $(Self::$variant => $todo,)* }
            }
        }
    };
}

// The columns are number, variant, name, what is closed, retry, message and fix. A message with a
// subject also has a form without one, after `|`. Adapters split an explanation at its first "; ",
// so a message must not contain that.
catalog! {
    100 LineTooLong "line-too-long" Connection Changed "the command line is too long" "keep the line within 4096 bytes, and put data in the body";
    101 UnknownVerb "unknown-verb" Nothing Changed "unknown command {}" "see the text protocol reference for the list of commands" | "unknown command";
    102 MissingField "missing-field" Nothing Changed "the command is missing {}" "add the missing field" | "a required field is missing";
    103 BadOption "bad-option" Nothing Changed "{} is not valid here" "see the text protocol reference for the options of this command" | "an option is not valid here";
    104 BadSize "bad-size" Connection Changed "the body size is not a valid number of bytes" "end the line with the size of the body";
    105 BodyNotEnded "body-not-ended" Connection Changed "the body is not followed by a newline" "check that the size counts bytes, not characters";
    106 BadJson "bad-json" Connection Changed "CONNECT requires one JSON object: {}" "for example, send CONNECT {\"version\":\"1.0\"}" | "the JSON is not valid";
    107 BadHandle "bad-handle" Nothing Changed "{} is not a valid message ID" "use the ID that was delivered with the message" | "the message ID is not valid";
    108 NotConnected "not-connected" Connection Changed "the first command must be CONNECT" "send CONNECT {\"version\":\"1.0\"} first";
    109 AlreadyConnected "already-connected" Nothing Never "the session is already connected" "send CONNECT only once";
    110 UnknownVersion "unknown-version" Connection Changed "protocol version {} is not supported" "use version 1.0" | "the protocol version is not supported";
    111 HandshakeTimeout "handshake-timeout" Connection Later "timed out waiting for the handshake" "send CONNECT as soon as the connection is open";
    112 IdleTimeout "idle-timeout" Connection Later "the connection was idle for too long" "send heartbeats, or respond to each PING with PONG";
    113 NotSupported "not-supported" Nothing Never "{} is not supported by this version" "omit it, or use a version that supports it" | "the request is not supported by this version";
    114 HeadersTooLarge "headers-too-large" Nothing Changed "the message has too many headers or they are too large" "use at most 256 headers and 64 KiB in total";
    115 CommandTimeout "command-timeout" Connection Later "timed out waiting for the rest of a command" "send each command without long pauses";
    116 NotUtf8 "not-utf8" Nothing Changed "{} is not valid UTF-8" "encode text as UTF-8" | "the text is not valid UTF-8";
    117 BadFrame "bad-frame" Nothing Changed "malformed frame: {}" "see the binary protocol reference for the fields of each command" | "malformed frame";
    118 FrameTooLarge "frame-too-large" Connection Changed "the frame is too large" "keep each frame within 16 MiB plus 128 KiB, and split large batches across frames";
    200 BadName "bad-name" Nothing Changed "{} is not a valid name" "use 1 to 255 bytes of UTF-8 without control characters" | "the name is not valid";
    201 NoSuchQueue "no-such-queue" Nothing Changed "queue {} does not exist" "declare it first: DECLARE queue:{}" | "the queue does not exist";
    202 NoSuchTopic "no-such-topic" Nothing Changed "topic {} does not exist" "declare it first: DECLARE topic:{}" | "the topic does not exist";
    203 NoSuchExchange "no-such-exchange" Nothing Changed "exchange {} does not exist" "declare it first: DECLARE exchange:{}" | "the exchange does not exist";
    204 NoSuchNamespace "no-such-namespace" Connection Changed "namespace {} does not exist" "use the default namespace /, or declare this one first" | "the namespace does not exist";
    205 DeclaredOtherwise "declared-otherwise" Nothing Changed "{} already exists with different settings" "declare it with the same settings, or change a queue's settings with courant set" | "the name is already declared with different settings";
    206 QueueNotEmpty "queue-not-empty" Nothing Later "queue {} is not empty" "consume its messages first, or delete it without if_empty" | "the queue is not empty";
    207 QueueInUse "queue-in-use" Nothing Later "queue {} has consumers" "cancel them first, or delete it without if_unused" | "the queue has consumers";
    208 BadPolicy "bad-policy" Nothing Changed "a setting of {} is out of range" "see the queue settings reference for the allowed values" | "a setting is out of range";
    209 NoSuchBinding "no-such-binding" Nothing Changed "the binding does not exist" "list the exchange's bindings to find the right one";
    210 ReservedName "reserved-name" Nothing Changed "the name {} is reserved" "choose a name that does not start with $" | "the name is reserved";
    211 QueueExclusive "queue-exclusive" Nothing Changed "queue {} is exclusive to another connection" "use another queue" | "the queue is exclusive to another connection";
    212 BadBinding "bad-binding" Nothing Changed "the binding is not valid for the type of exchange {}" "see the text protocol reference for the bindings that each type accepts" | "the binding is not valid for the exchange type";
    213 ExchangeInUse "exchange-in-use" Nothing Later "exchange {} has bindings" "remove them first, or delete it without if_unused" | "the exchange has bindings";
    214 ExchangeInternal "exchange-internal" Nothing Changed "cannot publish to exchange {} because it is internal" "publish to an exchange that routes to it" | "cannot publish to an internal exchange";
    215 NoSuchSubscriber "no-such-subscriber" Nothing Changed "subscriber {} does not exist" "declare it first: DECLARE topic:T name:{}" | "the subscriber does not exist";
    216 NoSuchMessage "no-such-message" Nothing Never "message {} is not in this queue" "it was acknowledged, dropped or expired, or it was never in this queue" | "the message is not in this queue";
    217 NotDeadLetter "not-dead-letter" Nothing Changed "message {} has no record of the queue that dead-lettered it" "specify a destination" | "the message has no record of the queue that dead-lettered it";
    218 PolicyConflict "policy-conflict" Nothing Changed "the settings of {} conflict" "see the queue settings reference for the valid combinations" | "the queue settings conflict";
    219 NoSuchSchedule "no-such-schedule" Nothing Changed "schedule {} does not exist" "list the schedules to find the right name" | "the schedule does not exist";
    220 BadSchedule "bad-schedule" Nothing Changed "invalid schedule: {}" "see the manual's page on schedules for the syntax" | "invalid schedule";
    221 NothingRetained "nothing-retained" Nothing Changed "queue {} does not retain acknowledged messages" "set retain on the queue, which applies to messages that arrive afterward" | "the queue does not retain acknowledged messages";
    222 QueueExists "queue-exists" Nothing Changed "queue {} already exists" "choose another name" | "the queue already exists";
    223 NoSuchPush "no-such-push" Nothing Changed "push subscription {} does not exist" "list the push subscriptions to find the right name" | "the push subscription does not exist";
    224 BadPush "bad-push" Nothing Changed "invalid push subscription: {}" "see the push subscriptions reference for the options" | "invalid push subscription";
    225 NoSuchUser "no-such-user" Nothing Changed "user {} does not exist" "list the users to find the right name" | "the user does not exist";
    226 NoSuchRole "no-such-role" Nothing Changed "role {} does not exist" "list the roles to find the right name" | "the role does not exist";
    227 NoSuchToken "no-such-token" Nothing Changed "token {} does not exist" "list the user's tokens to find the right name" | "the token does not exist";
    228 AccessConflict "access-conflict" Nothing Changed "cannot change {}" "the message names the conflict" | "the change conflicts with the existing users or roles";
    300 NotAllowed "not-allowed" Nothing Never "permission denied for {}" "give the user a role that grants the permission" | "permission denied";
    301 BadCredentials "bad-credentials" Connection Changed "invalid user name, password, token or certificate" "check the credentials";
    302 LockedOut "locked-out" Connection Later "too many failed logins" "wait, then log in with the correct password or token";
    303 CredentialsRequired "credentials-required" Connection Changed "this broker requires a user name and password, or a token" "send credentials when you connect";
    304 AccessRevoked "access-revoked" Connection Changed "access was revoked for {}" "use a new token if this one has expired, or ask an administrator for new credentials" | "access was revoked";
    305 TlsRequired "tls-required" Connection Changed "this listener requires TLS" "connect with TLS";
    306 HostNotAllowed "host-not-allowed" Nothing Changed "the host name {} is not allowed" "use the broker's IP address, or add the name to http.hosts" | "the host name is not allowed";
    307 OriginNotAllowed "origin-not-allowed" Nothing Changed "requests from the origin {} are not allowed" "add the origin to http.origins" | "requests from this origin are not allowed";
    308 TakenOver "taken-over" Connection Changed "another client connected with the same client ID" "give each client a unique ID";
    309 TargetNotAllowed "target-not-allowed" Nothing Changed "push subscriptions may not connect to {}" "use another URL, or add its host to push.allow in the configuration" | "push subscriptions may not connect to this URL";
    310 LoginUnavailable "login-unavailable" Connection Later "the broker cannot check credentials at the moment, because too many clients are logging in, or it has not loaded its users or the keys of the identity provider" "try again shortly";
    311 PermissionsChanged "permissions-changed" Connection Later "the permissions of the token have changed" "reconnect";
    400 MessageTooLarge "message-too-large" Nothing Changed "the message is too large" "send at most 16 MiB";
    401 TooManyTargets "too-many-targets" Nothing Changed "the message would be routed to too many queues" "spread the bindings across several exchanges";
    402 NothingWaiting "nothing-waiting" Nothing Later "queue {} has no ready messages" "try again later, or subscribe" | "the queue has no ready messages";
    403 QueueFull "queue-full" Nothing Later "queue {} is full" "consume some of its messages, or raise its limits" | "the queue is full";
    404 MessageTooLargeForQueue "message-too-large-for-queue" Nothing Changed "the message is too large for queue {}" "send a smaller message, or raise the queue's max_message_bytes or max_bytes" | "the message is too large for the queue";
    405 BadDeliveryTime "bad-delivery-time" Nothing Changed "the message would expire before its delivery time, or is delayed by more than 100 years" "use a shorter delay or a longer TTL";
    500 NoSuchSubscription "no-such-subscription" Nothing Changed "subscription {} does not exist" "subscribe first" | "the subscription does not exist";
    501 SubscriptionExists "subscription-exists" Nothing Changed "subscription {} already exists" "choose another sub_id" | "the subscription already exists";
    502 NotOpen "not-open" Nothing Never "{} is not an unacked delivery of this session" "it was already acknowledged, its visibility timeout expired, or it belongs to another session" | "the message is not an unacked delivery of this session";
    503 Ambiguous "ambiguous" Nothing Changed "{} matches more than one unacked delivery in this session" "use the full ID of one delivery" | "the ID matches more than one unacked delivery in this session";
    600 TooManyConnections "too-many-connections" Connection Later "too many connections" "close unused connections, or raise the limit";
    601 TooManySubscriptions "too-many-subscriptions" Nothing Changed "too many subscriptions in this session" "cancel unused subscriptions, or open another session";
    602 TooManyQueues "too-many-queues" Nothing Changed "too many queues" "delete unused queues";
    603 TooManyDeliveries "too-many-deliveries" Nothing Later "too many unacked deliveries" "ack, nack or reject some of them first";
    604 TooManyInFlight "too-many-in-flight" Nothing Later "too much data is waiting to be written to disk" "wait for outstanding confirms, then try again";
    605 TooManyExchanges "too-many-exchanges" Nothing Changed "too many exchanges" "delete unused exchanges";
    606 TooManyBindings "too-many-bindings" Nothing Changed "too many bindings on {}" "remove unused bindings" | "too many bindings";
    607 SlowReader "slow-reader" Connection Later "the client is not reading from its connection fast enough" "read faster, or lower the prefetch limit";
    608 MemoryFull "memory-full" Nothing Later "a non-durable queue for {} has reached its memory limit" "consume its messages, or use a durable queue" | "a non-durable queue has reached its memory limit";
    609 TooManySessions "too-many-sessions" Connection Later "too many sessions in this namespace or for this user" "close unused sessions, or raise the limit";
    610 TooManyUnauthenticated "too-many-unauthenticated" Connection Later "too many unauthenticated connections from this source" "log in sooner, or open fewer connections at a time";
    611 ConnectionMemory "connection-memory" Connection Later "the connection exceeded its memory limit" "spread the work across more connections";
    612 NamespaceQuota "namespace-quota" Nothing Later "the namespace has reached its quota of {}" "raise the quota, or remove what the namespace no longer needs" | "the namespace has reached a quota";
    613 MemoryAlarm "memory-alarm" Nothing Later "publishing is blocked because the broker is low on memory" "run `courant explain` to find the cause, then publish again";
    614 TooManyRequests "too-many-requests" Nothing Later "too many requests per second" "wait a second, or send more messages per request";
    700 LogPoisoned "log-poisoned" Nothing Later "the write-ahead log has failed, so nothing can be confirmed" "check the server log, fix the storage problem, and restart the broker";
    701 Closing "closing" Connection Later "the broker is shutting down" "reconnect later";
    702 BodyUnreadable "body-unreadable" Nothing Later "cannot read {} from the write-ahead log" "check that the disk or database responds, and if a data directory is damaged, stop the broker and run courant check" | "cannot read the message from the write-ahead log";
    703 DiskFull "disk-full" Nothing Later "the message was rejected because the disk is full" "consume messages or free disk space, then publish again";
    704 NoLeader "no-leader" Connection Later "the cluster has no leader" "connect to another node or try again, and check courant cluster status";
    705 LeaderChanged "leader-changed" Connection Later "the cluster's leader changed, so unconfirmed requests may or may not have succeeded" "reconnect, and repeat them with a deduplication key if they must not happen twice";
    706 NoSuchNode "no-such-node" Nothing Changed "node {} is not a member of the cluster" "use an address or ID from courant cluster status" | "the node is not a member of the cluster";
    707 ClusterConflict "cluster-conflict" Nothing Later "cannot change the cluster: {}" "check courant cluster status" | "cannot change the cluster in its current state";
    708 CrossShard "cross-shard" Nothing Changed "{} would span several shards" "give the names a common prefix, such as shop/, which keeps them on one shard" | "the operation would span several shards";
    709 ShardUnavailable "shard-unavailable" Nothing Later "the result would be incomplete, because {} did not respond" "try again, and check courant cluster status" | "the result would be incomplete, because a shard did not respond";
    710 ShardsChanging "shards-changing" Nothing Later "cannot create {} while the cluster is adding shards" "try again in a few seconds, and check courant cluster status" | "the name cannot be created while the cluster is adding shards";
}

impl Refusal {
    /// Returns the error with this number. For an error of a later release, it returns one with
    /// the same retry class, which the last two digits of every new number specify.
    #[doc(hidden)]
    pub fn closest_to(number: u16) -> Self {
        let known = Self::ALL.iter().copied().find(|it| it.number() == number);
        known.unwrap_or(match number % 100 {
            80.. => Self::ShardUnavailable,
            60..80 => Self::BadOption,
            _ => Self::NotSupported,
        })
    }

    /// Returns true if the error means that something does not exist.
    pub fn is_missing(self) -> bool {
        matches!(
            self,
            Self::NoSuchBinding
                | Self::NoSuchExchange
                | Self::NoSuchMessage
                | Self::NoSuchNamespace
                | Self::NoSuchNode
                | Self::NoSuchPush
                | Self::NoSuchQueue
                | Self::NoSuchRole
                | Self::NoSuchSchedule
                | Self::NoSuchSubscriber
                | Self::NoSuchSubscription
                | Self::NoSuchToken
                | Self::NoSuchTopic
                | Self::NoSuchUser
        )
    }

    /// Returns true if the broker is ending all sessions, so the client did nothing wrong.
    pub fn is_shutdown(self) -> bool {
        matches!(self, Self::Closing | Self::LeaderChanged)
    }

    /// Returns the error message and the suggested fix, with `subject` filled in. Pass an empty
    /// subject if it is unknown.
    pub fn explain(self, subject: &str) -> String {
        if subject.is_empty() {
            return format!("{}; {}", self.summary(), self.remedy().replace("{}", "NAME"));
        }
        let whole = format!("{}; {}", self.sentence(), self.remedy());
        whole.replace("{}", subject)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.number(), self.name(), self.summary())
    }
}

impl std::error::Error for Refusal {}

/// Generates `docs/reference/errors.md` from the catalog.
pub fn page() -> String {
    let mut page = String::from(
        "# Errors\n\n\
         This page lists every error that Courant returns for a request. An error's number and \
         name never\nchange, so match on those and not on the message. In a message, `…` stands \
         for a name or a detail.\n\n\
         - **Closes** is what the error closes: `nothing`, the `session` (the channel in AMQP) or \
         the\n  `connection`.\n\
         - **Retry** is `later` if the same request can succeed later, `changed` if you must \
         change it\n  first, and `never` if it cannot succeed.\n\n\
         Error 701 is also sent when an administrator closes a connection. Its message is then\n\
         `an administrator closed the connection`.\n\n\
         The fixes refer to the [text protocol](protocols/text.md), the\n\
         [binary protocol](protocols/binary.md), [queue settings](queue-settings.md) and\n\
         [schedules](../concepts/schedule.md). `cargo xtask fix` generates this page.\n\n\
         | Number | Name | Closes | Retry | Message | Fix |\n|---|---|---|---|---|---|\n",
    );
    for refusal in Refusal::ALL {
        let _ = writeln!(
            page,
            "| {} | `{}` | {} | {} | {} | {} |",
            refusal.number(),
            refusal.name(),
            format!("{:?}", refusal.closes()).to_lowercase(),
            format!("{:?}", refusal.retry()).to_lowercase(),
            refusal.sentence().replace("{}", "…"),
            refusal.remedy().replace("{}", "NAME"),
        );
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_rise_and_names_differ() {
        for pair in Refusal::ALL.windows(2) {
            assert!(pair[0].number() < pair[1].number(), "{pair:?}");
        }
        let names: std::collections::BTreeSet<_> = Refusal::ALL.iter().map(|r| r.name()).collect();
        assert_eq!(names.len(), Refusal::ALL.len());
    }

    #[test]
    fn no_message_shows_a_placeholder() {
        for refusal in Refusal::ALL {
            for text in [refusal.to_string(), refusal.explain(""), refusal.explain("orders")] {
                assert!(!text.contains("{}") && !text.contains("  "), "{text}");
            }
            assert!(!refusal.sentence().contains("; "), "{refusal}");
        }
    }

    #[test]
    fn the_page_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/errors.md");
        if std::env::var_os("COURANT_WRITE").is_some() {
            std::fs::write(path, page()).expect("docs/reference/errors.md is writable");
        }
        let there = std::fs::read_to_string(path).expect("docs/reference/errors.md exists");
        assert_eq!(there, page(), "run `cargo xtask fix` to write docs/reference/errors.md again");
    }
}
