//! The value types of options, and how each is parsed, displayed and described.
//!
//! Values from every source are parsed as text, so the same digits mean the same in a file and in a
//! flag. [`Field::text`] gives each value one canonical form, so that different spellings compare
//! as equal.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use courant::cluster::TransientQueues;
use tracing_subscriber::filter::LevelFilter;

use super::settings::{Address, LogFormat, Settings, Share};
use crate::quantity::{bytes, bytes_text, time, time_text};

/// The type of an option, its bounds, and where its value is kept.
#[derive(Clone, Copy)]
pub(crate) enum Field {
    /// A directory or a file.
    Path(fn(&mut Settings) -> &mut PathBuf),
    /// A file, or none.
    MaybePath(fn(&mut Settings) -> &mut Option<PathBuf>),
    /// True or false.
    Switch(fn(&mut Settings) -> &mut bool),
    /// A name, or nothing.
    Name(fn(&mut Settings) -> &mut String),
    /// A host name or an IP address, without a port.
    Host(fn(&mut Settings) -> &mut String),
    /// A host and a port.
    Address(fn(&mut Settings) -> &mut Address),
    /// A host and a port, or `off`.
    MaybeAddress(fn(&mut Settings) -> &mut Option<Address>),
    /// An IP address and a port, or none.
    MaybeSocket(fn(&mut Settings) -> &mut Option<SocketAddr>),
    /// The address of a cluster node, or nothing. It is not resolved, because a node's name may not
    /// exist until the node runs.
    Peer(fn(&mut Settings) -> &mut String),
    /// Words with commas between them.
    List(fn(&mut Settings) -> &mut Vec<String>),
    /// A list that is never shown.
    Secrets(fn(&mut Settings) -> &mut Vec<String>),
    /// A URL, or nothing. Its credentials and query are never shown.
    Url(fn(&mut Settings) -> &mut String),
    /// A size with a unit: `64 MiB`.
    Bytes(fn(&mut Settings) -> &mut dyn Unsigned, u64, u64),
    /// A size, or a percentage of the available memory: `60%`.
    Share(fn(&mut Settings) -> &mut Share, u64, u64),
    /// A number of things.
    Count(fn(&mut Settings) -> &mut dyn Unsigned, u64, u64),
    /// A time with a unit: `10s`.
    Time(fn(&mut Settings) -> &mut Duration, Duration, Duration),
    /// How much is logged.
    Level(fn(&mut Settings) -> &mut LevelFilter),
    /// How it is logged.
    Format(fn(&mut Settings) -> &mut LogFormat),
    /// Where a cluster keeps transient queues.
    TransientQueues(fn(&mut Settings) -> &mut TransientQueues),
}

/// A `u64` or a `usize`, so that the table can refer to the fields of the libraries' options.
pub(crate) trait Unsigned {
    fn get(&self) -> u64;
    fn set(&mut self, value: u64);
}

impl Unsigned for u64 {
    fn get(&self) -> u64 {
        *self
    }

    fn set(&mut self, value: u64) {
        *self = value;
    }
}

impl Unsigned for usize {
    fn get(&self) -> u64 {
        *self as u64
    }

    fn set(&mut self, value: u64) {
        *self = Self::try_from(value).unwrap_or(Self::MAX);
    }
}

/// The text is not a valid value of this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wrong;

/// Disables a listener.
const OFF: &str = "off";
/// Replaces a secret in output.
const HIDDEN: &str = "(hidden)";
const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];
const FORMATS: Choices<LogFormat> = [("human", LogFormat::Human), ("json", LogFormat::Json)];
const STORES: Choices<TransientQueues> =
    [("replicated", TransientQueues::Replicated), ("memory", TransientQueues::Memory)];

