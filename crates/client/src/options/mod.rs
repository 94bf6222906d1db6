//! Connection options and credentials.

use std::path::PathBuf;

use serde_json::{Map, Value};

/// Options for connecting to a broker.
///
/// ```
/// use courant_client::{Login, Options};
/// let options = Options::new("localhost:7530").login(Login::Token("secret".to_owned()));
/// ```
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) address: String,
    pub(crate) tls: Option<Tls>,
    login: Option<Login>,
    namespace: Option<String>,
    client_id: Option<String>,
    pub(crate) window: WindowSize,
    pub(crate) is_once: bool,
}

/// The credentials that the client authenticates with.
#[derive(Clone)]
pub enum Login {
    /// A user name and password.
    Password {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// An access token.
    Token(String),
}

impl std::fmt::Debug for Login {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Login(..)")
    }
}

/// TLS options.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// A PEM file of trusted CA certificates. `None` uses the system's trust store.
    pub ca: Option<PathBuf>,
}

/// Limits on unconfirmed messages. Publishing waits while the window is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowSize {
    /// The maximum number of messages, at least 1.
    pub messages: u32,
    /// The maximum total size in bytes, including properties. A larger message is sent on its own.
    pub bytes: u32,
}

impl Default for WindowSize {
    /// Returns a window of 8,192 messages and 32 MiB.
    fn default() -> Self {
        Self { messages: 8192, bytes: 32 * 1024 * 1024 }
    }
}

impl Options {
    /// Creates options for the broker at `host:port`, without TLS or credentials.
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            tls: None,
            login: None,
            namespace: None,
            client_id: None,
            window: WindowSize::default(),
            is_once: false,
        }
    }

    /// Enables TLS. The broker's certificate must be valid for the host in the address.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets the credentials.
    #[must_use]
    pub fn login(mut self, login: Login) -> Self {
        self.login = Some(login);
        self
    }

    /// Sets the namespace. The default is `/`.
    #[must_use]
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = Some(namespace.into());
        self
    }

    /// Sets a name that identifies this client to operators.
    #[must_use]
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = Some(client_id.into());
        self
    }

    /// Sets the window for [`crate::Client::publish`]. Each publisher has a separate window.
    #[must_use]
    pub fn window(mut self, window: WindowSize) -> Self {
        self.window = window;
        self
    }

    /// Disables reconnection. The client stops when its connection ends, and
    /// [`crate::Client::lost`] returns the reason.
    #[must_use]
    pub fn once(mut self) -> Self {
        self.is_once = true;
        self
    }

    /// Returns the JSON object for the CONNECT frame.
    pub(crate) fn json(&self) -> Vec<u8> {
        let mut object = Map::new();
        let mut set = |key: &str, value: &str| {
            object.insert(key.to_owned(), Value::from(value));
        };
        match &self.login {
            Some(Login::Password { user, password }) => {
                set("user", user);
                set("password", password);
            }
            Some(Login::Token(token)) => set("token", token),
            None => {}
        }
        if let Some(namespace) = &self.namespace {
            set("namespace", namespace);
        }
        if let Some(client_id) = &self.client_id {
            set("client_id", client_id);
        }
        Value::Object(object).to_string().into_bytes()
    }
}
