//! The `[pushes]` table of a topology file. Only a file that has this table manages push
//! subscriptions.
//!
//! The broker never returns secrets or the values of headers. A file therefore cannot contain a
//! secret, and headers are compared by name.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{anyhow, bail};
use courant::push::{CONCURRENCY_DEFAULT, HIDDEN_PATH, TIMEOUT_MS_DEFAULT};
use courant_wire::admin::{self as model, NewPush};
use serde::{Deserialize, Serialize};

use crate::cli::cmd::push::{self, word};
use crate::cli::destination::{Destination, Escaped};
use crate::cli::folder_report::warn;
use crate::cli::session::Session;
use crate::config::{Environment, expanded};
use crate::quantity::{parse_ms, time_text};

/// The default of `message_headers`, which the broker does not report.
const SEPARATE: &str = "separate";

/// Push subscriptions by name.
pub(super) type Pushes = BTreeMap<String, Push>;

/// A push subscription, in the form in which the broker stores it.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Push {{ from: {from:?}, .. }}")]
pub(super) struct Push {
    /// `queue:` and the unescaped name, or `None` for dial-back.
    pub(super) from: Option<String>,
    url: String,
    concurrency: u32,
    timeout_ms: u64,
    /// 0 means no limit.
    rate: u32,
    content_type: Option<String>,
    message_headers: Option<String>,
    is_paused: bool,
    /// By lowercase name. The values are empty if they come from the broker, and not yet expanded
    /// if they come from a file. `None` leaves the headers alone.
    headers: Option<BTreeMap<String, String>>,
}

/// A push subscription as a file specifies it. It has no `Debug`, because its URL and its headers
/// can contain secrets.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FiledPush {
    from: Option<String>,
    url: String,
    concurrency: Option<u32>,
    timeout: Option<String>,
    rate: Option<u32>,
    content_type: Option<String>,
    message_headers: Option<String>,
    paused: Option<bool>,
    headers: Option<BTreeMap<String, String>>,
}

impl FiledPush {
    /// Validates the subscription, and normalizes it as the broker does.
    pub(super) fn read(self) -> anyhow::Result<Push> {
        let from = self.from.as_deref().map(Destination::parse_queue).transpose();
        let from = from.map_err(|why| anyhow!("from: {why}"))?;
        let timeout_ms = self.timeout.as_deref().map(parse_ms).transpose();
        let timeout_ms = timeout_ms.map_err(|why| anyhow!("timeout: {why}"))?;
        if self.url.starts_with("tcp://") {
            if from.is_some() || self.concurrency.or(self.rate).is_some() || self.headers.is_some()
            {
                bail!("a tcp:// URL can be combined only with timeout and paused");
            }
        } else if from.is_none() {
            bail!("a webhook needs a queue. Specify it with from");
        }
        let mut headers = self.headers.as_ref().map(|_| BTreeMap::new());
        for (name, value) in self.headers.into_iter().flatten() {
            if headers.get_or_insert_default().insert(name.to_ascii_lowercase(), value).is_some() {
                bail!("the header {name} is given twice. Join its values with a comma");
            }
        }
        Ok(Push {
            from: from.as_ref().map(Destination::target),
            url: self.url,
            concurrency: self.concurrency.unwrap_or(CONCURRENCY_DEFAULT),
            timeout_ms: timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT),
            rate: self.rate.unwrap_or(0),
            content_type: self.content_type.filter(|it| !it.is_empty()),
            message_headers: self.message_headers.filter(|it| it != SEPARATE),
            is_paused: self.paused.unwrap_or(false),
            headers,
        })
    }
}

impl Push {
    fn of(push: model::Push) -> (String, Self) {
        let headers = push.headers.into_iter().map(|name| (name, String::new()));
        let read = Self {
            from: push.from,
            url: push.url,
            concurrency: push.concurrency,
            timeout_ms: push.timeout_ms,
            rate: push.rate.unwrap_or(0),
            content_type: push.content_type,
            message_headers: push.message_headers,
            is_paused: push.paused,
            headers: Some(headers.collect()),
        };
        (push.name, read)
    }

    pub(super) fn header_names(&self) -> Vec<&str> {
        self.headers.iter().flatten().map(|(name, _)| name.as_str()).collect()
    }

    /// Returns the table of a file, without default values and without headers.
    pub(super) fn filed(&self) -> FiledPush {
        let timeout = time_text(Duration::from_millis(self.timeout_ms));
        FiledPush {
            from: self.from.as_deref().map(|from| Escaped(from).to_string()),
            url: self.url.clone(),
            concurrency: Some(self.concurrency).filter(|count| *count != CONCURRENCY_DEFAULT),
            timeout: (self.timeout_ms != TIMEOUT_MS_DEFAULT).then_some(timeout),
            rate: Some(self.rate).filter(|rate| *rate > 0),
            content_type: self.content_type.clone(),
            message_headers: self.message_headers.clone(),
            paused: self.is_paused.then_some(true),
            headers: None,
        }
    }

