//! Words the broker's errors for the `error` column, with fixes as `courant` commands.

use courant::{Destination, Refusal, Refused};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::message::Message;

/// Returns the reason why the broker did not accept a message.
pub(super) fn describe(error: Refused, message: &Message<'_>, namespace: &str) -> String {
    let Refused { refusal, sentence } = error;
    let (kind, name) = message.destination.split_once(':').unwrap_or_default();
    let place = || match namespace {
        "/" => format!("{kind}:{}", argument(name)),
        _ => format!("{kind}:{} --namespace={}", argument(name), argument(namespace)),
    };
    match (refusal, message.to) {
        (Refusal::NamespaceQuota, _) => refusal.explain("memory"),
        (Refusal::NoLeader, _) => "a shard has no leader; check courant cluster status".into(),
        (Refusal::NoSuchQueue | Refusal::NoSuchTopic | Refusal::NoSuchExchange, _) => format!(
            "{kind} {name} does not exist in namespace {namespace:?}; declare it first: courant \
             declare {}",
            place()
        ),
        (Refusal::NoSuchBinding, Destination::Exchange(_, key)) => format!(
            "no binding of exchange {name} matches the routing key {:?}{}; correct the row or add \
             a binding. To list the bindings, run: courant ls bindings {}",
            String::from_utf8_lossy(key),
            if message.headers().is_empty() { "" } else { " or the headers" },
            place()
        ),
        (Refusal::MessageTooLargeForQueue, _) => {
            let (problem, fix) = sentence.rsplit_once("; ").unwrap_or((&sentence, ""));
            format!("{problem} (its payload has {} bytes); {fix}", message.payload.len())
        }
        _ => sentence,
    }
}

/// Escapes a name with the percent escapes that commands accept, so that it needs no shell quotes.
fn argument(name: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'/');
    utf8_percent_encode(name, ESCAPED).to_string()
}
