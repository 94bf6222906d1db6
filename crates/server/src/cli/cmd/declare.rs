//! `courant declare`: creates queues, exchanges, topics, durable subscribers and namespaces.

use clap::{Args, Subcommand, ValueEnum};
use courant_client::RequestError;
use courant_wire::admin::{Answer, Request};
use courant_wire::text::{DestinationKind, Line, request};

use crate::cli::cmd::policies::Policies;
use crate::cli::cmd::{COMMON_EXIT_CODES, print_done};
use crate::cli::conflict;
use crate::cli::destination::{Escaped, parse_name, parse_name_of};
use crate::cli::endpoint::CommonFlags;
use crate::cli::session::Session;

const HELP: &str = "\
If the object already exists with the same options, nothing changes. If its options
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
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct Declare {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    Queue(Queue),
    Exchange(Exchange),
    Topic(Topic),
    Subscriber(Subscriber),
    Namespace(Namespace),
}

/// Create a queue, which delivers each message to one consumer
#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct Queue {
    /// Queue name. If you omit it, the broker generates a name, which is printed
    #[arg(value_parser = parse_name_of("queue"))]
    name: Option<String>,

    #[command(flatten)]
    policies: Policies,

    #[command(flatten)]
    common: CommonFlags,
}

/// Create an exchange, which routes messages to the queues and exchanges bound to it
#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct Exchange {
    /// Exchange name
    #[arg(value_parser = parse_name_of("exchange"))]
    name: String,

    /// Exchange type
    #[arg(long = "type", alias = "kind", value_name = "TYPE", value_enum, default_value_t)]
    kind: ExchangeKind,

    /// Accept messages only from other exchanges, not from clients
    #[arg(long)]
    internal: bool,

    /// Delete the exchange when its last binding is removed
    #[arg(long)]
    auto_delete: bool,

    /// Existing exchange that receives the messages that match no binding
    #[arg(visible_alias = "alternate-exchange")]
    #[arg(long, value_name = "EXCHANGE", value_parser = parse_name_of("exchange"))]
    alternate: Option<String>,

    #[command(flatten)]
    common: CommonFlags,
}

/// Create a topic, which delivers each message to all subscribers
#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct Topic {
    /// Topic name
    #[arg(value_parser = parse_name_of("topic"))]
    name: String,

    #[command(flatten)]
    common: CommonFlags,
}

/// Create a durable subscriber, which keeps a topic's messages until they are consumed
#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct Subscriber {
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
}

/// Create a namespace, which has its own queues, topics and exchanges
#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct Namespace {
    /// Namespace name
    #[arg(value_parser = parse_name_of("namespace"))]
    name: String,

    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum ExchangeKind {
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
        let common = self.what.common();
        let session = Session::open(&common.endpoint, "courant declare").await?;
        let declared = format!("{}:{}", self.what.kind(), Escaped(&self.declare(&session).await?));
        match &self.what {
            What::Subscriber(Subscriber { name, .. }) => {
                let name = Escaped(name).to_string();
                print_done(common.json, &[("declared", &declared), ("subscriber", &name)])
            }
            _ => print_done(common.json, &[("declared", &declared)]),
        }
    }

    /// Returns the name of the object, which the broker generates for a queue without one.
    async fn declare(&self, session: &Session) -> anyhow::Result<String> {
        // Invalid settings take the other path, so that the error is the same as with a name.
        if let (What::Queue(queue), "") = (&self.what, self.what.name())
            && queue.policies.are_valid()
        {
            let settings = queue.policies.settings();
            return match session
                .admin(Request::DeclareQueue { name: String::new(), settings })
                .await?
            {
                Answer::Named { name } => Ok(name),
                _ => Err(RequestError::UnexpectedAnswer.into()),
            };
        }
        let mut command = Vec::new();
        self.what.write(&mut command);
        match session.ask(|out| out.extend_from_slice(&command)).await {
            Ok(()) => Ok(self.what.name().to_owned()),
            Err(error) => Err(conflict::with_values(error, session, &command).await),
        }
    }
}

impl What {
    fn common(&self) -> &CommonFlags {
        match self {
            Self::Queue(queue) => &queue.common,
            Self::Exchange(exchange) => &exchange.common,
            Self::Topic(topic) => &topic.common,
            Self::Subscriber(subscriber) => &subscriber.common,
            Self::Namespace(namespace) => &namespace.common,
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::Queue(_) => "queue",
            Self::Exchange(_) => "exchange",
            Self::Topic(_) | Self::Subscriber(_) => "topic",
            Self::Namespace(_) => "namespace",
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::Queue(queue) => queue.name.as_deref().unwrap_or_default(),
            Self::Exchange(Exchange { name, .. })
            | Self::Topic(Topic { name, .. })
            | Self::Subscriber(Subscriber { topic: name, .. })
            | Self::Namespace(Namespace { name, .. }) => name,
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let declare = |out, kind, name: &str| request::declare_line(out, kind, name.as_bytes());
        match self {
            Self::Queue(queue) => {
                queue.policies.write(declare(out, DestinationKind::Queue, self.name())).end();
            }
            Self::Exchange(exchange) => exchange.write(out),
            Self::Topic(topic) => declare(out, DestinationKind::Topic, &topic.name).end(),
            Self::Subscriber(subscriber) => {
                let line = declare(out, DestinationKind::Topic, &subscriber.topic);
                subscriber.policies.write(line.text("name", subscriber.name.as_bytes())).end();
            }
            Self::Namespace(namespace) => {
                Line::new(out, b"DECLARE").text("namespace", namespace.name.as_bytes()).end();
            }
        }
    }
}

impl Exchange {
    fn write(&self, out: &mut Vec<u8>) {
        let name = self.name.as_bytes();
        let mut line = request::declare_line(out, DestinationKind::Exchange, name);
        if let Some(word) = self.kind.to_possible_value() {
            line = line.token("kind", word.get_name().as_bytes());
        }
        if self.internal {
            line = line.yes_no("internal", true);
        }
        if self.auto_delete {
            line = line.yes_no("auto_delete", true);
        }
        if let Some(alternate) = &self.alternate {
            line = line.text("alternate", alternate.as_bytes());
        }
        line.end();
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
        declare.what.write(&mut out);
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
