//! The connection options that all client commands share: the broker's address and the credentials.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::FalseyValueParser;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches};
use courant_client::{Login, Options, Tls, TlsError, Url, UrlError};
use courant_wire::text;
use rustls::ClientConfig;

use crate::cli::destination::{Escaped, parse_name_of};
use crate::config::Environment;
use crate::shell;

/// The heading of the connection options in help.
pub(crate) const HEADING: &str = "Connection";

/// The variable that the SDKs read. It applies if neither `--addr` nor `COURANT_ADDR` is set.
const URL_VARIABLE: &str = "COURANT_URL";

/// A node waits five seconds for a leader, and a command reports its error without trying again.
/// Only a leader change during the login, which fails sooner, leads to another attempt.
const LEADER_WITHIN: Duration = Duration::from_secs(4);

/// Replaces an address that cannot be parsed, because it might contain a password.
const ADDRESS_INVALID: &str = "[invalid]";

// The options as the user gave them.
#[derive(Args)]
#[command(next_help_heading = HEADING)]
struct ConnectionFlags {
    #[arg(long, visible_alias = "url", env = "COURANT_ADDR", hide_env_values = true)]
    #[arg(default_value = ADDRESS_DEFAULT)]
    #[arg(
        help = "Broker address: HOST, HOST:PORT or courant://USER:PASSWORD@HOST:PORT/NAMESPACE. \
                  Use courants:// for TLS. Separate the nodes of a cluster with commas"
    )]
    addr: String,

    /// Namespace (virtual host) to use
    #[arg(long, visible_alias = "vhost", value_name = "NAME")]
    #[arg(env = "COURANT_NAMESPACE", default_value = "/")]
    #[arg(value_parser = parse_name_of("namespace"), allow_hyphen_values = true)]
    namespace: String,

    /// User name to log in with. Requires a password
    #[arg(long, value_name = "NAME", env = "COURANT_USER", allow_hyphen_values = true)]
    user: Option<String>,

    #[arg(long, env = "COURANT_PASSWORD", hide_env_values = true, allow_hyphen_values = true)]
    #[arg(
        help = "Password. Prefer the environment variable, because other users of this machine \
                  can see command lines"
    )]
    password: Option<String>,

    #[arg(long, env = "COURANT_TOKEN", hide_env_values = true, allow_hyphen_values = true)]
    #[arg(help = "Token to log in with instead of a user name and password. Prefer the \
                  environment variable")]
    token: Option<String>,

    /// Connect with TLS, and trust the system's CA certificates
    #[arg(long, env = "COURANT_TLS", value_parser = FalseyValueParser::new())]
    tls: bool,

    /// Connect with TLS, and trust only the CA certificates in this PEM file
    #[arg(long, visible_alias = "ca-file", value_name = "FILE", env = "COURANT_CA")]
    ca: Option<PathBuf>,
}

/// A broker and the credentials for it.
#[derive(Clone, derive_more::Debug)]
#[debug("Endpoint {{ addr: {addr:?}, .. }}")]
pub(crate) struct Endpoint {
    /// `HOST` or `HOST:PORT`, or several of them separated by commas. It never contains
    /// credentials, so it is safe to print.
    pub(crate) addr: String,
    /// Why the address is invalid. This is reported only when a command needs the address.
    addr_error: Option<UrlError>,
    addr_source: Option<ValueSource>,
    /// The flag or variable that the address came from.
    addr_option: &'static str,
    namespace: String,
    /// The namespace of a URL in the environment, which a suggested command would inherit.
    url_namespace: Option<String>,
    pub(crate) user: Option<String>,
    password: Option<String>,
    token: Option<String>,
    tls: bool,
    ca: Option<PathBuf>,
}

