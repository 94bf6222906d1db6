//! Bindings, including the implicit ones from the default exchange to every queue.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::IntoResponse as _;
use courant::{
    BindTo, BindingRule, Collection, ExchangeKind, HeaderFilter, HeaderMode, Item, ListedBinding,
    Refusal, Resource, Session, Target, split_label,
};
use courant_wire::amqp::{Field, Table};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::exchanges::{from_path, provide, unused};
use super::fields::Fields;
use super::listing::{Listing, Scope, all};
use super::translate::{Encoded, short};
use super::{Answer, Reply, Status, queues};
use crate::amqp::{self, STAND_IN};
use crate::http::caller::Caller;
use crate::http::input::{Names, Path};
use crate::http::problem::Problem;
use courant::convert::object::header_value;

/// A binding in the terms of AMQP.
#[derive(Debug, Clone, Default)]
pub(super) struct Binding {
    source: String,
    pub(super) destination: String,
    pub(super) is_to_queue: bool,
    routing_key: String,
    arguments: Map<String, Value>,
    /// The arguments as they were declared, if `arguments` has them in a normalized form.
    written: Option<Map<String, Value>>,
    /// The key and the label with which the broker stores the binding. JSON cannot reproduce them,
    /// because it has fewer types than AMQP.
    stored: [Vec<u8>; 2],
}

impl Binding {
    fn new(source: &str, destination: &str, is_to_queue: bool) -> Self {
        let (source, destination) = (source.to_owned(), destination.to_owned());
        Self { source, destination, is_to_queue, ..Self::default() }
    }

    fn implicit(queue: &str) -> Self {
        Self { routing_key: queue.to_owned(), ..Self::new("", queue, true) }
    }

    /// Returns the bindings that the broker stores as one, because they route alike.
    fn of(listed: &ListedBinding, mut labels: Vec<Arc<[u8]>>) -> Vec<Self> {
        let is_to_queue = matches!(listed.target, Target::Queue(_));
        let ends = Self::new(listed.exchange.as_str(), listed.to.as_str(), is_to_queue);
        if labels.is_empty() {
            labels.push([].into());
        }
        let with_label = |label: &[u8]| {
            let (plain, note) = split_label(label);
            let (key, arguments) = if listed.kind == ExchangeKind::Headers {
                (plain, HeaderFilter::decode(&listed.key).map(|it| filter_arguments(&it)))
            } else {
                let table = Table::new(label).map(|it| amqp::message::json(Field::Table(it)));
                (&listed.key[..], table.ok().and_then(|it| it.as_object().cloned()))
            };
            Self {
                routing_key: String::from_utf8_lossy(key).into_owned(),
                arguments: arguments.unwrap_or_default(),
                written: note.and_then(|note| serde_json::from_slice(note).ok()),
                stored: [listed.key.to_vec(), label.to_vec()],
                ..ends.clone()
            }
        };
        labels.iter().map(|label| with_label(label)).collect()
    }

