//! `courant declare`: creates queues, exchanges, topics, durable subscribers and namespaces.

use clap::{Args, Subcommand, ValueEnum};
use courant_client::RequestError;
use courant_wire::admin::{Answer, Request};
use courant_wire::text::{DestinationKind, Line, request};
use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::cli::cmd::arguments::value_name;
use crate::cli::cmd::policies::Policies;
use crate::cli::cmd::print_done;
use crate::cli::conflict;
use crate::cli::destination::{Escaped, parse_name, parse_name_of};
use crate::cli::endpoint::CommonFlags;
use crate::cli::session::Session;

const HELP: &str = "\
A queue that exists without settings receives the given ones, and a change made with
courant set stays. Otherwise, an existing object does not change: if its options
differ, the command fails and names the option. Durations need a unit (500ms, 30s,
5m, 2h), and sizes can have one (64KiB, 1GiB).

Examples:
  courant declare orders    # short for: courant declare queue orders
  courant declare queue jobs --max-length 100000 --overflow block --max-attempts 5
  courant declare exchange logs --type topic
  courant declare topic events
  courant declare subscriber events billing
";

/// Create a queue, exchange, topic, durable subscriber or namespace
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(super) enum Declare {
    /// Create a queue, which delivers each message to one consumer
    Queue {
        /// Queue name. If you omit it, the broker generates a name, which is printed
        #[arg(value_parser = parse_name_of("queue"))]
        name: Option<String>,

        #[command(flatten)]
        policies: Policies,

        #[command(flatten)]
        common: CommonFlags,
    },
    /// Create an exchange, which routes messages to the queues and exchanges bound to it
    Exchange {
        /// Exchange name
        #[arg(value_parser = parse_name_of("exchange"))]
        name: String,

        #[command(flatten)]
        options: Exchange,

        #[command(flatten)]
        common: CommonFlags,
    },
    /// Create a topic, which delivers each message to all subscribers
    Topic {
        /// Topic name
        #[arg(value_parser = parse_name_of("topic"))]
        name: String,

        #[command(flatten)]
        common: CommonFlags,
    },
    /// Create a durable subscriber, which keeps a topic's messages until they are consumed
    Subscriber {
        /// Topic name
        #[arg(value_parser = parse_name_of("topic"))]
        topic: String,

        /// Subscriber name
        #[arg(value_parser = parse_name)]
        name: String,

        #[command(flatten)]
        policies: Policies,

        #[command(flatten)]
        common: CommonFlags,
    },
    /// Create a namespace, which has its own queues, topics and exchanges
    Namespace {
        /// Namespace name
        #[arg(value_parser = parse_name_of("namespace"))]
        name: String,

        #[command(flatten)]
        common: CommonFlags,
    },
}

/// How an exchange routes, as flags or as a table of a topology file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Args, Serialize, Deserialize)]
#[group(skip)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Exchange {
    /// Exchange type
    #[arg(long = "type", alias = "kind", value_name = "TYPE", value_enum, default_value_t)]
    #[serde(alias = "type", deserialize_with = "kind_in_any_case")]
    pub(super) kind: ExchangeKind,
    /// Accept messages only from other exchanges, not from clients
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) internal: bool,
    /// Delete the exchange when its last binding is removed
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) auto_delete: bool,
    /// Existing exchange that receives the messages that match no binding
    #[arg(visible_alias = "alternate-exchange")]
    #[arg(long, value_name = "EXCHANGE", value_parser = parse_name_of("exchange"))]
    pub(super) alternate: Option<String>,
    #[arg(skip)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) delayed: bool,
    #[arg(skip)]
    pub(super) hash_header: Option<String>,
    #[arg(skip)]
    pub(super) hash_property: Option<String>,
}

