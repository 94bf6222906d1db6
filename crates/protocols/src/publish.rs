//! Messages on their way to the broker, with what their publishers say of them.

use crate::net::connection::Batch;
use courant::{
    Header, Outgoing, Properties, Published, Refusal, Selector, Session, Undone, Verdict,
};

/// What a publisher says of a message, in the words of a protocol.
pub(crate) trait Describe: Sync {
    /// Appends its headers.
    fn headers<'s>(&'s self, out: &mut Vec<Header<'s>>);

    /// All of it, with those headers.
    fn properties<'s>(&'s self, headers: &'s [Header<'s>]) -> Properties<'s>;
}

/// Publishes messages. `said` has the places of those of which something is said, and that. What
/// became of them are the session's outcomes: where there was no room, some are missing.
pub(crate) fn publish<'m>(
    session: &mut Session,
    messages: impl Iterator<Item = Outgoing<'m>>,
    said: &[(usize, impl Describe)],
    wants_ids: bool,
) {
    let headers = headers_of(said);
    let all = properties_of(said, &headers);
    let _ = session.publish(&with_properties(messages, said, &all), wants_ids);
}

/// The same together with verdicts on open deliveries: all of it is on disk then, or nothing was
/// done.
pub(crate) async fn commit<'m>(
    session: &mut Session,
    messages: impl Iterator<Item = Outgoing<'m>>,
    said: &[(usize, impl Describe)],
    verdicts: &[(Selector, Verdict)],
) -> Result<(), Undone> {
    let headers = headers_of(said);
    let all = properties_of(said, &headers);
    let outgoing = with_properties(messages, said, &all);
    session.commit(&outgoing, verdicts).await
}

/// The headers of all messages, and where those of each end.
fn headers_of(said: &[(usize, impl Describe)]) -> (Vec<Header<'_>>, Vec<usize>) {
    let (mut headers, mut ends) = (Vec::new(), Vec::new());
    for (_, said) in said {
        said.headers(&mut headers);
        ends.push(headers.len());
    }
    (headers, ends)
}

fn properties_of<'s>(
    said: &'s [(usize, impl Describe)],
    (headers, ends): &'s (Vec<Header<'s>>, Vec<usize>),
) -> Vec<Properties<'s>> {
    let mut start = 0;
    let mut all = Vec::with_capacity(ends.len());
    for ((_, said), end) in said.iter().zip(ends) {
        all.push(said.properties(headers.get(start..*end).unwrap_or_default()));
        start = *end;
    }
    all
}

fn with_properties<'a, 'm: 'a>(
    messages: impl Iterator<Item = Outgoing<'m>>,
    said: &[(usize, impl Describe)],
    all: &'a [Properties<'a>],
) -> Batch<Outgoing<'a>> {
    let mut outgoing: Batch<Outgoing<'a>> = Batch::new();
    for message in messages {
        outgoing.push(message);
    }
    for ((place, _), properties) in said.iter().zip(all) {
        if let Some(message) = outgoing.get_mut(*place) {
            message.properties = properties;
        }
    }
    outgoing
}

/// Publishes one message, and waits for room. Says its id.
pub(crate) async fn publish_one(
    session: &mut Session,
    message: Outgoing<'_>,
    said: Option<&impl Describe>,
) -> Result<Published, Refusal> {
    let mut headers = Vec::new();
    if let Some(said) = said {
        said.headers(&mut headers);
    }
    let properties = said.map(|said| said.properties(&headers)).unwrap_or_default();
    let message = Outgoing { properties: &properties, ..message };
    while session.publish(&[message], true).is_err() {
        session.room().await;
    }
    session.outcomes().first().copied().unwrap_or(Err(Refusal::Closing))
}
