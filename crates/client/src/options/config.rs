//! Reads a client's JSON configuration file, which can also be one of Polestar's.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use serde_json::{Map, Value};

use super::url::{UrlError, with_port};
use super::{Listen, Login, Options, Tls};
use crate::buffered::{BufferOptions, WhenFull};
use crate::destination::Destination;

/// The hub's port if a Polestar publisher's file does not specify one.
const POLESTAR_PORT: u16 = 24353;

/// An error in the client's configuration.
#[derive(Debug, thiserror::Error, derive_more::From)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read {}: {error}", file.display())]
    Read {
        /// The path of the file.
        file: PathBuf,
        /// The underlying error.
        error: std::io::Error,
    },
    /// The file is not a JSON object.
    #[error("{} is not a valid JSON object: {cause}", file.display())]
    Syntax {
        /// The path of the file.
        file: PathBuf,
        /// The parser's error, with its position.
        cause: String,
    },
    /// A required key is missing.
    #[error("the configuration is missing the required key {0}")]
    Missing(&'static str),
    /// A key has an invalid value.
    #[error("the configuration key {key} must be {expected}")]
    Value {
        /// The name of the key.
        key: &'static str,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// A value refers to an environment variable that is not set.
    #[error("the configuration key {key} needs the environment variable {name}, which is not set")]
    Variable {
        /// The name of the key.
        key: &'static str,
        /// The name of the variable.
        name: String,
    },
    /// The URL is invalid.
    #[error("invalid broker URL: {0}")]
    #[from(UrlError)]
    Url(UrlError),
}

/// The contents of a JSON configuration file.
///
/// | Key | Meaning |
/// | --- | --- |
/// | `url` | The broker's URL |
/// | `hub_address` and `hub_port`, or `address` and `port` | Polestar's alternatives to `url` |
/// | `user` and `password`, or `token` | The credentials |
/// | `namespace`, `name` | The namespace, and the name of the client or subscriber |
/// | `tls` | `true` enables TLS, as do `courants://` and the following keys |
/// | `ca_file`, `cert_file`, `key_file` | PEM files for TLS, relative to this file |
/// | `dial_timeout`, `write_timeout`, `read_timeout` | Milliseconds, or a string such as `"2s"` |
/// | `queue_size`, `queue_full_behaviour`, `max_retries`, `rate`, `connections` | For a publisher |
/// | `topics` | The topics of a consumer |
/// | `address` and `port`, with `url` or `hub_address` | For [`Config::listen`] |
///
/// Letter case and underscores in keys are ignored, so `hubAddress` works too. Other keys are
/// ignored. A string can contain `${VAR}` or `${VAR:-default}`, and can stand for a number. `$${`
/// is a literal `${`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The options for [`Client::connect`](crate::Client::connect).
    pub options: Options,
    /// The options for [`Client::buffered_publisher`](crate::Client::buffered_publisher).
    pub publisher: BufferOptions,
    /// The name for [`Worker::subscriber`](crate::Worker::subscriber).
    pub name: Option<String>,
    /// The sources for [`Client::worker_for`](crate::Client::worker_for).
    pub topics: Vec<Destination>,
    /// A consumer's own address and port, which are validated only if they are used.
    own: Keys,
}

impl Config {
    /// Reads a configuration file, and expands the environment variables in it.
    pub fn from_file(file: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let file = file.as_ref();
        let text = std::fs::read_to_string(file)
            .map_err(|error| ConfigError::Read { file: file.to_owned(), error })?;
        Self::parse(file, &text, |name| std::env::var(name).ok())
    }

    /// Returns the argument of [`Client::listen`](crate::Client::listen) for a Polestar consumer,
    /// from the keys `name`, `address` and `port`.
    pub fn listen(&self) -> Result<Listen, ConfigError> {
        let name = self.name.as_deref().ok_or(ConfigError::Missing("name"))?;
        if self.own.object.is_empty() {
            return Err(ConfigError::Missing("address, together with url or hub_address"));
        }
        let host = self.own.text("address")?.ok_or(ConfigError::Missing("address"))?;
        let port = self.own.parsed("port", "a port number")?.ok_or(ConfigError::Missing("port"))?;
        Ok(Listen::new(name, with_port(host.trim(), port)))
    }

