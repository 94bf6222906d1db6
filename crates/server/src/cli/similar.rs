//! Finds the existing object that a user may have meant by a name that does not exist.

use courant_wire::admin::Collection;
use courant_wire::text::DestinationKind;

use crate::cli::destination::{Destination, Escaped};
use crate::cli::item::Item;
use crate::cli::session::Session;

/// The lowest similarity that is worth a suggestion.
const SIMILARITY_MIN: f64 = 0.75;

/// The commands that accept queues as well as topics and exchanges.
const ANY_TYPE: &[&str] = &["pub", "sub", "delete", "show", "explain", "schedule"];

/// Returns an object of another type with the same name, or else one with a similar name.
///
/// Only the first page of each list is searched, so that an error is reported without delay.
pub(crate) async fn find(session: &Session, missing: &Destination) -> Option<Destination> {
    let queues = session.first_page(Collection::Queues).await.unwrap_or_default();
    let exchanges = session.first_page(Collection::Exchanges).await.unwrap_or_default();
    let is_queue = |it: &Destination| it.kind == DestinationKind::Queue;
    let accepts_any = ANY_TYPE.contains(&session.command.as_str());
    let scored = queues.into_iter().chain(exchanges).filter_map(destination).filter_map(|known| {
        let score = if is_queue(&known) != is_queue(missing) {
            (accepts_any && known.name == missing.name).then_some(1.0)?
        } else if known.name == missing.name {
            return None;
        } else if Escaped(&missing.name).to_string() == known.name {
            // The user has copied a name with a percent sign from a table.
            1.0
        } else {
            strsim::normalized_damerau_levenshtein(&missing.name, &known.name)
        };
        (score >= SIMILARITY_MIN).then_some((score, known))
    });
    scored.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, known)| known)
}

fn destination(item: Item) -> Option<Destination> {
    if let Some(name) = item.get("queue") {
        return Some(Destination { kind: DestinationKind::Queue, name: name.to_owned() });
    }
    let name = item.get("exchange")?.to_owned();
    let is_topic = item.into_topic().is_some();
    let kind = if is_topic { DestinationKind::Topic } else { DestinationKind::Exchange };
    Some(Destination { kind, name })
}
