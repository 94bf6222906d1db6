//! The options with which a user creates or changes a push subscription.

use super::definition::{PushDefinition, Secret};
use super::{
    CONCURRENCY_DEFAULT, CONCURRENCY_MAX, RATE_MAX, TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX,
    TIMEOUT_MS_MIN, validate,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The settings with which to create or change a push subscription. A field that is `None` keeps
/// its current value. The `Debug` output contains no URL and no headers.
#[derive(Clone, Default, Serialize, Deserialize, derive_more::Debug)]
#[debug("PushChange {{ queue: {queue:?}, paused: {paused:?}, .. }}")]
#[non_exhaustive]
pub struct PushChange<'a> {
    /// The name of the queue to consume. Required for a new webhook, and not valid for dial-back.
    #[serde(borrow)]
    pub queue: Option<&'a str>,
    /// An `http://` or `https://` URL, or `tcp://HOST:PORT`. Required for a new subscription.
    pub url: Option<&'a str>,
    /// The maximum number of concurrent requests.
    pub concurrency: Option<u32>,
    /// The timeout of a request, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// The maximum number of requests per second, or 0 for no limit.
    pub rate: Option<u32>,
    /// The names and values that replace all custom headers. Required if the URL of a subscription
    /// with headers changes.
    #[serde(borrow)]
    pub headers: Option<Vec<(&'a str, &'a str)>>,
    /// The content type of messages that have none. An empty value removes it.
    pub content_type: Option<&'a str>,
    /// How the headers of a message are sent: `separate`, `json` or `none`.
    pub message_headers: Option<&'a str>,
    /// Whether the subscription is paused.
    pub paused: Option<bool>,
}

impl PushChange<'_> {
    /// Returns true if it only pauses or resumes, which keeps the owner.
    pub(crate) fn is_only_pause(&self) -> bool {
        self.paused.is_some()
            && self.url.is_none()
            && self.timeout_ms.is_none()
            && self.webhook_option().is_none()
    }

    /// Returns the name of a given option that does not apply to dial-back.
    fn webhook_option(&self) -> Option<&'static str> {
        let given = [
            ("from", self.queue.is_some()),
            ("concurrency", self.concurrency.is_some()),
            ("rate", self.rate.is_some()),
            ("headers", self.headers.is_some()),
            ("content_type", self.content_type.is_some()),
            ("message_headers", self.message_headers.is_some()),
        ];
        given.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }

    /// Returns the definition after the change, or a description of what is invalid. A new one has
    /// no name and no owner yet.
    pub(crate) fn apply(&self, old: Option<&PushDefinition>) -> Result<PushDefinition, String> {
        let mut new = match old {
            Some(old) => old.clone(),
            None => defaults()?,
        };
        if let Some(url) = self.url {
            self.check_kind(old, validate::url(url)?)?;
            // Otherwise a user could send values that are never shown to an endpoint of their own.
            if new.url != url && !new.headers.is_empty() && self.headers.is_none() {
                return Err("its URL changes, so its headers are not carried over. Specify the \
                            headers again, or remove them"
                    .to_owned());
            }
            url.clone_into(&mut new.url);
        } else {
            self.check_kind(old, new.is_dial_back())?;
        }
        if let Some(queue) = self.queue {
            new.queue = Some(queue.to_owned());
        }
        if let Some(headers) = &self.headers {
            new.headers = validate::headers(headers)?;
        }
        if let Some(text) = self.content_type {
            new.content_type = validate::content_type(text)?;
        }
        new.message_headers =
            self.message_headers.map_or(Ok(new.message_headers), validate::message_headers)?;
        self.apply_numbers(&mut new)?;
        new.paused = self.paused.unwrap_or(new.paused);
        if !new.paused {
            new.pause_reason = None;
        }
        if !new.is_dial_back() && new.secret.is_none() {
            new.secret = Some(Secret::generate()?);
        }
        Ok(new)
    }

    /// Checks that the options fit a webhook or dial-back, whichever the URL selects.
    fn check_kind(&self, old: Option<&PushDefinition>, is_dial_back: bool) -> Result<(), String> {
        if old.is_some_and(|old| old.is_dial_back() != is_dial_back) {
            return Err("a webhook cannot become a dial-back subscription, or the reverse. Use \
                        another name, or delete it first"
                .to_owned());
        }
        match self.webhook_option() {
            Some(option) if is_dial_back => Err(format!(
                "{option} does not apply to a tcp:// URL, where the consumer subscribes by itself. \
                 Omit it"
            )),
            _ if !is_dial_back && old.is_none() && self.queue.is_none() => {
                Err("a new webhook needs a queue. Specify it with the option from".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn apply_numbers(&self, new: &mut PushDefinition) -> Result<(), String> {
        if let Some(count) = self.concurrency {
            if !(1..=CONCURRENCY_MAX).contains(&count) {
                return Err(format!(
                    "concurrency must be from 1 to {CONCURRENCY_MAX}, not {count}"
                ));
            }
            new.concurrency = count;
        }
        if let Some(ms) = self.timeout_ms {
            if !(TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX).contains(&ms) {
                let minutes = TIMEOUT_MS_MAX / 60_000;
                return Err(format!(
                    "timeout must be from {TIMEOUT_MS_MIN} ms to {minutes} minutes, not {ms} ms"
                ));
            }
            new.timeout = Duration::from_millis(ms);
        }
        if let Some(rate) = self.rate {
            if rate > RATE_MAX {
                return Err(format!("rate must be from 0 (no limit) to {RATE_MAX}, not {rate}"));
            }
            new.rate = (rate > 0).then_some(rate);
        }
        Ok(())
    }
}

fn defaults() -> Result<PushDefinition, String> {
    let id = u64::from_le_bytes(super::definition::random()?);
    Ok(PushDefinition {
        id: format!("{id:016x}"),
        concurrency: CONCURRENCY_DEFAULT,
        timeout: Duration::from_millis(TIMEOUT_MS_DEFAULT),
        ..PushDefinition::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn webhook() -> PushChange<'static> {
        let headers = Some(vec![("Authorization", "Bearer token")]);
        PushChange { queue: Some("q"), url: Some("https://a/"), headers, ..PushChange::default() }
    }

    #[test]
    fn repeating_a_change_keeps_the_secret_and_the_id() {
        let first = webhook().apply(None).expect("valid");
        assert_eq!(webhook().apply(Some(&first)), Ok(first.clone()));
        let other = webhook().apply(None).expect("valid");
        assert!(other.id != first.id && other.secret != first.secret);
        assert!(!format!("{first:?} {:?}", webhook()).contains("token"));
    }

    #[test]
    fn headers_do_not_follow_a_new_url() {
        let first = webhook().apply(None).expect("valid");
        let mut moved = PushChange { url: Some("https://b/"), ..PushChange::default() };
        assert!(moved.apply(Some(&first)).expect_err("it has headers").contains("headers again"));
        moved.headers = Some(Vec::new());
        assert!(moved.apply(Some(&first)).expect("valid").headers.is_empty());
    }

    #[test]
    fn dial_back_has_no_queue_and_no_secret() {
        let dial = PushChange { url: Some("tcp://worker:9000"), ..PushChange::default() };
        let first = dial.apply(None).expect("valid");
        assert!(first.is_dial_back() && first.secret.is_none());
        let with_queue = PushChange { queue: Some("q"), ..PushChange::default() };
        assert!(with_queue.apply(Some(&first)).is_err() && webhook().apply(Some(&first)).is_err());
        assert!(PushChange { queue: None, ..webhook() }.apply(None).is_err());
    }
}
