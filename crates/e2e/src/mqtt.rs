//! A low-level MQTT client that sends exactly what a test specifies.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use courant_wire::mqtt::packet::{self, Read};
use courant_wire::mqtt::{PacketKind, Publish, Version};

const WITHIN: Duration = Duration::from_secs(30);
const BYTES_MAX: usize = 32 << 20;

/// A connection.
#[derive(Debug)]
pub struct Mqtt {
    stream: TcpStream,
    read: Vec<u8>,
    version: Version,
}

/// A packet of the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// What it is.
    pub kind: PacketKind,
    /// The lower half of its first byte.
    pub flags: u8,
    /// What stands in it.
    pub body: Vec<u8>,
}

/// A message of the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    /// Its topic.
    pub topic: String,
    /// Its payload.
    pub payload: String,
    /// Its quality, whether it may have come before, and whether it is retained.
    pub flags: (u8, bool, bool),
    /// Its number; 0 if it has none.
    pub id: u16,
}

/// A CONNECT.
pub struct Hello<'a> {
    /// The client's id.
    pub id: &'a str,
    /// Whether it wants a new session.
    pub is_clean: bool,
    /// Topic and payload of its will.
    pub will: Option<(&'a str, &'a str)>,
    /// Seconds for which its session is kept, in version 5.
    pub expiry_s: u32,
}

/// Bytes with their length before them.
#[must_use]
pub fn text(text: &str) -> Vec<u8> {
    let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
    [&length.to_be_bytes()[..], text.as_bytes()].concat()
}

/// A packet with that first byte.
#[must_use]
pub fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let (body, mut out) = (parts.concat(), vec![first]);
    let mut left = body.len();
    loop {
        let low = u8::try_from(left % 128).unwrap_or_default();
        left /= 128;
        out.push(if left > 0 { low | 128 } else { low });
        if left == 0 {
            break;
        }
    }
    [out, body].concat()
}

impl Hello<'_> {
    /// The packet.
    #[must_use]
    pub fn packet(&self, version: Version) -> Vec<u8> {
        let mut flags = u8::from(self.is_clean) << 1;
        let is_v5 = version == Version::V5;
        let mut will = Vec::new();
        if let Some((topic, payload)) = self.will {
            // Of quality 1.
            flags |= 0b1100;
            will = [if is_v5 { &[0][..] } else { &[] }, &text(topic), &text(payload)].concat();
        }
        let expiry = self.expiry_s.to_be_bytes();
        let properties = if is_v5 { [&[5, 17][..], &expiry].concat() } else { Vec::new() };
        let level = if is_v5 { 5 } else { 4 };
        // This client sends no pings by itself, so its keep-alive is 600 seconds.
        packet(0x10, &[&text("MQTT"), &[level, flags, 2, 88], &properties, &text(self.id), &will])
    }
}