    fn parse(
        file: &Path,
        text: &str,
        variable: fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let json = strict_json(text.trim_start_matches('\u{feff}'));
        let object = serde_json::from_slice(&json);
        let object = object.map_err(|error| ConfigError::Syntax {
            file: file.to_owned(),
            cause: error.to_string(),
        })?;
        let keys = Keys { object, variable };
        Ok(Self {
            options: keys.options(file.parent().unwrap_or(file))?,
            publisher: keys.publisher()?,
            name: keys.text("name")?,
            topics: keys.topics()?,
            own: keys.own(),
        })
    }
}

#[derive(Clone, Debug)]
struct Keys {
    object: Map<String, Value>,
    variable: fn(&str) -> Option<String>,
}

impl Keys {
    fn options(&self, directory: &Path) -> Result<Options, ConfigError> {
        let mut options = match self.text("url")? {
            Some(url) => Options::from_url(&url)?,
            // Polestar's clients never declare their topics.
            None => Options::from_url(&self.polestar_address()?)?.declare_on_first_use(),
        };
        if let Some((user, password)) = self.pair("user", "password")? {
            options = options.login(Login::Password { user, password });
        }
        if let Some(token) = self.text("token")? {
            options = options.login(Login::Token(token));
        }
        if self.parsed("tls", "true or false")? == Some(true) {
            options.tls.get_or_insert_default();
        }
        if let Some(ca) = self.text("ca_file")? {
            options = options.tls(Tls { ca: Some(directory.join(ca)) });
        }
        if let Some((certificate, key)) = self.pair("cert_file", "key_file")? {
            options = options.client_certificate(directory.join(certificate), directory.join(key));
        }
        options.namespace = self.text("namespace")?.or(options.namespace);
        options.client_id = self.text("name")?;
        if let Some(time) = self.duration("dial_timeout")? {
            options = options.dial_timeout(time);
        }
        if let Some(time) = self.duration("write_timeout")? {
            options = options.write_timeout(time);
        }
        if let Some(time) = self.duration("read_timeout")? {
            options = options.read_timeout(time);
        }
        Ok(options)
    }

    /// Returns the hub's address. In a consumer's file, `address` and `port` are its own.
    fn polestar_address(&self) -> Result<String, ConfigError> {
        const PORT: &str = "a port number";
        let (host, port) = if self.get("hub_address").or(self.get("hub_port")).is_some() {
            let host = self.text("hub_address")?.ok_or(ConfigError::Missing("hub_address"))?;
            (host, self.parsed("hub_port", PORT)?.ok_or(ConfigError::Missing("hub_port"))?)
        } else {
            let missing = ConfigError::Missing("url, hub_address or address");
            let host = self.text("address")?.ok_or(missing)?;
            (host, self.parsed("port", PORT)?.unwrap_or(POLESTAR_PORT))
        };
        let hosts: Vec<_> = host.split(',').map(|host| with_port(host.trim(), port)).collect();
        Ok(hosts.join(","))
    }

    /// Returns the keys `address` and `port`, unless they are the hub's.
    fn own(&self) -> Self {
        let has_hub = self.get("url").or(self.get("hub_address")).is_some();
        let keys = ["address", "port"].into_iter().filter(|_| has_hub);
        let object = keys.filter_map(|key| Some((key.to_owned(), self.get(key)?.clone())));
        Self { object: object.collect(), variable: self.variable }
    }

    fn publisher(&self) -> Result<BufferOptions, ConfigError> {
        const WHOLE: &str = "a whole number";
        let mut options = BufferOptions::new();
        if let Some(size) = self.parsed("queue_size", WHOLE)? {
            options = options.queue_size(size);
        }
        if let Some(retries) = self.parsed("max_retries", WHOLE)? {
            options = options.max_retries(retries);
        }
        if let Some(rate) = self.parsed("rate", WHOLE)? {
            options = options.rate(rate);
        }
        if let Some(connections) = self.parsed("connections", WHOLE)? {
            options = options.connections(connections);
        }
        for key in ["queue_full_behaviour", "when_full"] {
            let Some(mode) = self.text(key)? else { continue };
            options = options.when_full(match normalized(&mode).as_str() {
                "block" => WhenFull::Block,
                "dropnew" | "dropnewest" => WhenFull::DropNew,
                "dropold" | "dropoldest" => WhenFull::DropOld,
                "fail" => WhenFull::Fail,
                _ => {
                    let expected = "block, drop_new, drop_old or fail";
                    return Err(ConfigError::Value { key, expected });
                }
            });
        }
        Ok(options)
    }

