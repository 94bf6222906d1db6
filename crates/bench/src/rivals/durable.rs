//! Durable queues of other brokers: publish with confirms, deliver, acknowledge.

use std::net::SocketAddr;

use anyhow::Result;
use courant_load::answered::{AnsweredPath, Parser};
use courant_load::socket::Socket;

use crate::rivals::link::{Answers, Link, Question};

/// How one broker keeps messages.
#[derive(Clone, Copy)]
pub struct Durable {
    /// How it answers before the load.
    pub answers: Answers,
    /// What the publisher says before the load; it comes first.
    pub publisher: &'static [Question<'static>],
    /// What the consumer says before the load.
    pub consumer: &'static [Question<'static>],
    /// Appends a message as it is published; all have one length.
    pub publish: fn(&mut Vec<u8>, &[u8]),
    /// Understands what the broker says under load, on one connection.
    pub parser: fn() -> Box<dyn Parser>,
}

impl std::fmt::Debug for Durable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Durable").field("answers", &self.answers).finish_non_exhaustive()
    }
}

/// The durable path of a running broker, for one publisher.
#[derive(Debug, Clone, Copy)]
pub struct DurablePeer {
    /// The address that the publisher connects to.
    pub publish_at: SocketAddr,
    /// The address that the consumer connects to.
    pub consume_at: SocketAddr,
    /// The protocol.
    pub durable: Durable,
}

impl DurablePeer {
    /// Connects the publisher and the consumer to the same address.
    #[must_use]
    pub fn new(address: SocketAddr, durable: Durable) -> DurablePeer {
        DurablePeer { publish_at: address, consume_at: address, durable }
    }
}

impl AnsweredPath for DurablePeer {
    fn publisher(&self, _number: usize) -> Result<Box<dyn Socket>> {
        Link::greeted_in(self.publish_at, self.durable.answers, self.durable.publisher)
    }

    fn consumer(&self) -> Result<Box<dyn Socket>> {
        Link::greeted_in(self.consume_at, self.durable.answers, self.durable.consumer)
    }

    fn publish(&self, _publisher: usize, out: &mut Vec<u8>, body: &[u8]) {
        (self.durable.publish)(out, body);
    }

    fn before(&self, _publisher: usize, _out: &mut Vec<u8>, _bytes: usize) {}

    fn publisher_parser(&self) -> Box<dyn Parser> {
        (self.durable.parser)()
    }

    fn consumer_parser(&self) -> Box<dyn Parser> {
        (self.durable.parser)()
    }
}
