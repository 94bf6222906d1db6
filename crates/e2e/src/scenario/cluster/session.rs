//! A text protocol session of the administrator, which gives up quickly on a silent node.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::broker::site::{ADMIN, Addresses, PASSWORD};
use crate::client::{Client, ClientError, Incoming, Message, Notice, field};
use crate::cluster::WITHIN;

/// Returns the argument of CONNECT.
pub(super) fn login() -> String {
    format!(r#"{{"user":"{ADMIN}","password":"{PASSWORD}"}}"#)
}

/// Runs `work` in a session, and repeats it on one node after another until it succeeds.
pub(super) fn with_session<T>(
    nodes: &[Addresses],
    mut work: impl FnMut(&mut Session) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (deadline, mut attempt) = (Instant::now() + WITHIN, 0);
    loop {
        let session = Session::open(nodes[attempt % nodes.len()].native, Duration::from_secs(10));
        let result = session.map_err(Into::into).and_then(|mut session| work(&mut session));
        if result.is_ok() || Instant::now() > deadline {
            return result;
        }
        attempt += 1;
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Everything that arrived up to the OK of a command.
#[derive(Debug, Default)]
pub(super) struct Response {
    fields: Vec<(String, String)>,
    pub(super) messages: Vec<Message>,
    pub(super) items: Vec<Notice>,
}

impl Response {
    pub(super) fn field(&self, key: &str) -> Option<&str> {
        field(&self.fields, key)
    }
}

#[derive(Debug)]
pub(super) struct Session {
    client: Client,
    patience: Duration,
}

impl Session {
    pub(super) fn open(address: SocketAddr, patience: Duration) -> Result<Self, ClientError> {
        let mut session = Self { client: Client::raw(address)?, patience };
        session.call(&format!("CONNECT {}", login()))?;
        Ok(session)
    }

    pub(super) fn call(&mut self, command: &str) -> Result<Response, ClientError> {
        self.client.send(format!("{command}\n").as_bytes())?;
        let mut response = Response::default();
        loop {
            match self.client.incoming(self.patience)? {
                Incoming::Ok(fields) => return Ok(Response { fields, ..response }),
                Incoming::Err(error) => return Err(ClientError::Refused(error)),
                Incoming::Msg(message) => response.messages.push(message),
                Incoming::Notice(item) if item.verb == "ITEM" => response.items.push(item),
                Incoming::Notice(_) | Incoming::Pong => {}
            }
        }
    }

    /// Fetches up to `count` ready messages, which stay unacked.
    pub(super) fn get(&mut self, queue: &str, count: usize) -> Result<Vec<Message>, ClientError> {
        match self.call(&format!("GET queue:{queue} count:{count}")) {
            Err(ClientError::Refused(error)) if error.number == 402 => Ok(Vec::new()),
            response => Ok(response?.messages),
        }
    }

    /// Acks messages, and waits until the acks are durable.
    pub(super) fn ack(&mut self, messages: &[Message]) -> Result<(), ClientError> {
        for some in messages.chunks(crate::client::ACKS_PER_LINE) {
            let handles = some.iter().filter_map(|message| message.handle);
            let options: Vec<_> = handles.map(|handle| format!("msg_id:{handle}")).collect();
            self.call(&format!("ACK {} confirm:synced", options.join(" ")))?;
        }
        Ok(())
    }

    /// Returns true if a queue has no messages, including dead letters that have not left it yet.
    pub(super) fn is_empty(&mut self, queue: &str) -> Result<bool, ClientError> {
        let counts = self.call(&format!("STATS queue:{queue}"))?;
        Ok(["ready", "open", "bytes"].iter().all(|name| counts.field(name) == Some("0")))
    }
}
