//! Connection options and credentials.

mod config;
mod environment;
mod listen;
pub(crate) mod setters;
mod url;

use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Map, Value};

pub use self::config::{Config, ConfigError, strict_json};
pub use self::listen::{Listen, ListenError};
pub use self::url::{Url, UrlError};
use crate::limits::{IDLE_MIN, LEASE_MAX, READ_WITHIN_MIN, milliseconds};
use crate::options::setters::setters;

/// Options for connecting to a broker.
///
/// ```
/// use courant_client::{Login, Options};
/// let single = Options::new("localhost:7530").login(Login::Token("secret".to_owned()));
/// let cluster = Options::from_url("courants://app:secret@a,b,c/shop")?;
/// # Ok::<(), courant_client::UrlError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Options {
    /// At least one `HOST:PORT`.
    addresses: Vec<String>,
    pub(crate) tls: Option<Tls>,
    pub(crate) identity: Option<Identity>,
    /// The result of the last successful read of the TLS files.
    pub(crate) last_tls: Arc<Mutex<Option<Arc<rustls::ClientConfig>>>>,
    login: Option<Login>,
    token_source: Option<TokenSource>,
    namespace: Option<String>,
    client_id: Option<String>,
    pub(crate) window: WindowSize,
    pub(crate) is_once: bool,
    declares: bool,
    pub(crate) timeouts: Timeouts,
}

/// The PEM files of a client certificate.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

#[derive(Clone, Copy, Debug, smart_default::SmartDefault)]
pub(crate) struct Timeouts {
    #[default(Duration::from_secs(10))]
    pub(crate) dial: Duration,
    #[default(Duration::from_secs(30))]
    pub(crate) leader: Duration,
    #[default(Duration::from_secs(30))]
    pub(crate) read: Duration,
    pub(crate) write: Option<Duration>,
    pub(crate) request: Option<Duration>,
    idle: Option<Duration>,
}

/// The credentials that the client authenticates with.
#[derive(Clone, derive_more::Debug)]
pub enum Login {
    /// A user name and password.
    #[debug("Login(..)")]
    Password {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// An access token.
    #[debug("Login(..)")]
    Token(String),
}

type NextToken = Pin<Box<dyn Future<Output = io::Result<String>> + Send>>;

/// The function of [`Options::token_source`].
#[derive(Clone, derive_more::Debug)]
#[debug("TokenSource(..)")]
struct TokenSource(Arc<AssertUnwindSafe<Box<dyn Fn() -> NextToken + Send + Sync>>>);

/// TLS options.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// A PEM file of trusted CA certificates. `None` uses the system's trust store.
    pub ca: Option<PathBuf>,
}

/// Limits on unconfirmed messages. Publishing waits while the window is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, smart_default::SmartDefault)]
pub struct WindowSize {
    /// The maximum number of messages, at least 1.
    #[default(8192)]
    pub messages: u32,
    /// The maximum total size in bytes, including properties. A larger message is sent on its own.
    #[default(32 * 1024 * 1024)]
    pub bytes: u32,
}

impl Options {
    /// Returns true if both have the same namespace and an address in common.
    pub(crate) fn shares_queues_with(&self, other: &Self) -> bool {
        self.namespace.as_deref().unwrap_or("/") == other.namespace.as_deref().unwrap_or("/")
            && self.addresses.iter().any(|it| other.addresses.contains(it))
    }

