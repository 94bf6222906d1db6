//! Parses DEST, the destination argument of a command.
//!
//! The syntax is that of the text protocol (`queue:NAME`, `topic:NAME`, `exchange:NAME`), including
//! its escapes, so any name that the broker prints is a valid argument. A name without a type is a
//! queue, or an exchange where a queue is not possible.

use std::fmt;

use courant_wire::text::DestinationKind;
use courant_wire::{Text, escape};

use crate::visible::percent_encoded;

/// The types that can precede a name, separated from it by a colon.
pub(crate) const KINDS: &[&str] = &["queue", "topic", "exchange", "namespace"];

/// The help of a DEST argument.
pub(crate) const DEST_HELP: &str = "Queue name, topic:NAME or exchange:NAME";

/// A queue, topic or exchange, its name valid and without escapes.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}:{}", kind.name(), Escaped(name))]
pub(crate) struct Destination {
    /// The type.
    pub(crate) kind: DestinationKind,
    /// The name, unescaped.
    pub(crate) name: String,
}

impl Destination {
    /// Returns the type and the name as an administrative request takes them, without escapes.
    pub(crate) fn target(&self) -> String {
        format!("{}:{}", self.kind.name(), self.name)
    }

    /// Parses a queue.
    pub(crate) fn parse_queue(typed: &str) -> Result<Self, String> {
        Self::among(typed, &[DestinationKind::Queue], "a queue name or queue:NAME")
    }

    /// Parses the source of a binding, which is an exchange or a topic.
    pub(crate) fn parse_source(typed: &str) -> Result<Self, String> {
        const FORM: &str = "an exchange name, exchange:NAME or topic:NAME";
        Self::among(typed, &[DestinationKind::Exchange, DestinationKind::Topic], FORM)
    }

    /// Parses the target of a binding, which is a queue or an exchange.
    pub(crate) fn parse_target(typed: &str) -> Result<Self, String> {
        const FORM: &str = "a queue name, queue:NAME or exchange:NAME";
        Self::among(typed, &[DestinationKind::Queue, DestinationKind::Exchange], FORM)
    }

    /// Parses a queue, topic or exchange.
    pub(crate) fn parse_any(typed: &str) -> Result<Self, String> {
        const FORM: &str = "a queue name, queue:NAME, topic:NAME or exchange:NAME";
        let all = [DestinationKind::Queue, DestinationKind::Topic, DestinationKind::Exchange];
        Self::among(typed, &all, FORM)
    }

    /// Parses one of `kinds`. A bare name has the first of them.
    fn among(typed: &str, kinds: &[DestinationKind], form: &str) -> Result<Self, String> {
        let kind = kinds.first().copied().unwrap_or(DestinationKind::Queue);
        let prefix = typed.split_once(':').map(|(prefix, _)| prefix);
        // A type on its own is more likely a missing name than the name of a queue.
        if prefix.is_none() && !typed.is_empty() && !KINDS.contains(&typed) {
            return Ok(Self { kind, name: parse_name(typed)? });
        }
        let parsed = courant_wire::text::Destination::parse(typed.as_bytes());
        let Some(parsed) = parsed.filter(|parsed| kinds.contains(&parsed.kind)) else {
            // An unknown prefix can be a misspelled type, so it is not taken as part of a name.
            return Err(if prefix.is_some_and(|prefix| !KINDS.contains(&prefix)) {
                format!(
                    "expected {form}. If the colon is part of the name, use {}:{typed}",
                    kind.name()
                )
            } else {
                format!("expected {form}")
            });
        };
        let name = parsed.name(&mut Vec::new()).map_err(|error| error.to_string())?.to_owned();
        Ok(Self { kind: parsed.kind, name })
    }

    /// Converts it to a destination of the client library, with an optional routing key.
    pub(crate) fn with_key(&self, key: &str) -> anyhow::Result<courant_client::Destination> {
        let Self { kind, name } = self;
        let to = match kind {
            DestinationKind::Queue => courant_client::Destination::queue(name),
            DestinationKind::Topic => courant_client::Destination::topic(name),
            DestinationKind::Exchange => courant_client::Destination::exchange(name, b""),
            DestinationKind::Namespace | DestinationKind::Schedule | DestinationKind::Policy => {
                anyhow::bail!("{self} is not a queue, topic or exchange")
            }
        };
        Ok(to?.with_key(key.as_bytes())?)
    }