    fn topics(&self) -> Result<Vec<Destination>, ConfigError> {
        let key = "topics";
        let invalid = || ConfigError::Value { key, expected: "a list of topic names" };
        let Some(topics) = self.get(key) else { return Ok(Vec::new()) };
        let topic = |name: &Value| {
            let name = self.expand(key, name.as_str().ok_or_else(invalid)?)?;
            Destination::topic(&name).map_err(|_| invalid())
        };
        topics.as_array().ok_or_else(invalid)?.iter().map(topic).collect()
    }

    fn get(&self, key: &str) -> Option<&Value> {
        let key = normalized(key);
        let (_, value) = self.object.iter().find(|(name, _)| normalized(name) == key)?;
        Some(value).filter(|value| !value.is_null())
    }

    fn text(&self, key: &'static str) -> Result<Option<String>, ConfigError> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::String(text)) => self.expand(key, text).map(Some),
            Some(Value::Number(number)) => Ok(Some(number.to_string())),
            Some(Value::Bool(is_so)) if key == "tls" => Ok(Some(is_so.to_string())),
            Some(_) => Err(ConfigError::Value { key, expected: "a string or a number" }),
        }
    }

    /// Returns the values of two keys that require each other.
    fn pair(
        &self,
        first: &'static str,
        second: &'static str,
    ) -> Result<Option<(String, String)>, ConfigError> {
        match (self.text(first)?, self.text(second)?) {
            (Some(_), None) => Err(ConfigError::Missing(second)),
            (None, Some(_)) => Err(ConfigError::Missing(first)),
            (first, second) => Ok(first.zip(second)),
        }
    }

    fn parsed<T: FromStr>(
        &self,
        key: &'static str,
        expected: &'static str,
    ) -> Result<Option<T>, ConfigError> {
        let parsed = self.text(key)?.map(|text| text.trim().parse());
        parsed.transpose().map_err(|_| ConfigError::Value { key, expected })
    }

    /// Returns a duration, which is in milliseconds unless it has a unit. Zero selects the default.
    fn duration(&self, key: &'static str) -> Result<Option<Duration>, ConfigError> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("", 1)];
        let milliseconds = units.into_iter().find_map(|(unit, factor)| {
            text.trim().strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor)
        });
        let expected = "a number of milliseconds, or a duration such as \"2s\"";
        let milliseconds = milliseconds.ok_or(ConfigError::Value { key, expected })?;
        Ok((milliseconds > 0).then(|| Duration::from_millis(milliseconds)))
    }

    /// Replaces `${VAR}` and `${VAR:-default}`.
    fn expand(&self, key: &'static str, mut text: &str) -> Result<String, ConfigError> {
        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once("${")
            && let Some((inside, after)) = rest.split_once('}')
        {
            if before.ends_with('$') {
                expanded.extend([before, "{"]);
                text = rest;
                continue;
            }
            let value = match inside.split_once(":-") {
                Some((name, default)) => (self.variable)(name)
                    .filter(|value| !value.is_empty())
                    .unwrap_or_else(|| default.to_owned()),
                None => (self.variable)(inside)
                    .ok_or_else(|| ConfigError::Variable { key, name: inside.to_owned() })?,
            };
            expanded.extend([before, value.as_str()]);
            text = after;
        }
        Ok(expanded + text)
    }
}

fn normalized(word: &str) -> String {
    word.replace(['_', '-'], "").to_ascii_lowercase()
}