/// The values of an enum, each with its word.
type Choices<T> = [(&'static str, T); 2];

impl Field {
    /// Takes a value from text.
    pub(crate) fn set(self, to: &mut Settings, text: &str) -> Result<(), Wrong> {
        match self {
            Self::Path(at) => {
                *at(to) = Some(text).filter(|text| !text.is_empty()).ok_or(Wrong)?.into();
            }
            Self::MaybePath(at) => {
                *at(to) = Some(text).filter(|text| !text.is_empty()).map(PathBuf::from);
            }
            Self::Switch(at) => *at(to) = switch(text).ok_or(Wrong)?,
            Self::Host(at) => *at(to) = host(text).ok_or(Wrong)?,
            Self::Address(at) => *at(to) = Address::resolve(text).ok_or(Wrong)?,
            Self::MaybeAddress(at) => {
                let is_off = text.trim().eq_ignore_ascii_case(OFF);
                // Tools that use YAML 1.1 turn `off` into `false`.
                let is_off = is_off || text == "false";
                *at(to) = if is_off { None } else { Some(Address::resolve(text).ok_or(Wrong)?) };
            }
            Self::MaybeSocket(at) => {
                let text = Some(text.trim()).filter(|text| !text.is_empty());
                *at(to) = text.map(str::parse::<SocketAddr>).transpose().map_err(|_| Wrong)?;
            }
            Self::Url(at) | Self::Peer(at) | Self::Name(at) => text.trim().clone_into(at(to)),
            Self::List(at) | Self::Secrets(at) => {
                let words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
                *at(to) = words.map(str::to_owned).collect();
            }
            Self::Bytes(at, least, max) => at(to).set(within(bytes(text), &least, &max)?),
            Self::Share(at, least, max) => *at(to) = share(text, (least, max)).ok_or(Wrong)?,
            Self::Count(at, least, max) => {
                at(to).set(within(text.trim().parse().ok(), &least, &max)?);
            }
            Self::Time(at, least, max) => *at(to) = within(time(text), &least, &max)?,
            Self::Level(at) => *at(to) = level(text).ok_or(Wrong)?,
            Self::TransientQueues(at) => *at(to) = chosen(STORES, text)?,
            Self::Format(at) => *at(to) = chosen(FORMATS, text)?,
        }
        Ok(())
    }

    /// The value as text that [`Field::set`] takes back, but for secrets. `from` is not changed.
    pub(crate) fn text(self, from: &mut Settings) -> String {
        match self {
            Self::Path(at) => at(from).display().to_string(),
            Self::MaybePath(at) => {
                at(from).as_ref().map_or_else(String::new, |path| path.display().to_string())
            }
            Self::Switch(at) => at(from).to_string(),
            Self::Host(at) | Self::Peer(at) | Self::Name(at) => at(from).clone(),
            Self::MaybeSocket(at) => at(from).map_or_default(|it| it.to_string()),
            Self::Address(at) => at(from).to_string(),
            Self::MaybeAddress(at) => {
                at(from).as_ref().map_or_else(|| OFF.to_owned(), ToString::to_string)
            }
            Self::List(at) => at(from).join(","),
            Self::Secrets(at) => vec![HIDDEN; at(from).len()].join(","),
            Self::Url(at) => without_secrets(at(from)),
            Self::Bytes(at, ..) => bytes_text(at(from).get()),
            Self::Share(at, ..) => match *at(from) {
                Share::Bytes(bytes) => bytes_text(bytes),
                Share::Percent(percent) => format!("{percent}%"),
            },
            Self::Count(at, ..) => at(from).get().to_string(),
            Self::Time(at, ..) => time_text(*at(from)),
            Self::Level(at) => at(from).to_string(),
            Self::TransientQueues(at) => word(STORES, at(from)),
            Self::Format(at) => word(FORMATS, at(from)),
        }
    }

    /// Returns a percentage of memory as bytes on this machine, or `None` for any other value.
    pub(crate) fn part_bytes(self, from: &mut Settings) -> Option<u64> {
        let Self::Share(at, ..) = self else { return None };
        Some(*at(from)).filter(|share| matches!(share, Share::Percent(_))).map(Share::bytes)
    }

    /// Describes the allowed values, to follow "must be".
    pub(crate) fn allowed(self) -> String {
        match self {
            Self::Path(_) => "a path".to_owned(),
            Self::MaybePath(_) => "a path, or empty".to_owned(),
            Self::Switch(_) => "true or false".to_owned(),
            Self::Host(_) => "an IP address or a known host name, without a port".to_owned(),
            Self::Address(_) => "HOST:PORT".to_owned(),
            Self::MaybeAddress(_) => "HOST:PORT, or off".to_owned(),
            Self::MaybeSocket(_) => "IP:PORT, or empty".to_owned(),
            Self::Peer(_) => "HOST or HOST:PORT, or empty".to_owned(),
            Self::Name(_) => "a name".to_owned(),
            Self::Url(_) => "a URL, or empty".to_owned(),
            Self::List(_) | Self::Secrets(_) => "a comma-separated list".to_owned(),
            Self::Bytes(_, least, max) => {
                format!("a size from {} to {}, such as 64 MiB", bytes_text(least), bytes_text(max))
            }
            Self::Share(_, least, max) => {
                let (least, max) = (bytes_text(least), bytes_text(max));
                format!("a size from {least} to {max}, or a percentage of memory such as 60%")
            }
            Self::Count(_, least, max) => format!("a number from {least} to {max}"),
            Self::Time(_, least, max) => {
                format!("a duration from {} to {}, such as 10s", time_text(least), time_text(max))
            }
            Self::Level(_) => one_of(LEVELS),
            Self::TransientQueues(_) => one_of(&STORES.map(|(word, _)| word)),
            Self::Format(_) => one_of(&FORMATS.map(|(word, _)| word)),
        }
    }

    /// Returns the placeholder for a value in the help.
    pub(crate) fn value_name(self) -> &'static str {
        match self {
            Self::Path(_) | Self::MaybePath(_) => "PATH",
            Self::Switch(_) => "true|false",
            Self::Address(_) | Self::MaybeAddress(_) | Self::MaybeSocket(_) | Self::Peer(_) => {
                "ADDR"
            }
            Self::Host(_) => "HOST",
            Self::Name(_) => "NAME",
            Self::Url(_) => "URL",
            Self::List(_) | Self::Secrets(_) => "LIST",
            Self::Bytes(..) | Self::Share(..) => "SIZE",
            Self::Count(..) => "NUMBER",
            Self::Time(..) => "DURATION",
            Self::Level(_) => "LEVEL",
            Self::TransientQueues(_) => "STORE",
            Self::Format(_) => "FORMAT",
        }
    }
}

/// Masks the credentials and the parameters of a URL, which need not be valid.
pub(super) fn without_secrets(url: &str) -> String {
    let is_scheme = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphabetic());
    let scheme_end = url.find("://").filter(|end| is_scheme(&url[..*end]));
    // A connection string of the form `host=… password=…` has no structure to rely on.
    if scheme_end.is_none() && url.split('?').next().is_some_and(|start| start.contains('=')) {
        return HIDDEN.to_owned();
    }
    let (scheme, rest) = url.split_at(scheme_end.map_or(0, |end| end + 3));
    // An unescaped password can contain any character, and a user name alone can be a token.
    let (credentials, rest) = match rest.rsplit_once('@') {
        Some((before, _)) if parameters_at(before).is_some() => return format!("{scheme}{HIDDEN}"),
        Some((_, rest)) => (format!("{HIDDEN}@"), rest),
        None => (String::new(), rest),
    };
    let (place, parameters) = match parameters_at(rest) {
        Some(at) => (&rest[..at], format!("{}{HIDDEN}", &rest[at..=at])),
        None => (rest, String::new()),
    };
    // Without its `@`, a password is in the place of the port.
    let mut hosts = place.split('/').next().unwrap_or_default().split(',');
    let has_invalid_port = |host: &str| {
        let port = host.rsplit(']').next().and_then(|end| end.split_once(':'));
        port.is_some_and(|(_, port)| port.parse::<u16>().is_err())
    };
    if scheme_end.is_some() && hosts.any(has_invalid_port) {
        return format!("{scheme}{HIDDEN}");
    }
    format!("{scheme}{credentials}{place}{parameters}")
}