fn kind_in_any_case<'de, D: Deserializer<'de>>(from: D) -> Result<ExchangeKind, D::Error> {
    ExchangeKind::deserialize(String::deserialize(from)?.to_lowercase().into_deserializer())
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ExchangeKind {
    /// Route to the bindings whose key equals the routing key
    #[default]
    Direct,
    /// Route to all bindings
    Fanout,
    /// Route to the bindings whose pattern matches the routing key
    Topic,
    /// Route to the bindings whose headers match those of the message
    Headers,
    /// Route to one binding, chosen by a hash of the routing key
    Hash,
}

impl Declare {
    /// Declares the object.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let (kind, _, common) = self.parts();
        let session = Session::open(&common.endpoint, "courant declare").await?;
        let declared = format!("{}:{}", kind.name(), Escaped(&self.declare(&session).await?));
        match &self {
            Self::Subscriber { name, .. } => {
                let name = Escaped(name).to_string();
                print_done(common.json, &[("declared", &declared), ("subscriber", &name)])
            }
            _ => print_done(common.json, &[("declared", &declared)]),
        }
    }

    /// Returns the name of the object, which the broker generates for a queue without one.
    async fn declare(&self, session: &Session) -> anyhow::Result<String> {
        let (_, name, _) = self.parts();
        // Invalid settings take the other path, so that the error is the same as with a name.
        if let (Self::Queue { policies, .. }, "") = (self, name)
            && policies.are_valid()
        {
            let request =
                Request::DeclareQueue { name: String::new(), settings: policies.settings() };
            return match session.admin(request).await? {
                Answer::Named { name } => Ok(name),
                _ => Err(RequestError::UnexpectedAnswer.into()),
            };
        }
        let mut command = Vec::new();
        self.write(&mut command);
        match session.ask(|out| out.extend_from_slice(&command)).await {
            Ok(()) => {
                conflict::warn_if_overridden(session, &command).await;
                Ok(name.to_owned())
            }
            Err(error) => Err(conflict::with_values(error, session, &command).await),
        }
    }

    /// Returns the type and the name that DECLARE takes, and the flags of all subcommands.
    fn parts(&self) -> (DestinationKind, &str, &CommonFlags) {
        match self {
            Self::Queue { name, common, .. } => {
                (DestinationKind::Queue, name.as_deref().unwrap_or_default(), common)
            }
            Self::Exchange { name, common, .. } => (DestinationKind::Exchange, name, common),
            Self::Topic { name, common } => (DestinationKind::Topic, name, common),
            Self::Subscriber { topic, common, .. } => (DestinationKind::Topic, topic, common),
            Self::Namespace { name, common } => (DestinationKind::Namespace, name, common),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let (kind, name, _) = self.parts();
        let line = request::declare_line(out, kind, name.as_bytes());
        match self {
            Self::Queue { policies, .. } => policies.write(line).end(),
            Self::Exchange { options, .. } => options.write(line).end(),
            Self::Subscriber { name, policies, .. } => {
                policies.write(line.text("name", name.as_bytes())).end();
            }
            Self::Topic { .. } | Self::Namespace { .. } => line.end(),
        }
    }
}

impl Exchange {
    /// Adds the options to a DECLARE.
    pub(super) fn write<'o>(&self, line: Line<'o>) -> Line<'o> {
        let options = [
            ("internal", self.internal.then_some("yes")),
            ("auto_delete", self.auto_delete.then_some("yes")),
            ("delayed", self.delayed.then_some("yes")),
            ("alternate", self.alternate.as_deref()),
            ("hash_header", self.hash_header.as_deref()),
            ("hash_property", self.hash_property.as_deref()),
        ];
        let line = line.token("kind", value_name(&self.kind).as_bytes());
        let given = options.into_iter().filter_map(|(key, value)| Some((key, value?)));
        given.fold(line, |line, (key, value)| line.text(key, value.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::cmd::{Cli, Command};

    fn command(words: &str) -> String {
        let words = ["courant", "declare"].into_iter().chain(words.split(' '));
        let Command::Declare(declare) = Cli::try_parse_from(words).unwrap().command else {
            panic!("no declare");
        };
        let mut out = Vec::new();
        declare.write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn every_policy_is_an_option_on_the_line() {
        assert_eq!(command("queue orders"), "DECLARE queue:orders\n");
        assert_eq!(command("queue"), "DECLARE queue:\n");
        assert_eq!(
            command(
                "queue a%20b --transient --auto-delete --expires 2h --visibility 30s \
                 --max-length 5 --max-bytes 1GiB --max-message-bytes 64KiB --overflow drop-oldest \
                 --message-ttl 500ms --max-attempts 3"
            ),
            "DECLARE queue:a%20b durable:no visibility:30000 auto_delete:yes max_length:5 \
             max_bytes:1073741824 max_message_bytes:65536 overflow:drop-oldest message_ttl:500 \
             expires:7200000 max_attempts:3\n"
        );
    }

    #[test]
    fn exchanges_topics_subscribers_and_namespaces() {
        assert_eq!(command("exchange x"), "DECLARE exchange:x kind:direct\n");
        assert_eq!(
            command("exchange x --kind topic --internal --auto-delete --alternate y"),
            "DECLARE exchange:x kind:topic internal:yes auto_delete:yes alternate:y\n"
        );
        assert_eq!(command("topic events"), "DECLARE topic:events\n");
        assert_eq!(
            command("subscriber events billing --max-length 7"),
            "DECLARE topic:events name:billing max_length:7\n"
        );
        assert_eq!(command("namespace acme"), "DECLARE namespace:acme\n");
    }
}