/// Replaces comments and trailing commas, which Polestar's examples contain, with spaces, so that
/// syntax errors keep their lines. An unquoted `${VAR}` becomes a string.
pub fn strict_json(text: &str) -> Vec<u8> {
    let mut json = Vec::with_capacity(text.len());
    let (mut rest, mut last_comma) = (text, None);
    while let Some(first) = rest.chars().next() {
        let length = match rest.as_bytes() {
            [b'/', b'/', ..] => rest.find(['\n', '\r']),
            [b'/', b'*', ..] => rest.split_at(2).1.find("*/").map(|end| end + 4),
            [b'"', ..] => string_length(rest),
            [b'$', b'{', ..] => rest.find('}').map(|end| end + 1),
            _ => Some(first.len_utf8()),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        rest = after;
        if first.is_ascii_whitespace() || first == '/' && token.len() > 1 {
            json.extend(token.bytes().map(|byte| if byte == b'\n' { byte } else { b' ' }));
            continue;
        }
        if matches!(first, '}' | ']')
            && let Some(comma) = last_comma.and_then(|at: usize| json.get_mut(at))
        {
            *comma = b' ';
        }
        last_comma = (first == ',').then_some(json.len());
        if first == '$' {
            json.extend_from_slice(Value::from(token).to_string().as_bytes());
        } else {
            json.extend_from_slice(token.as_bytes());
        }
    }
    json
}

/// Returns the length of the JSON string at the start of `text`, including its quotes.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map(|end| end + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse(Path::new("client.json"), text, |name| {
            (name == "HOST").then(|| "hub".to_owned())
        })
    }

    #[test]
    fn a_polestar_consumer_connects_to_the_hub() {
        let text = "\u{feff}{ // a consumer\r\n\
            \"name\": \"a\\\"//b\", \"hubAddress\": \"${HOST}.${ZONE:-local}\", /* ours: */\r\n\
            \"address\": \"${UNUSED}\", \"port\": 1, \"hub_port\": \"99\", \"dialTimeout\": 250,\
            \"topics\": [\"sensors.*\",], }";
        let config = parse(text).unwrap();
        assert_eq!(config.options.addresses(), ["hub.local:99"]);
        assert!(config.options.declares);
        assert_eq!(config.options.timeouts.dial, Duration::from_millis(250));
        assert_eq!(config.name.as_deref(), Some("a\"//b"));
        assert_eq!(config.topics, [Destination::topic("sensors.*").unwrap()]);
    }

    #[test]
    fn a_polestar_consumer_can_listen_on_its_own_address() {
        let text = r#"{"name": "c", "hubAddress": "h", "hubPort": 1, "address": "::1", "port": 9}"#;
        let listen = parse(text).unwrap().listen().unwrap();
        assert_eq!((listen.name.as_str(), listen.address.as_str()), ("c", "[::1]:9"));
        for (text, expected) in [
            (r#"{"url": "h", "address": "a", "port": 9}"#, "key name"),
            (r#"{"name": "c", "address": "hub", "port": 9}"#, "url or hub_address"),
            (r#"{"name": "c", "url": "h", "address": "a"}"#, "key port"),
        ] {
            let error = parse(text).unwrap().listen().unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_polestar_publisher_has_a_default_port() {
        let text = r#"{"address": "::1", "queue_size": 5, "queueFullBehaviour": "DROP_OLD"}"#;
        let config = parse(text).unwrap();
        assert_eq!(config.options.addresses(), ["[::1]:24353"]);
        assert_eq!(config.publisher.queue_size, 5);
        assert_eq!(config.publisher.when_full, WhenFull::DropOld);
    }

    #[test]
    fn a_variable_needs_no_quotes() {
        let config = parse(r#"{"address": ${HOST}, "port": ${PORT:-9}}"#).unwrap();
        assert_eq!(config.options.addresses(), ["hub:9"]);
    }

    #[test]
    fn tls_paths_durations_and_escapes_are_read_as_in_the_other_sdks() {
        assert!(parse(r#"{"url": "h", "tls": true}"#).unwrap().options.tls.is_some());
        let text = r#"{"url": "h", "caFile": "ca.pem", "dialTimeout": "2s", "name": "$${X}"}"#;
        let config = Config::parse(Path::new("etc/client.json"), text, |_| None).unwrap();
        assert_eq!(config.options.timeouts.dial, Duration::from_secs(2));
        assert_eq!(config.options.tls.unwrap().ca, Some("etc/ca.pem".into()));
        assert_eq!(config.name.as_deref(), Some("${X}"));
    }

    #[test]
    fn errors_name_the_key() {
        for (text, expected) in [
            ("", "not a valid JSON object"),
            ("[]", "not a valid JSON object"),
            ("{}", "key url, hub_address or address"),
            (r#"{"hubPort": 1}"#, "key hub_address"),
            (r#"{"hubAddress": "h"}"#, "key hub_port"),
            (r#"{"address": "h", "port": 70000}"#, "key port must be a port number"),
            (r#"{"url": "${OTHER}"}"#, "variable OTHER"),
            (r#"{"url": "amqp://h"}"#, "AMQP"),
            (r#"{"url": "h", "user": "u"}"#, "key password"),
            (r#"{"url": "h", "topics": "a"}"#, "key topics"),
            (r#"{"url": "h", "when_full": "wait"}"#, "drop_new"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