/// Finds the start of the parameters, even if their question mark is missing or percent-encoded.
fn parameters_at(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    ["?", "#", "&", ";", "=", "%3f", "%3d"].iter().filter_map(|mark| text.find(mark)).min()
}

/// Returns a host in the form that precedes `:PORT`, so with brackets around an IPv6 address.
fn host(text: &str) -> Option<String> {
    let text = text.trim();
    let is_bare_ipv6 = text.contains(':') && !text.starts_with('[');
    let host = if is_bare_ipv6 { format!("[{text}]") } else { text.to_owned() };
    let address = format!("{host}:0");
    // The resolver would take a number, such as a port given by mistake, for an IPv4 address.
    let is_name = host.contains(|it: char| it.is_ascii_alphabetic())
        && host.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
    let is_valid =
        address.parse::<SocketAddr>().is_ok() || is_name && Address::resolve(&address).is_some();
    is_valid.then_some(host)
}

fn chosen<T>(choices: Choices<T>, text: &str) -> Result<T, Wrong> {
    let found = choices.into_iter().find(|(word, _)| word.eq_ignore_ascii_case(text.trim()));
    found.map(|(_, value)| value).ok_or(Wrong)
}

fn word<T: PartialEq>(choices: Choices<T>, value: &T) -> String {
    choices.into_iter().filter(|(_, it)| it == value).map(|(word, _)| word).collect()
}