    fn target(&self) -> Resource<'_> {
        let name = &self.destination;
        if self.is_to_queue { Resource::Queue(name) } else { Resource::Exchange(name) }
    }

    /// Creates a binding with the `routing_key` and `arguments` in `fields`, and returns it as it
    /// will be listed.
    pub(super) async fn create(
        session: &mut Session,
        (source, destination, is_to_queue): (&str, &str, bool),
        fields: &Fields,
    ) -> Result<Self, Problem> {
        let mut binding = Self::new(source, destination, is_to_queue);
        fields.text("routing_key")?.unwrap_or_default().clone_into(&mut binding.routing_key);
        short("routing_key", &binding.routing_key)?;
        binding.arguments = fields.object("arguments")?;
        let encoded = Encoded::new(&binding.arguments)?;
        let rule = (binding.routing_key.as_bytes(), encoded.table()?);
        provide(session, source).await?;
        amqp::declare::binding(session, (source, binding.target()), rule, true).await?;
        let to =
            if is_to_queue { BindTo::Queue(destination) } else { BindTo::Exchange(destination) };
        if session.routed().exchange_kind(source, to).await == Some(ExchangeKind::Headers) {
            binding.written = Some(binding.arguments.clone());
            let arguments = &mut binding.arguments;
            for value in arguments.values_mut().filter(|it| it.is_array() || it.is_object()) {
                *value = value.to_string().into();
            }
            arguments.entry("x-match").or_insert_with(|| HeaderMode::All.as_str().into());
        }
        Ok(binding)
    }

    /// Returns the name that tells the bindings between two objects apart. Without arguments, it is
    /// the same as in `RabbitMQ`.
    fn properties_key(&self) -> String {
        let key = escape(&self.routing_key, "+");
        if self.has_arguments() {
            self.key_with_checksum()
        } else if key.is_empty() {
            "~".to_owned()
        } else {
            key
        }
    }

    fn has_arguments(&self) -> bool {
        !self.written.as_ref().unwrap_or(&self.arguments).is_empty()
    }

    /// Tools store this key, so it must be the same in every version.
    fn key_with_checksum(&self) -> String {
        let key = escape(&self.routing_key, "+");
        let mut checksum = flate2::Crc::new();
        checksum.update(json!(self.arguments).to_string().as_bytes());
        format!("{key}~{:08x}", checksum.sum())
    }

    /// Renders the fields that a definitions file has.
    pub(super) fn definition(&self, vhost: &str) -> Value {
        json!({
            "source": self.source,
            "vhost": vhost,
            "destination": self.destination,
            "destination_type": if self.is_to_queue { "queue" } else { "exchange" },
            "routing_key": self.routing_key,
            "arguments": self.written.as_ref().unwrap_or(&self.arguments),
        })
    }

    fn render(&self, vhost: &str) -> Value {
        let mut object = self.definition(vhost);
        object["properties_key"] = self.properties_key().into();
        object
    }
}

fn filter_arguments(filter: &HeaderFilter<'_>) -> Map<String, Value> {
    let headers = filter.headers.iter().map(|it| (it.name.to_owned(), header_value(&it.value)));
    headers.chain([("x-match".to_owned(), filter.mode.as_str().into())]).collect()
}

/// Percent-encodes a text. `space` is the encoding of a space.
fn escape(text: &str, space: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string().replace("%20", space)
}

/// Returns the declared bindings of a namespace, or those that begin or end at `of`.
pub(super) async fn explicit(
    session: &mut Session,
    of: Option<Resource<'_>>,
) -> Result<Vec<Binding>, Problem> {
    let found = all(session, Collection::Bindings, of).await?;
    let bindings = found.into_iter().flat_map(|entry| match entry.item {
        Item::Binding(it) if !it.exchange.as_str().starts_with(STAND_IN) => {
            Binding::of(&it, entry.details.labels)
        }
        _ => Vec::new(),
    });
    Ok(bindings.collect())
}

async fn implicit(session: &mut Session) -> Result<Vec<Binding>, Problem> {
    let queues = queues::of_vhost(session).await?;
    Ok(queues.iter().map(|(name, ..)| Binding::implicit(name)).collect())
}

fn respond(listing: &Listing, vhost: &str, bindings: Vec<Binding>) -> Reply {
    listing.items(bindings, |binding| &binding.source, |binding| binding.render(vhost))
}

pub(super) async fn list(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    let (vhosts, mut found) = (scope.vhosts(&caller).await?, Vec::new());
    for vhost in &vhosts {
        let mut session = caller.session_in(vhost)?;
        let all = [implicit(&mut session).await?, explicit(&mut session, None).await?];
        found.extend(all.into_iter().flatten().map(|binding| (vhost, binding)));
    }
    listing.items(found, |(_, binding)| &binding.source, |(vhost, binding)| binding.render(vhost))
}

pub(super) async fn list_of_queue(
    caller: Caller,
    Path((vhost, queue)): Names,
    listing: Listing,
) -> Reply {
    let mut found =
        explicit(&mut caller.session_in(&vhost)?, Some(Resource::Queue(&queue))).await?;
    found.insert(0, Binding::implicit(&queue));
    respond(&listing, &vhost, found)
}

/// The end of a binding at which an exchange is.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum End {
    Source,
    Destination,
}