impl FromArgMatches for Endpoint {
    /// Merges a URL with the other options. The command line overrides the environment, and a
    /// separate option overrides a URL from the same source.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flags = ConnectionFlags::from_arg_matches(matches)?;
        let url = inherited(URL_VARIABLE).map(|url| url.to_string_lossy().into_owned());
        let (addr, addr_source, addr_option) = match (matches.value_source("addr"), url) {
            (Some(ValueSource::DefaultValue), Some(url)) => {
                (url, Some(ValueSource::EnvVariable), URL_VARIABLE)
            }
            (source @ Some(ValueSource::EnvVariable), _) => (flags.addr, source, "COURANT_ADDR"),
            (source, _) => (flags.addr, source, "--addr"),
        };
        let (url, addr_error) = match Url::parse(&addr) {
            Ok(url) => (url, None),
            Err(why) => (Url { address: ADDRESS_INVALID.to_owned(), ..Url::default() }, Some(why)),
        };
        let overrides = |id: &str| matches.value_source(id) >= addr_source;
        let choose = |id: &str, flag: Option<String>, in_url: Option<String>| {
            if overrides(id) { flag.or(in_url) } else { in_url.or(flag) }
        };
        let user = choose("user", flags.user, url.user.clone());
        // The password in a URL belongs to the user in that URL.
        let url_password = url.password.filter(|_| url.user.is_none() || url.user == user);
        let namespace = choose("namespace", Some(flags.namespace), url.namespace.clone());
        Ok(Self {
            addr: url.address,
            addr_error,
            addr_source,
            addr_option,
            namespace: namespace.unwrap_or_default(),
            url_namespace: url.namespace.filter(|_| addr_source == Some(ValueSource::EnvVariable)),
            user,
            password: choose("password", flags.password, url_password),
            token: flags.token.filter(|_| url.user.is_none() || overrides("token")),
            tls: flags.tls || url.is_tls,
            ca: flags.ca,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Endpoint {
    fn augment_args(command: clap::Command) -> clap::Command {
        // The heading would otherwise apply to the command's later arguments too.
        ConnectionFlags::augment_args(command).next_help_heading(None)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        ConnectionFlags::augment_args_for_update(command).next_help_heading(None)
    }
}

impl Endpoint {
    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns where the address was set, or `None` if it is the default.
    pub(crate) fn address_source(&self) -> Option<ValueSource> {
        self.addr_source.filter(|source| *source != ValueSource::DefaultValue)
    }

    /// Names the user in a message.
    pub(crate) fn who(&self) -> String {
        match (&self.token, &self.user) {
            (None, Some(user)) => format!("user {user:?}"),
            _ => "this user".to_owned(),
        }
    }

    /// Returns the same broker and credentials with another namespace.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// Returns the quoted value for `--namespace`, unless it is the default.
    pub(crate) fn namespace_argument(&self) -> Option<String> {
        let escaped = Escaped(&self.namespace).to_string().replace(':', "%3A");
        (self.namespace != "/").then(|| shell::word(&escaped))
    }

    /// Returns the flags that point a suggested command at this broker and namespace, each with a
    /// leading space. Credentials are never included.
    pub(crate) fn flags(&self) -> String {
        let inherits_other = inherited("COURANT_NAMESPACE").is_some_and(|it| it != "/")
            || self.url_namespace.as_ref().is_some_and(|it| it != "/");
        let root = inherits_other.then(|| "/".to_owned());
        let namespace = self.namespace_argument().or(root).map(|it| format!(" --namespace {it}"));
        namespace.unwrap_or_default() + &self.address_flags()
    }

    /// Like [`Self::flags`], without the namespace.
    pub(crate) fn address_flags(&self) -> String {
        let mut flags = Vec::new();
        let inherited_addr = inherited("COURANT_ADDR").or_else(|| inherited(URL_VARIABLE));
        let is_other = inherited_addr.map_or(self.addr != ADDRESS_DEFAULT, |it| *it != *self.addr);
        if is_other && self.addr_source == Some(ValueSource::CommandLine) {
            flags.push(format!(" --addr {}", shell::word(&self.addr)));
        }
        match &self.ca {
            Some(ca) if inherited("COURANT_CA").is_none_or(|it| it != ca.as_os_str()) => {
                flags.push(format!(" --ca {}", shell::path(ca)));
            }
            None if self.tls && inherited("COURANT_TLS").is_none() => flags.push(" --tls".into()),
            _ => {}
        }
        flags.concat()
    }

    /// Returns the addresses as `HOST:PORT`, in the order in which they are tried.
    pub(crate) fn addresses(&self) -> Vec<String> {
        Options::new(&self.addr).addresses().to_vec()
    }

    /// Returns the client options for connecting and logging in.
    pub(crate) fn options(&self, client_id: &str) -> anyhow::Result<Options> {
        let mut options = Options::new(&self.addr).client_id(client_id).namespace(&self.namespace);
        options = options.leader_timeout(LEADER_WITHIN);
        if self.is_tls() {
            options = options.tls(Tls { ca: self.ca.clone() });
        }
        Ok(match self.credentials()? {
            Some(login) => options.login(login),
            None => options,
        })
    }

    /// Returns the TLS configuration, if any, for connections that bypass the client library.
    pub(crate) fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, TlsError> {
        self.is_tls().then(|| courant_client::tls_config(self.ca.as_deref())).transpose()
    }

    /// Returns true if the connection is to be encrypted.
    pub(crate) fn is_tls(&self) -> bool {
        self.tls || self.ca.is_some()
    }

    /// Returns the login for connections that bypass the client library.
    pub(crate) fn login(&self, client_id: &str) -> anyhow::Result<text::Login> {
        let mut login = text::Login {
            client_id: Some(client_id.to_owned()),
            namespace: Some(self.namespace.clone()),
            ..text::Login::default()
        };
        match self.credentials()? {
            Some(Login::Token(token)) => login.token = Some(token),
            Some(Login::Password { user, password }) => {
                (login.user, login.password) = (Some(user), Some(password));
            }
            None => {}
        }
        Ok(login)
    }

    /// Returns true if `user` is certainly the user who logs in.
    pub(crate) fn uses_password(&self) -> bool {
        self.token.is_none() && self.user.is_some() && self.password.is_some()
    }

    /// Returns the credentials. A token takes precedence over a user name and password.
    fn credentials(&self) -> anyhow::Result<Option<Login>> {
        if let Some(why) = &self.addr_error {
            anyhow::bail!("invalid address in {}: {why}", self.addr_option);
        }
        Ok(match (&self.token, &self.user, &self.password) {
            (Some(token), _, _) => Some(Login::Token(token.clone())),
            (None, Some(user), Some(password)) => {
                Some(Login::Password { user: user.clone(), password: password.clone() })
            }
            (None, Some(_), None) => {
                anyhow::bail!(
                    "a user name requires a password. Set COURANT_PASSWORD or pass --password"
                )
            }
            (None, None, Some(_)) => {
                anyhow::bail!("a password requires a user name. Pass --user or set COURANT_USER")
            }
            (None, None, None) => None,
        })
    }
}

/// Returns an environment variable, unless it is empty.
fn inherited(name: &str) -> Option<OsString> {
    Environment::read().get(name).filter(|value| !value.is_empty()).cloned()
}

// The last options of a command that prints one result. A doc comment would become help text.
#[derive(Debug, Args)]
pub(crate) struct CommonFlags {
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) endpoint: Endpoint,
}

// The last options of a command that prints a list.
#[derive(Debug, Args)]
pub(crate) struct ListFlags {
    /// Print one JSON object per line
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) endpoint: Endpoint,
}

/// The default address of the native listener.
pub(crate) const ADDRESS_DEFAULT: &str = "127.0.0.1:7530";
