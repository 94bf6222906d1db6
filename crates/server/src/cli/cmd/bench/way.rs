//! Connects to the broker under test with blocking sockets, in plaintext or with TLS.

use std::io::{self, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use courant_load::courant::Access;
use courant_load::socket::Socket;
use courant_wire::text::Login;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::cli::endpoint::Endpoint;

/// The address of the broker, and the credentials for it.
#[derive(Debug)]
pub(super) struct Way {
    pub(super) address: String,
    login: Login,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
}

impl Way {
    /// Connects to the broker that the options specify.
    pub(super) fn of(endpoint: &Endpoint, address: String) -> anyhow::Result<Self> {
        let login = endpoint.login("courant bench")?;
        let tls = match endpoint.tls_config().context("cannot set up TLS")? {
            None => None,
            Some(config) => {
                let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
                let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
                let name = ServerName::try_from(host.clone()).map_err(|_| {
                    anyhow!("cannot use TLS: {host:?} is not a valid host name or IP address")
                })?;
                Some((config, name))
            }
        };
        Ok(Self { address, login, tls })
    }

    /// Connects to a local broker that has no users.
    pub(super) fn open_to_all(address: String) -> Self {
        let client_id = Some("courant bench".to_owned());
        Self { address, login: Login { client_id, ..Login::default() }, tls: None }
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }
}

impl Access for Way {
    fn open(&self) -> anyhow::Result<Box<dyn Socket>> {
        let stream = match TcpStream::connect(&self.address) {
            Ok(stream) => stream,
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                bail!(
                    "no broker is listening on {}. Start one with `courant serve`, or check --addr",
                    self.address
                )
            }
            Err(error) => {
                return Err(error).context(format!("cannot connect to {}", self.address));
            }
        };
        stream.set_nodelay(true)?;
        let Some((config, name)) = &self.tls else { return Ok(Box::new(stream)) };
        let session = ClientConnection::new(Arc::clone(config), name.clone())?;
        Ok(Box::new(Sealed(StreamOwned::new(session, stream))))
    }

    fn login(&self) -> Login {
        self.login.clone()
    }
}

/// A socket behind TLS.
struct Sealed(StreamOwned<ClientConnection, TcpStream>);

impl Read for Sealed {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes)
    }
}

impl Write for Sealed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Socket for Sealed {
    fn tcp(&self) -> &TcpStream {
        &self.0.sock
    }
}