pub(super) async fn list_of_exchange(
    caller: Caller,
    Path((vhost, exchange, end)): Path<(String, String, End)>,
    listing: Listing,
) -> Reply {
    let (mut session, exchange) = (caller.session_in(&vhost)?, from_path(&exchange));
    let is_unused = unused(&mut session, &vhost, exchange).await.is_some();
    let mut found = match exchange {
        "" => implicit(&mut session).await?,
        _ if is_unused => Vec::new(),
        name => explicit(&mut session, Some(Resource::Exchange(name))).await?,
    };
    found.retain(|binding| match end {
        End::Source => binding.source == exchange,
        End::Destination => !binding.is_to_queue && binding.destination == exchange,
    });
    respond(&listing, &vhost, found)
}

#[derive(Debug, PartialEq, Deserialize)]
enum DestinationType {
    #[serde(rename = "q")]
    Queue,
    #[serde(rename = "e")]
    Exchange,
}

/// The path of the bindings between two objects, or of one of them.
#[derive(Debug, Deserialize)]
pub(super) struct Between {
    vhost: String,
    source: String,
    #[serde(rename = "type")]
    kind: DestinationType,
    destination: String,
    #[serde(default)]
    key: String,
}

impl Between {
    async fn all(&self, session: &mut Session) -> Result<Vec<Binding>, Problem> {
        let (source, is_to_queue) = (from_path(&self.source), self.kind == DestinationType::Queue);
        let name = &self.destination;
        let of = if is_to_queue { Resource::Queue(name) } else { Resource::Exchange(name) };
        let mut found = match explicit(session, Some(of)).await {
            Err(problem) if problem.status() == StatusCode::NOT_FOUND => return Ok(Vec::new()),
            found => found?,
        };
        found.push(Binding::implicit(name));
        found.retain(|it| {
            it.source == source && it.destination == *name && it.is_to_queue == is_to_queue
        });
        Ok(found)
    }

    async fn one(&self, session: &mut Session) -> Result<Binding, Problem> {
        let mut all = self.all(session).await?.into_iter();
        // Some clients send the routing key itself, encoded only once. Earlier releases gave every
        // headers binding a checksum.
        let is_key = |it: &Binding| {
            !it.has_arguments()
                && (it.routing_key == self.key || it.key_with_checksum() == self.key)
        };
        let found = all.clone().find(|it| it.properties_key() == self.key);
        found.or_else(|| all.find(is_key)).ok_or_else(|| {
            Problem::new(Refusal::NoSuchBinding, format!("binding {:?} does not exist", self.key))
        })
    }
}

pub(super) async fn list_between(caller: Caller, Path(path): Path<Between>, it: Listing) -> Reply {
    respond(&it, &path.vhost, path.all(&mut caller.session_in(&path.vhost)?).await?)
}

pub(super) async fn show(caller: Caller, Path(path): Path<Between>) -> Answer {
    Ok(Json(path.one(&mut caller.session_in(&path.vhost)?).await?.render(&path.vhost)))
}

pub(super) async fn declare(caller: Caller, Path(path): Path<Between>, fields: Fields) -> Reply {
    let mut session = caller.session_in(&path.vhost)?;
    let ends = (from_path(&path.source), &*path.destination, path.kind == DestinationType::Queue);
    let stored = Binding::create(&mut session, ends, &fields).await?;
    let [destination, key] = [&path.destination, &stored.properties_key()]
        .map(|it| escape(it, "%20").replace("%7E", "~"));
    Ok((StatusCode::CREATED, [(LOCATION, format!("{destination}/{key}"))]).into_response())
}

pub(super) async fn delete(caller: Caller, Path(path): Path<Between>) -> Status {
    let mut session = caller.session_in(&path.vhost)?;
    let binding = path.one(&mut session).await?;
    if binding.source.is_empty() {
        let detail = "the bindings of the default exchange cannot be deleted";
        return Err(Problem::new(Refusal::ReservedName, detail.to_owned()));
    }
    let [key, label] = &binding.stored;
    let (from, rule) = (Resource::Exchange(&binding.source), BindingRule::Key(key));
    session.unbind_labeled((from, binding.target(), &rule), label).await?;
    Ok(StatusCode::NO_CONTENT)
}