    /// Returns true if it is a topic pattern.
    pub(crate) fn is_pattern(&self) -> bool {
        let is_wildcard = |segment| matches!(segment, "*" | "#" | ">");
        self.kind == DestinationKind::Topic && self.name.split('.').any(is_wildcard)
    }
}

/// Displays a name with the escapes that commands accept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Escaped<'a>(pub(crate) &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut name = Vec::new();
        escape(&mut name, self.0.as_bytes());
        formatter.write_str(&percent_encoded(&String::from_utf8_lossy(&name)))
    }
}

/// Parses a name without a type, with the same escapes.
pub(crate) fn parse_name(typed: &str) -> Result<String, String> {
    let mut buffer = Vec::new();
    let name = Text::new(typed.as_bytes()).name(&mut buffer).map_err(|error| error.to_string())?;
    Ok(name.to_owned())
}

/// Parses a name whose type the command already specifies. That type may still precede the name, as
/// in `queue:orders`, but any other type is an error.
pub(crate) fn parse_name_of(kind: &'static str) -> impl Fn(&str) -> Result<String, String> + Clone {
    move |typed| match typed.split_once(':') {
        Some((typed_kind, name)) if typed_kind == kind => parse_name(name),
        Some((other, _)) if KINDS.contains(&other) => {
            Err(format!("expected the type {kind}, not {other}. Write a colon in a name as %3A"))
        }
        _ => parse_name(typed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_can_be_typed() {
        for (typed, printed) in [
            ("queue:orders", "queue:orders"),
            ("topic:a b", "topic:a%20b"),
            ("topic:a%20b", "topic:a%20b"),
            ("queue:a%25", "queue:a%25"),
            ("queue:größe", "queue:größe"),
        ] {
            let destination = Destination::parse_any(typed).unwrap();
            assert_eq!(destination.to_string(), printed);
            assert_eq!(Destination::parse_any(printed).unwrap(), destination);
        }
    }

    #[test]
    fn every_command_takes_its_kinds() {
        assert!(Destination::parse_any("exchange:x").is_ok());
        assert!(Destination::parse_source("queue:q").unwrap_err().contains("exchange:NAME"));
        assert!(Destination::parse_target("topic:t").unwrap_err().contains("queue:NAME"));
        assert!(Destination::parse_queue("topic:t").is_err());
        let parse = parse_name_of("queue");
        for typed in ["a%20b", "queue:a%20b"] {
            assert_eq!(parse(typed).as_deref(), Ok("a b"));
        }
        assert_eq!(parse("queue%3Aa").as_deref(), Ok("queue:a"));
        assert_eq!(parse("a:b").as_deref(), Ok("a:b"));
        assert!(parse("topic:a").unwrap_err().contains("not topic"));
    }

    #[test]
    fn patterns_have_a_wildcard_for_a_segment() {
        let is_pattern = |typed| Destination::parse_any(typed).unwrap().is_pattern();
        assert!(["topic:sensors.*", "topic:#", "topic:a.>"].into_iter().all(is_pattern));
        assert!(!["topic:sensors", "topic:a*.b", "queue:a.*"].into_iter().any(is_pattern));
    }

    #[test]
    fn a_bare_name_is_a_queue_or_the_source_of_a_binding() {
        assert_eq!(Destination::parse_any("a%20b").unwrap().to_string(), "queue:a%20b");
        assert_eq!(Destination::parse_target("q").unwrap().to_string(), "queue:q");
        assert_eq!(Destination::parse_source("x").unwrap().to_string(), "exchange:x");
        assert!(Destination::parse_any("a:b").unwrap_err().ends_with("use queue:a:b"));
    }

    #[test]
    fn an_error_shows_the_valid_forms() {
        for typed in ["topic", "", "queue:", "namespace:x", "Queue:x"] {
            assert!(Destination::parse_any(typed).unwrap_err().contains("queue:NAME"), "{typed}");
        }
        assert!(Destination::parse_any("queue:%zz").unwrap_err().contains("hexadecimal"));
        assert!(Destination::parse_any(&format!("queue:{}", "x".repeat(256))).is_err());
        assert!(Destination::parse_any("queue:a%0Ab").is_err());
    }
}
