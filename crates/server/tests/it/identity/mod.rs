//! Stored users, tokens, JWTs and the audit log.

mod audit;
mod claims;
mod cluster;
mod consumers;
mod escalation;
mod imports;
mod jwt;
mod keys;
mod mistakes;
mod namespaces;
mod provider;
mod recipes;
mod reload;
mod revocation;
mod secrets;
mod startup;
mod stored;

use std::fmt::Write as _;

use courant_e2e::broker::Broker;
use courant_e2e::broker::site::{Addresses, PASSWORD, Site, all_on, authorization, user};
use courant_e2e::cli::Ended;
use courant_e2e::client::{Client, ClientError};
use courant_e2e::curl::Answer;
use courant_e2e::http::Http;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The user who may change users and roles, and the name of its role. The user `admin` of a
/// [`Site`] may not, because its role lacks the internal queues.
pub(crate) const ROOT: &str = "root";

/// The lifetime of a token that a test waits for. A busy machine must log in within it.
const LIFETIME: std::time::Duration = std::time::Duration::from_secs(9);

/// Returns the configuration of [`ROOT`].
pub(crate) fn root() -> String {
    user(ROOT, &all_on("'#', '$mqtt/*.#'"))
}

/// Returns a configuration with [`ROOT`], and the role `member`, which may do everything in `/`.
fn configuration(more: &str) -> String {
    format!("{more}\n{}[[roles]]\nname = 'member'\nnamespace = '/'\n{}", root(), all_on("'#'"))
}

/// Starts a broker with [`configuration`] and the topic `news`.
fn site(more: &str) -> Site {
    let site = Site::start(&configuration(more));
    site.declare("DECLARE topic:news");
    site
}

/// Runs a shell line in which `courant` logs in as a user.
fn run(broker: &Broker, user: &str, line: &str) -> Ended {
    broker.shell(&format!("set -e; export COURANT_USER={user} COURANT_PASSWORD={PASSWORD}; {line}"))
}

/// Runs a shell line as [`ROOT`], and returns its stdout.
#[track_caller]
fn done(broker: &Broker, line: &str) -> String {
    let ended = run(broker, ROOT, line);
    assert!(ended.status.success(), "{line}: {ended:?}");
    ended.stdout
}

/// Requires that a shell line fails with this text, and returns its stderr.
#[track_caller]
fn fails(broker: &Broker, user: &str, line: &str, error: &str) -> String {
    let ended = run(broker, user, line);
    assert!(ended.code() == Some(1) && ended.stderr.contains(error), "{line}: {ended:?}");
    ended.stderr
}

fn write(broker: &Broker, name: &str, contents: &str) {
    std::fs::write(broker.folder().join(name), contents).unwrap();
}

/// Returns the hash under which a token is stored.
fn hash_of(token: &str) -> String {
    Sha256::digest(token).iter().fold(String::new(), |mut hex, byte| {
        write!(hex, "{byte:02x}").unwrap();
        hex
    })
}

/// Returns a hash of a password that is quick to check.
fn password_hash(password: &str) -> String {
    format!("rabbitmq-sha256:73616c74{}", hash_of(&format!("salt{password}")))
}

/// Sends a request such as `PUT /v1/users/ann {}` as [`ROOT`].
fn call(at: Addresses, request: &str) -> Answer {
    Login::of(ROOT).call(at, request)
}

/// Stores a user with [`PASSWORD`] and one role.
fn add_user(at: Addresses, name: &str, role: &str) -> Login {
    let user = json!({"password_hash": password_hash(PASSWORD), "roles": [role]});
    call(at, &format!("PUT /v1/users/{name} {user}")).is(204);
    Login::of(name)
}

fn add_token(at: Addresses, user: &str, name: &str) -> Login {
    let created = call(at, &format!("POST /v1/users/{user}/tokens {}", json!({"name": name})));
    Login::token(user, created.is(201)["token"].as_str().unwrap())
}

/// Returns all users and roles, as the admin API lists them.
fn accounts(at: Addresses) -> [Value; 2] {
    ["list_users", "list_roles"]
        .map(|op| call(at, &format!("POST /v1/admin {}", json!({"op": op}))).is(200))
}

/// The credentials of a client.
#[derive(Debug, Clone)]
struct Login {
    user: String,
    secret: String,
    /// The secret is sent without the user's name, except over AMQP and MQTT.
    is_token: bool,
}

impl Login {
    fn of(user: &str) -> Self {
        Self::password(user, PASSWORD)
    }

    fn password(user: &str, password: &str) -> Self {
        Self { user: user.to_owned(), secret: password.to_owned(), is_token: false }
    }

    fn token(user: &str, token: &str) -> Self {
        Self { is_token: true, ..Self::password(user, token) }
    }

    fn as_password(&self) -> Self {
        Self::password(&self.user, &self.secret)
    }

    /// Returns the value of the header `Authorization`.
    fn header(&self) -> String {
        if self.is_token {
            return format!("Bearer {}", self.secret);
        }
        authorization(&self.user, &self.secret).split_once(": ").unwrap().1.trim().to_owned()
    }

    fn http(&self, at: Addresses) -> Http {
        let mut http = Http::connect(at.http).unwrap();
        write!(http.headers, "Authorization: {}\r\n", self.header()).unwrap();
        http
    }

    /// Sends a method, a path and a body, which are separated by spaces.
    fn call(&self, at: Addresses, request: &str) -> Answer {
        let (route, body) = request.split_at(request.find(" {").unwrap_or(request.len()));
        self.http(at).call(route, body).unwrap()
    }

    fn text(&self, at: Addresses) -> Result<Client, ClientError> {
        let (mut login, secret) = (courant_wire::text::Login::default(), self.secret.clone());
        if self.is_token {
            login.token = Some(secret);
        } else {
            (login.user, login.password) = (Some(self.user.clone()), Some(secret));
        }
        Client::login(at.native, &login)
    }

    /// Returns `ok`, or the name of the error with which a login fails.
    fn outcome(&self, at: Addresses) -> String {
        match self.text(at) {
            Ok(_) => "ok".to_owned(),
            Err(ClientError::Refused(error)) => error.name,
            Err(error) => error.to_string(),
        }
    }
}