    /// Returns the change that turns `now` into this subscription, if one is needed. It omits
    /// unchanged options, so that only pausing or resuming keeps the owner.
    pub(super) fn change_from(
        &self,
        name: &str,
        now: Option<&Self>,
    ) -> anyhow::Result<Option<Change>> {
        fn differing<T: PartialEq>(wanted: T, now: &T) -> Option<T> {
            (wanted != *now).then_some(wanted)
        }
        if now.is_some_and(|now| now.from.is_some() != self.from.is_some()) {
            bail!("it cannot change between a webhook and dial-back. Delete it first");
        }
        let mut new = NewPush::new(name);
        new.from = differing(self.from.clone(), &now.and_then(|it| it.from.clone())).flatten();
        new.url = now.is_none_or(|it| it.url != self.url).then(|| self.url.clone());
        let origin = now.and_then(|it| it.url.strip_suffix(HIDDEN_PATH));
        if origin
            .and_then(|it| self.url.strip_prefix(it))
            .is_some_and(|it| it.starts_with(['/', '?']))
        {
            warn(&format!(
                "the URL of push subscription \"{name}\" is hidden, and is not compared"
            ));
            new.url = None;
        }
        let concurrency = now.map_or(CONCURRENCY_DEFAULT, |it| it.concurrency);
        new.concurrency = differing(self.concurrency, &concurrency);
        let timeout_ms = now.map_or(TIMEOUT_MS_DEFAULT, |it| it.timeout_ms);
        new.timeout_ms = differing(self.timeout_ms, &timeout_ms);
        new.rate = differing(self.rate, &now.map_or(0, |it| it.rate));
        let old = now.and_then(|it| it.content_type.clone());
        new.content_type =
            differing(self.content_type.clone(), &old).map(Option::unwrap_or_default);
        let old = now.and_then(|it| it.message_headers.as_deref());
        let form = differing(self.message_headers.as_deref(), &old);
        new.message_headers = form.map(|it| it.unwrap_or(SEPARATE).to_owned());
        new.paused = differing(self.is_paused, &now.is_some_and(|it| it.is_paused));
        let names = now.map_or_default(Self::header_names);
        let is_moved = new.url.is_some() && !names.is_empty();
        match &self.headers {
            Some(headers) if is_moved || self.header_names() != names => {
                new.headers = Some(expand(headers)?);
            }
            Some(headers) if !headers.is_empty() => warn(&format!(
                "the header values of push subscription \"{name}\" cannot be compared, so they \
                 are left as they are. To change them, use \"courant push set --header\""
            )),
            None if is_moved => {
                bail!(
                    "its URL changes, so its headers are not carried over. Add them to the file, \
                     or remove them with \"headers = {{}}\""
                );
            }
            _ => {}
        }
        Ok((new != NewPush::new(name)).then(|| Change { is_new: now.is_none(), new }))
    }
}

/// Replaces `${VAR}` and `${file:PATH}` in the values, as in the configuration file.
fn expand(headers: &BTreeMap<String, String>) -> anyhow::Result<BTreeMap<String, String>> {
    let environment = Environment::read();
    let one = |(name, value): (&String, &String)| {
        let on_empty = |it: &str| warn(&format!("header {name}: ${{{it}}} is empty"));
        let value = expanded(value, &environment, on_empty);
        let value = value.map_err(|why| anyhow!("header {name}: {why}"))?;
        Ok((name.clone(), value))
    };
    headers.iter().map(one).collect()
}

/// The creation or change of a push subscription.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) is_new: bool,
    pub(super) new: NewPush,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let new = &self.new;
        let names = new.headers.as_ref().map(|it| it.keys().cloned().collect::<Vec<_>>());
        let options = [
            ("from", new.from.as_deref().map(|from| Escaped(from).to_string())),
            ("url", new.url.clone()),
            ("concurrency", new.concurrency.map(|count| count.to_string())),
            ("timeout", new.timeout_ms.map(|ms| time_text(Duration::from_millis(ms)))),
            ("rate", new.rate.map(|rate| rate.to_string())),
            (
                "headers",
                names.map(|it| if it.is_empty() { "none".to_owned() } else { it.join(",") }),
            ),
            ("content_type", new.content_type.clone()),
            ("message_headers", new.message_headers.clone()),
            ("paused", new.paused.map(|is_so| if is_so { "yes" } else { "no" }.to_owned())),
        ];
        write!(f, "{} {}", if self.is_new { '+' } else { '~' }, word(&new.name))?;
        let mut given = options.into_iter().filter_map(|(key, value)| Some((key, value?)));
        given.try_for_each(|(key, value)| write!(f, " {key}:{value}"))
    }
}

/// Reads the broker's push subscriptions. A broker that does not know the request has none.
pub(super) async fn read_all(session: &Session) -> anyhow::Result<Pushes> {
    match push::all(session).await {
        Err(error) if push::is_unsupported(&error) => Ok(Pushes::new()),
        all => Ok(all?.into_iter().map(Push::of).collect()),
    }
}