    /// Creates options for the broker at `host:port`, without TLS or credentials. The default port
    /// is 7530.
    ///
    /// For a cluster, separate the addresses of its nodes with commas. The client tries them in
    /// order, and continues with the next one if a node is unreachable or has no leader.
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            addresses: url::addresses(&address.into()),
            tls: None,
            identity: None,
            last_tls: Arc::default(),
            login: None,
            token_source: None,
            namespace: None,
            client_id: None,
            window: WindowSize::default(),
            is_once: false,
            declares: false,
            timeouts: Timeouts::default(),
        }
    }

    /// Creates options from `courant://USER:PASSWORD@HOST:PORT,HOST:PORT/NAMESPACE`, in which only
    /// one host is required. The scheme `courants` enables TLS.
    ///
    /// Unlike [`Options::new`], this also sets a [timeout](Options::timeout) of 30 seconds and an
    /// [idle timeout](Options::idle_timeout) of 60 seconds.
    pub fn from_url(url: &str) -> Result<Self, UrlError> {
        Self::from_parts(Url::parse(url)?)
    }

    fn from_parts(url: Url) -> Result<Self, UrlError> {
        let Url { address, is_tls, user, password, namespace } = url;
        let options = Self::new(address);
        if options.addresses.iter().any(|address| url::host_of(address).is_none()) {
            return Err(UrlError::Address);
        }
        let login = match (user, password) {
            (Some(user), Some(password)) => Some(Login::Password { user, password }),
            (None, None) => None,
            _ => return Err(UrlError::Credentials),
        };
        let options = Self { tls: is_tls.then(Tls::default), login, namespace, ..options };
        Ok(options.timeout(Duration::from_secs(30)).idle_timeout(Duration::from_mins(1)))
    }

    /// Creates options from the URL in `COURANT_URL`, or else from the variables of the `courant`
    /// command, such as `COURANT_ADDR` and `COURANT_CA`. The default is `127.0.0.1:7530`.
    pub fn from_env() -> Result<Self, UrlError> {
        environment::read(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    /// Creates options from a JSON file. See [`Config`] for its keys.
    pub fn from_config(file: impl AsRef<Path>) -> Result<Self, ConfigError> {
        Config::from_file(file).map(|config| config.options)
    }

    /// Returns the addresses as `HOST:PORT`, in the order in which they are tried.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Enables TLS. The broker's certificate must be valid for the host in the address.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        Self { last_tls: Arc::default(), ..self }
    }

    /// Enables TLS and authenticates with a client certificate. Both files are in PEM format, and
    /// are read again for each connection, so they can be renewed while the client runs.
    #[must_use]
    pub fn client_certificate(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.tls.get_or_insert_default();
        self.identity = Some(Identity { certificate: certificate.into(), key: key.into() });
        Self { last_tls: Arc::default(), ..self }
    }

    /// Logs in with the token that `source` returns, in place of [`Self::login`]. It is called for
    /// every connection, so the client reconnects with a new token when a JWT expires. An error
    /// counts as a failed connection.
    #[must_use]
    pub fn token_source<F: Future<Output = io::Result<String>> + Send + 'static>(
        mut self,
        source: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self {
        let source = Box::new(move || Box::pin(source()) as NextToken);
        self.token_source = Some(TokenSource(Arc::new(AssertUnwindSafe(source))));
        self
    }

    setters! {
        /// Sets the credentials.
        pub fn login(login: Login) => login = Some(login);

        /// Sets the namespace. The default is `/`.
        pub fn namespace(namespace: impl Into<String>) => namespace = Some(namespace.into());

        /// Sets a name that identifies this client to operators.
        pub fn client_id(client_id: impl Into<String>) => client_id = Some(client_id.into());

        /// Sets the window for [`crate::Client::publish`]. Each publisher has a separate window.
        pub fn window(window: WindowSize) => window = window;

        /// Disables reconnection. The client stops when its connection ends, and
        /// [`crate::Client::lost`] returns the reason.
        pub fn once() => is_once = true;

        /// Makes the broker create a missing queue or topic when this client first uses it. That
        /// requires the `configure` permission. A broker without this feature ignores the option.
        pub fn declare_on_first_use() => declares = true;

        /// Limits how long [`crate::Client::publish`] and the administration calls wait, including
        /// any time without a connection.
        pub fn timeout(timeout: Duration) => timeouts.request = Some(timeout);

        /// Sets how long [`crate::Client::connect`] keeps starting new attempts while a cluster has
        /// no leader. The default is 30 seconds.
        pub fn leader_timeout(timeout: Duration) => timeouts.leader = timeout;

        /// Limits the time for opening a TCP connection to one address. The default is 10 seconds.
        /// The login has another 10 seconds, because a cluster node may wait 5 seconds for a
        /// leader.
        pub fn dial_timeout(timeout: Duration) => timeouts.dial = timeout;

        /// Ends a connection on which nothing arrives for this long, even after a ping. The default
        /// is 30 seconds.
        pub fn read_timeout(timeout: Duration)
            => timeouts.read = timeout.clamp(READ_WITHIN_MIN, LEASE_MAX);

        /// Ends a connection that accepts no data for this long. By default there is no such limit,
        /// because the broker stops reading to apply backpressure.
        pub fn write_timeout(timeout: Duration) => timeouts.write = Some(timeout.min(LEASE_MAX));

        /// Makes the broker keep the connection open if this client is silent for up to this long,
        /// as it is while its runtime is blocked. The limit is 12 hours.
        pub fn idle_timeout(timeout: Duration)
            => timeouts.idle = Some(timeout.clamp(IDLE_MIN, LEASE_MAX));
    }

    /// Returns the JSON object for the CONNECT frame. `is_legacy` omits the fields that a broker
    /// without the feature list rejects.
    pub(crate) async fn json(&self, is_legacy: bool) -> io::Result<Vec<u8>> {
        // Unlike a network error, an error of this kind is reported to the caller.
        let failed = |error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("the token source failed: {error}"))
        };
        let login = match &self.token_source {
            Some(TokenSource(source)) => Some(Login::Token((source.0)().await.map_err(failed)?)),
            None => self.login.clone(),
        };
        let mut object = Map::new();
        let mut set = |key: &str, value: &str| {
            object.insert(key.to_owned(), Value::from(value));
        };
        match &login {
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
        if !is_legacy {
            object.insert("duplicates".to_owned(), true.into());
            if self.declares {
                object.insert("declare".to_owned(), true.into());
            }
            if let Some(idle) = self.timeouts.idle {
                object.insert("idle_ms".to_owned(), milliseconds(idle).into());
            }
        }
        Ok(Value::Object(object).to_string().into_bytes())
    }
}

impl FromStr for Options {
    type Err = UrlError;

    fn from_str(url: &str) -> Result<Self, UrlError> {
        Self::from_url(url)
    }
}
