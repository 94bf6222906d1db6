//! Reports a side effect of a successful request in the log and in the header `Courant-Warning`.

use axum::http::HeaderValue;
use axum::response::Response;
use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::caller::Caller;

/// The most bytes of a list, because proxies reject responses with large headers.
const LIST_BYTES_MAX: usize = 800;

/// The text of a warning, or `None` if there is nothing to report.
pub(super) struct Warning(pub(super) Option<String>);

impl Warning {
    /// Returns a warning that names the first items, unless there are none.
    pub(super) fn list(effect: &str, items: &[String], advice: &str) -> Self {
        let mut bytes = 0;
        let fits = |item: &&String| {
            bytes += item.len() + 2;
            bytes <= LIST_BYTES_MAX
        };
        let mut shown: Vec<_> = items.iter().take_while(fits).cloned().collect();
        let more = items.len() - shown.len();
        shown.extend((more > 0).then(|| format!("and {more} more")));
        Self((!shown.is_empty()).then(|| format!("{effect}: {}. {advice}", shown.join(", "))))
    }

    pub(super) fn log(&self, caller: &Caller) {
        if let Some(text) = &self.0 {
            tracing::warn!(user = caller.user(), "{text}");
        }
    }

    /// Adds the header, in which characters outside ASCII are percent-encoded.
    pub(super) fn attach(self, mut response: Response) -> Response {
        let text = self.0.map(|it| utf8_percent_encode(&it, CONTROLS).to_string());
        if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
            response.headers_mut().append("courant-warning", value);
        }
        response
    }

    /// Logs the warning and adds the header.
    pub(super) fn report(self, caller: &Caller, response: Response) -> Response {
        self.log(caller);
        self.attach(response)
    }
}
