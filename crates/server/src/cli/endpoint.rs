//! The connection options that all client commands share: the broker's address and the credentials.

use std::path::PathBuf;
use std::sync::Arc;

use clap::builder::FalseyValueParser;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches};
use courant_client::{Login, Options, Tls, TlsError};
use courant_wire::text;
use rustls::ClientConfig;

use crate::cli::destination::{Escaped, parse_name_of};
use crate::config::Environment;
use crate::shell;

/// A broker and the credentials for it.
#[derive(Args, Clone)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Endpoint {
    /// The broker's address: HOST or HOST:PORT
    #[arg(long, env = "COURANT_ADDR", default_value = crate::cli::endpoint::ADDRESS_DEFAULT)]
    pub(crate) addr: String,

    /// The namespace that all names belong to
    #[arg(long, value_name = "NAME", env = "COURANT_NAMESPACE", default_value = "/")]
    #[arg(value_parser = parse_name_of("namespace"), allow_hyphen_values = true)]
    namespace: String,

    /// The user to log in as, together with a password
    #[arg(long, value_name = "NAME", env = "COURANT_USER", allow_hyphen_values = true)]
    user: Option<String>,

    #[arg(long, env = "COURANT_PASSWORD", hide_env_values = true, allow_hyphen_values = true)]
    #[arg(
        help = "The user's password; better set COURANT_PASSWORD, since everybody on this machine \
                  can read command lines"
    )]
    password: Option<String>,

    #[arg(long, env = "COURANT_TOKEN", hide_env_values = true, allow_hyphen_values = true)]
    #[arg(help = "A token to log in with, instead of user and password; better set COURANT_TOKEN")]
    token: Option<String>,

    /// Connect with TLS, trusting the certificates that this system trusts
    #[arg(long, env = "COURANT_TLS", value_parser = FalseyValueParser::new())]
    tls: bool,

    /// Connect with TLS, trusting only the certificates in this PEM file
    #[arg(long, value_name = "FILE", env = "COURANT_CA")]
    ca: Option<PathBuf>,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Endpoint").field("addr", &self.addr).finish_non_exhaustive()
    }
}

impl Endpoint {
    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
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
        let environment = Environment::read();
        let inherited = |name: &str| environment.get(name).filter(|value| !value.is_empty());
        let root = inherited("COURANT_NAMESPACE").filter(|it| *it != "/").map(|_| "/".to_owned());
        let mut flags = Vec::new();
        flags.extend(self.namespace_argument().or(root).map(|it| format!(" --namespace {it}")));
        if inherited("COURANT_ADDR").map_or(self.addr != ADDRESS_DEFAULT, |it| *it != *self.addr) {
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

    /// How to connect to `address`, and as whom.
    pub(crate) fn options(&self, address: &str, client_id: &str) -> anyhow::Result<Options> {
        let mut options = Options::new(address).client_id(client_id).namespace(&self.namespace);
        if self.is_tls() {
            options = options.tls(Tls { ca: self.ca.clone() });
        }
        Ok(match self.credentials()? {
            Some(login) => options.login(login),
            None => options,
        })
    }

    /// How to talk TLS, if that is asked for, through a socket that does not belong to a client.
    pub(crate) fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, TlsError> {
        self.is_tls().then(|| courant_client::tls_config(self.ca.as_deref())).transpose()
    }

    /// Returns true if the connection is to be encrypted.
    pub(crate) fn is_tls(&self) -> bool {
        self.tls || self.ca.is_some()
    }

    /// What a session says of itself that does not go through the client library.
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

    /// A token goes before user and password.
    fn credentials(&self) -> anyhow::Result<Option<Login>> {
        // Later errors print the address, which would reveal the password of a URL.
        anyhow::ensure!(
            !self.addr.contains('@'),
            "the address must be HOST or HOST:PORT. Pass credentials with --user and \
             COURANT_PASSWORD"
        );
        Ok(match (&self.token, &self.user, &self.password) {
            (Some(token), _, _) => Some(Login::Token(token.clone())),
            (None, Some(user), Some(password)) => {
                Some(Login::Password { user: user.clone(), password: password.clone() })
            }
            (None, Some(_), None) => {
                anyhow::bail!("--user needs a password: set COURANT_PASSWORD, or give --password")
            }
            (None, None, Some(_)) => {
                anyhow::bail!("there is a password but no user: give --user, or set COURANT_USER")
            }
            (None, None, None) => None,
        })
    }
}

/// Where the address of an [`Endpoint`] was set, or `None` if it is the default.
#[derive(Debug)]
pub(crate) struct AddressGiven(pub(crate) Option<ValueSource>);

impl FromArgMatches for AddressGiven {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let source = matches.value_source("addr");
        Ok(Self(source.filter(|source| *source != ValueSource::DefaultValue)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for AddressGiven {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

/// Where the native door listens unless told otherwise.
pub(crate) const ADDRESS_DEFAULT: &str = "127.0.0.1:7530";
