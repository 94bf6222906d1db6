//! The broker's address, the credentials and the protocol to use.

use anyhow::Result;
use courant_wire::text::Login;

use super::control::Control;
use crate::socket::Socket;

/// The two protocols of the native port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Door {
    /// `docs/reference/protocols/binary.md`
    Binary,
    /// `docs/reference/protocols/text.md`
    Text,
}

impl Door {
    /// For people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Door::Binary => "binary",
            Door::Text => "text",
        }
    }
}

/// The way to a broker.
pub trait Access: Sync {
    /// A connection on which nothing was said yet.
    fn open(&self) -> Result<Box<dyn Socket>>;
    /// What to say of the session.
    fn login(&self) -> Login;
}

/// One thing at a broker, which a load has for itself.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    /// The broker.
    pub access: &'a dyn Access,
    /// A session there.
    pub control: &'a Control,
    /// The protocol.
    pub door: Door,
    /// The name of the queue or topic: letters, digits, dots.
    pub name: &'a str,
}