impl Mqtt {
    /// Connects and says nothing.
    pub fn raw(address: SocketAddr, version: Version) -> Result<Self> {
        let stream = TcpStream::connect(address).context("the MQTT door")?;
        stream.set_read_timeout(Some(WITHIN))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, read: Vec::new(), version })
    }

    /// Opens a connection. Says whether the session went on.
    pub fn open(address: SocketAddr, version: Version, hello: &Hello<'_>) -> Result<(Self, bool)> {
        let mut client = Self::raw(address, version)?;
        client.send(&hello.packet(version))?;
        let said = client.expect(PacketKind::ConnAck)?;
        ensure!(said.body.get(1) == Some(&0), "refused: {said:?}");
        Ok((client, said.body.first() == Some(&1)))
    }

    /// Logs in on this connection. Returns the reason code, and whether a session was resumed.
    pub fn log_in(&mut self, hello: &Hello<'_>, user: &str, password: &str) -> Result<(u8, bool)> {
        let plain = hello.packet(self.version);
        let Read::Packet(connect) = packet::read(&plain, BYTES_MAX) else { bail!("not a packet") };
        let mut body = connect.body.to_vec();
        // The flags follow the protocol's name and level.
        body[7] |= 0xc0;
        self.send(&packet(0x10, &[&body, &text(user), &text(password)]))?;
        let said = self.expect(PacketKind::ConnAck)?;
        Ok((said.body[1], said.body[0] == 1))
    }

    /// Publishes at `QoS` 1, and returns the reason code of the PUBACK. `properties` are those of
    /// MQTT 5.
    pub fn publish_acked(
        &mut self,
        (topic, payload): (&str, &str),
        is_retained: bool,
        properties: &[u8],
    ) -> Result<u8> {
        let length = if self.version == Version::V5 {
            vec![u8::try_from(properties.len())?]
        } else {
            Vec::new()
        };
        self.send(&packet(
            0x32 | u8::from(is_retained),
            &[&text(topic), &[0, 1], &length, properties, payload.as_bytes()],
        ))?;
        Ok(self.expect(PacketKind::PubAck)?.body.get(2).copied().unwrap_or(0))
    }

    /// Limits how long a read waits.
    pub fn set_timeout(&self, timeout: Duration) -> Result<()> {
        Ok(self.stream.set_read_timeout(Some(timeout))?)
    }

    /// Sends bytes.
    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.stream.write_all(bytes)?)
    }

    /// Subscribes with that quality, and gives what it is told.
    pub fn subscribe(&mut self, filter: &str, qos: u8) -> Result<u8> {
        let properties = if self.version == Version::V5 { &[0][..] } else { &[] };
        self.send(&packet(0x82, &[&[0, 9], properties, &text(filter), &[qos]]))?;
        let said = self.expect(PacketKind::SubAck)?;
        said.body.last().copied().context("a reason")
    }

    /// Unsubscribes, and waits for the UNSUBACK.
    pub fn unsubscribe(&mut self, filter: &str) -> Result<()> {
        let properties = if self.version == Version::V5 { &[0][..] } else { &[] };
        self.send(&packet(0xa2, &[&[0, 9], properties, &text(filter)]))?;
        self.expect(PacketKind::UnsubAck).map(drop)
    }

    /// Sends DISCONNECT, and waits until the broker has closed the connection.
    pub fn disconnect(mut self) -> Result<()> {
        self.send(&[0xe0, 0])?;
        while self.hear().is_ok() {}
        Ok(())
    }

    /// Returns true if the broker closes the connection without sending another packet.
    pub fn is_closed(&mut self) -> bool {
        self.hear().is_err_and(|error| {
            let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
            kind.is_none_or(|kind| kind == std::io::ErrorKind::ConnectionReset)
        })
    }

    /// Publishes with that quality and number; the answers are the caller's.
    pub fn publish(&mut self, (topic, payload): (&str, &str), qos: u8, id: u16) -> Result<()> {
        let number = id.to_be_bytes();
        let number = if qos > 0 { &number[..] } else { &[] };
        let properties = if self.version == Version::V5 { &[0][..] } else { &[] };
        self.send(&packet(0x30 | qos << 1, &[&text(topic), number, properties, payload.as_bytes()]))
    }

    /// PUBACK, PUBREC, PUBREL or PUBCOMP.
    pub fn answer(&mut self, kind: PacketKind, id: u16) -> Result<()> {
        let flags = if kind == PacketKind::PubRel { 2 } else { 0 };
        self.send(&packet((kind as u8) << 4 | flags, &[&id.to_be_bytes()]))
    }

    /// Waits for a message.
    pub fn message(&mut self) -> Result<Heard> {
        let said = self.expect(PacketKind::Publish)?;
        self.decode(&said)
    }

    /// Decodes a PUBLISH.
    pub fn decode(&self, Said { kind, flags, body }: &Said) -> Result<Heard> {
        ensure!(*kind == PacketKind::Publish, "{kind:?} instead of PUBLISH");
        let packet = packet::Packet { kind: *kind, flags: *flags, body, size: 0 };
        let publish = Publish::read(&packet, self.version)?;
        Ok(Heard {
            topic: publish.topic.to_owned(),
            payload: String::from_utf8_lossy(publish.payload).into_owned(),
            flags: (publish.qos, publish.is_again, publish.is_retained),
            id: publish.id,
        })
    }

    /// Waits for a packet of that kind and gives the number in it.
    pub fn number(&mut self, kind: PacketKind) -> Result<u16> {
        let said = self.expect(kind)?;
        let number = said.body.first_chunk().context("a number")?;
        Ok(u16::from_be_bytes(*number))
    }

    /// Waits for a packet, which has to be of that kind.
    pub fn expect(&mut self, kind: PacketKind) -> Result<Said> {
        let said = self.hear()?;
        ensure!(said.kind == kind, "{said:?} instead of {kind:?}");
        Ok(said)
    }

    /// The next packet.
    pub fn hear(&mut self) -> Result<Said> {
        loop {
            match packet::read(&self.read, BYTES_MAX) {
                Read::Refused(error) => return Err(error.into()),
                Read::Packet(packet) => {
                    let (kind, flags) = (packet.kind, packet.flags);
                    let said = Said { kind, flags, body: packet.body.to_vec() };
                    let size = packet.size;
                    self.read.drain(..size);
                    return Ok(said);
                }
                Read::Incomplete(_) => {
                    let mut part = [0; 8192];
                    match self.stream.read(&mut part)? {
                        0 => bail!("the broker closed the connection"),
                        count => self.read.extend_from_slice(&part[..count]),
                    }
                }
            }
        }
    }

    /// Returns the next packet if it arrives in time.
    pub fn hear_within(&mut self, time: Duration) -> Result<Option<Said>> {
        self.stream.set_read_timeout(Some(time))?;
        let heard = self.hear();
        self.stream.set_read_timeout(Some(WITHIN))?;
        Ok(heard.ok())
    }

    /// Returns true if nothing arrives for a moment.
    pub fn is_quiet(&mut self) -> Result<bool> {
        Ok(self.hear_within(Duration::from_millis(300))?.is_none())
    }
}