fn one_of(words: &[&str]) -> String {
    match words.split_last() {
        Some((last, others)) => format!("{} or {last}", others.join(", ")),
        None => String::new(),
    }
}

fn within<T: PartialOrd>(value: Option<T>, least: &T, max: &T) -> Result<T, Wrong> {
    value.filter(|value| least <= value && value <= max).ok_or(Wrong)
}

fn share(text: &str, (least, max): (u64, u64)) -> Option<Share> {
    if let Some(percent) = text.strip_suffix('%') {
        let percent = percent.parse().ok().filter(|percent| (1..=100).contains(percent));
        return percent.map(Share::Percent);
    }
    within(bytes(text), &least, &max).ok().map(Share::Bytes)
}

/// Parses a boolean in any of its common spellings.
pub(super) fn switch(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

fn level(text: &str) -> Option<LevelFilter> {
    match text.trim().to_ascii_lowercase().as_str() {
        // Tools that use YAML 1.1 turn `off` into `false`.
        "false" => Some(LevelFilter::OFF),
        "warning" => Some(LevelFilter::WARN),
        word if LEVELS.contains(&word) => word.parse().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_the_memory_is_a_size_too() {
        assert_eq!(share("60%", (1, 9)), Some(Share::Percent(60)));
        assert_eq!(share("4 KiB", (1, 4096)), Some(Share::Bytes(4096)));
        for text in ["0%", "101%", "%", "-1%", "60 %", "4097", "0"] {
            assert_eq!(share(text, (1, 4096)), None, "{text}");
        }
        let half = Share::Percent(50).bytes();
        assert!(half > 1 << 20 && half < courant::memory::available_bytes());
    }

    #[test]
    fn a_mistyped_url_shows_no_secret() {
        for url in [
            "postgres://u@h/d&password=SECRET",
            "postgres://h/d&password=a@SECRET",
            "postgres://h/d password=SECRET",
            "postgres://h/d%3Fpassword%3DSECRET",
            "postgres://u:SECRET/d",
            "mysql://h:1;password=SECRET",
            "http://h/&authToken=SECRET",
            "http://h/authToken=SECRET",
            "jdbc:mysql://h/d?password=SECRET",
            "u:SECRET@tcp(h:1)/d",
        ] {
            assert!(!without_secrets(url).contains("SECRET"), "{url}");
        }
        for url in ["sqlite:/my data/a.db", "postgres://[::1]:1,b/d", "/base"] {
            assert_eq!(without_secrets(url), url);
        }
        assert_eq!(without_secrets("mysql://u:p@h:1/d?a=b"), "mysql://(hidden)@h:1/d?(hidden)");
    }

    #[test]
    fn words_are_taken_as_people_write_them() {
        for (text, is_on) in [("yes", true), ("True", true), ("ON", true), ("no", false)] {
            assert_eq!(switch(text), Some(is_on), "{text}");
        }
        assert_eq!((switch(""), switch("maybe"), switch("2")), (None, None, None));
        for (text, filter) in [
            ("INFO", LevelFilter::INFO),
            ("Warning", LevelFilter::WARN),
            ("off", LevelFilter::OFF),
            ("false", LevelFilter::OFF),
            (" debug\n", LevelFilter::DEBUG),
        ] {
            assert_eq!(level(text), Some(filter), "{text}");
        }
        assert_eq!((level("3"), level("true"), level("")), (None, None, None));
    }
}
