//! Declares queues, exchanges and bindings from AMQP arguments. The management API uses this too.

use courant::OrderBy as _;
use courant::{
    AdminRequest, BindTo, BindingRule, ExchangeExtras, ExchangeKind, ExchangeOptions, LABEL_NOTE,
    Name, Operation, Policy, QueuePolicies, QueueType, Refusal, Resource, Session,
};
use courant_wire::amqp::{Field, Table, TableWriter};

use super::arguments::{QueueArguments, filter, nested_values, object, stored};
use super::problem::{Problem, admin_problem, code, exchange_problem, queue_problem};
use super::vhost;

/// Clients cannot create names with this prefix.
pub(super) const RESERVED: &str = "amq.";
/// Before format 7, an alternate exchange was reached through a fanout exchange with this prefix.
pub const STAND_IN: &str = "amq.alternate.";
/// The exchanges that exist without being declared. A connection creates those of its home shard
/// when it opens, and the others when it declares or binds them.
pub(super) const BUILT_IN: [&str; 5] =
    ["amq.direct", "amq.fanout", "amq.topic", "amq.headers", "amq.match"];
const ALTERNATE: &str = "alternate-exchange";

fn was_declared_over_amqp(queue: &QueuePolicies) -> bool {
    let is_from_operator = |it: &Policy| it.was_changed(queue);
    queue.follows_rabbitmq() && !Policy::find("queue_type").is_some_and(is_from_operator)
}

/// Creates a queue, or verifies that it exists with the same arguments. `flags` are durable,
/// exclusive and auto-delete. Returns true if the queue is new.
pub(crate) async fn queue(
    session: &mut Session,
    (name, is_generated): (&str, bool),
    flags: (bool, bool, bool),
    arguments: Table<'_>,
) -> Result<bool, Problem> {
    let mut wanted = QueueArguments::read(flags, arguments)?;
    match session.routed().queue_policies(name, Operation::Configure).await {
        Ok(there) if there.exclusive != wanted.policies.exclusive => {
            Err(queue_problem(Refusal::QueueExclusive, name))
        }
        Ok(there) => match wanted.difference(&there) {
            // A publisher of another protocol or a topology file may have omitted the setting.
            Some(argument) if !was_declared_over_amqp(&there) => {
                let settings = wanted.for_native_queue();
                if there.defined_by(&settings).is_none() {
                    return Err(inequivalent(argument, "queue", name));
                }
                session.admin(AdminRequest::DeclareQueue(name, settings)).await?;
                Ok(false)
            }
            Some(argument) => Err(inequivalent(argument, "queue", name)),
            None => Ok(false),
        },
        Err(Refusal::NoSuchQueue) if name.starts_with(RESERVED) && !is_generated => {
            Err(reserved("queue", name))
        }
        Err(Refusal::NoSuchQueue) => {
            // As in RabbitMQ, the default applies only to queues that a quorum queue can replace.
            if flags == (true, false, false)
                && arguments.get("x-queue-type").is_none()
                && vhost::has_quorum_default(session).await
            {
                wanted.policies.queue_type = QueueType::Quorum;
            }
            session.admin(AdminRequest::DeclareQueue(name, wanted.policies)).await?;
            Ok(true)
        }
        Err(refusal) => Err(queue_problem(refusal, name)),
    }
}

/// Creates an exchange, or verifies that it exists with the same type and arguments. `flags` are
/// durable, auto-delete and internal. Returns true if the exchange is new.
pub(crate) async fn exchange(
    session: &mut Session,
    (name, kind): (&str, &str),
    (is_durable, auto_delete, is_internal): (bool, bool, bool),
    arguments: Table<'_>,
) -> Result<bool, Problem> {
    not_default(name)?;
    let (kind, mut wanted) = exchange_arguments(kind, arguments)?;
    wanted.durable = Some(is_durable);
    let mut options = ExchangeOptions { kind, is_internal, auto_delete, alternate: None };
    let stopped = session.exchange_of_stopped_shard(name, Some(options));
    let stopped = stopped.filter(|it| it.alternate == wanted.alternate);
    if stopped.is_some_and(|it| it.durable.is_none() || difference(&wanted, &it).is_none()) {
        return Ok(false);
    }
    let exists = session.routed().has_exchange(name).await;
    if name.starts_with(RESERVED) && !exists {
        return Err(reserved("exchange", name));
    }
    // An exchange from another protocol or an earlier release has its alternate among its options.
    let alternate = wanted.alternate.as_ref().map(Name::as_str);
    let stand_in = alternate.map(|alternate| format!("{STAND_IN}{alternate}"));
    if exists && extras_of(session, name).await?.is_none() {
        options.alternate = stand_in.as_deref();
        if session.routed().exchange_difference(name, options).await.is_some() {
            options.alternate = alternate;
        }
    }
    match session.declare_exchange_with(name, options, &wanted).await {
        Ok(true) => connect_stand_in(session, name).await.map(|()| true),
        Ok(false) => {
            let differs = extras_of(session, name).await?.and_then(|it| difference(&wanted, &it));
            differs.map_or(Ok(false), |it| Err(inequivalent(it, "exchange", name)))
        }
        Err(it) if matches!(it.refusal, Refusal::DeclaredOtherwise | Refusal::NoSuchExchange) => {
            let argument = match session.routed().exchange_difference(name, options).await {
                Some("kind") | None => "type",
                Some("alternate") => ALTERNATE,
                Some(other) => other,
            };
            Err(inequivalent(argument, "exchange", name))
        }
        Err(refused) => Err(refused.into()),
    }
}

/// Returns the AMQP options of an exchange, if it was declared with any.
async fn extras_of(session: &mut Session, name: &str) -> Result<Option<ExchangeExtras>, Problem> {
    match session.routed().probe_exchange(name).await {
        Ok((extras, _)) => Ok(extras.durable.is_some().then_some(extras)),
        Err(it @ (Refusal::NoLeader | Refusal::LeaderChanged)) => Err(Problem::about(it, name)),
        Err(_) => Ok(None),
    }
}

/// Creates an exchange if it is one of the [`BUILT_IN`] ones, and the handshake has not.
pub(super) async fn provide_built_in(session: &mut Session, name: &str) -> Result<(), Problem> {
    if BUILT_IN.contains(&name) {
        session.provide_on_use(name).await.map_err(|it| Problem::about(it, name))?;
    }
    Ok(())
}

fn difference(wanted: &ExchangeExtras, there: &ExchangeExtras) -> Option<&'static str> {
    let differences = [
        (wanted.is_delayed != there.is_delayed, "type"),
        (wanted.durable != there.durable, "durable"),
        (wanted.alternate != there.alternate, ALTERNATE),
    ];
    differences.into_iter().find_map(|(differs, argument)| differs.then_some(argument))
}

fn exchange_arguments(
    kind: &str,
    arguments: Table<'_>,
) -> Result<(ExchangeKind, ExchangeExtras), Problem> {
    let invalid = |argument: &str, expected: &str| {
        let text = format!("invalid arg '{argument}' for exchange: it must be {expected}");
        Problem::precondition(text)
    };
    let text = |argument| match arguments.get(argument) {
        None => Ok(None),
        Some(Field::Text(bytes)) if bytes.len() <= 255 => {
            std::str::from_utf8(bytes).map(Some).map_err(|_| invalid(argument, "UTF-8"))
        }
        Some(_) => Err(invalid(argument, "a string of at most 255 bytes")),
    };
    let mut extras = ExchangeExtras::default();
    extras.is_delayed = kind == "x-delayed-message";
    let word = if extras.is_delayed { text("x-delayed-type")?.unwrap_or_default() } else { kind };
    let kind = match ExchangeKind::from_word(word) {
        Some(kind) => kind,
        None if word == "x-consistent-hash" => ExchangeKind::Hash,
        None if extras.is_delayed => return Err(invalid("x-delayed-type", "an exchange type")),
        // RabbitMQ 3 closes the connection, and its clients wait for that.
        None => {
            let text = format!("unknown exchange type '{kind}'");
            return Err(Problem::connection(code::COMMAND_INVALID, text));
        }
    };
    let alternate = text(ALTERNATE)?.filter(|it| !it.is_empty()).map(|it| Name::new(it.as_bytes()));
    extras.alternate = alternate.transpose().map_err(|_| invalid(ALTERNATE, "an exchange name"))?;
    if kind == ExchangeKind::Hash {
        let (header, property) = (text("hash-header")?, text("hash-property")?);
        if header.is_some() && property.is_some() {
            return Err(invalid("hash-property", "omitted if 'hash-header' is given"));
        }
        if !matches!(property, None | Some("message_id" | "correlation_id" | "timestamp")) {
            return Err(invalid("hash-property", "message_id, correlation_id or timestamp"));
        }
        extras.hash_header = header.map(str::to_owned);
        extras.hash_property = property.map(str::to_owned);
    }
    let mut others = object(arguments);
    others.retain(|name, _| match name.as_str() {
        ALTERNATE => extras.alternate.is_none(),
        "x-delayed-type" => !extras.is_delayed,
        "hash-header" | "hash-property" => kind != ExchangeKind::Hash,
        _ => true,
    });
    let others = (!others.is_empty()).then(|| stored("arguments", &others)).transpose();
    extras.arguments = others.map_err(Problem::precondition)?;
    Ok((kind, extras))
}

/// Binds a new exchange to the [`STAND_IN`] that an earlier release created for its name.
async fn connect_stand_in(session: &mut Session, name: &str) -> Result<(), Problem> {
    let stand_in = format!("{STAND_IN}{name}");
    if session.routed().has_exchange_on_shard_of(&stand_in, name).await
        && session.routed().inspect_exchange(&stand_in).await.is_ok()
    {
        let (from, to) = (Resource::Exchange(&stand_in), Resource::Exchange(name));
        session.admin(AdminRequest::Bind(from, to, BindingRule::Key(b""))).await?;
    }
    Ok(())
}

/// Creates a binding, or removes it if it exists.
///
/// The part of a binding that does not affect routing becomes its label: the routing key for a
/// headers exchange, and otherwise the encoded arguments, sorted by name. If a header filter does
/// not reproduce its arguments, the label has them as a note.
pub(crate) async fn binding(
    session: &mut Session,
    (from, to): (&str, Resource<'_>),
    (key, arguments): (&[u8], Table<'_>),
    is_bind: bool,
) -> Result<(), Problem> {
    not_default(from)?;
    let target = match to {
        Resource::Queue(name) => BindTo::Queue(name),
        _ => not_default(to.name()).map(|()| BindTo::Exchange(to.name()))?,
    };
    provide_built_in(session, from).await?;
    let kind = session.routed().exchange_kind(from, target).await;
    let (nested, mut encoded) = (nested_values(arguments), Vec::new());
    let (rule, label) = if kind == Some(ExchangeKind::Headers) {
        encoded.extend_from_slice(key);
        if (arguments.get("x-match").is_none() || !nested.is_empty())
            && let Ok(note) = stored("arguments", &object(arguments))
        {
            encoded.extend([LABEL_NOTE, note.as_bytes()].concat());
        }
        (BindingRule::Headers(filter(arguments, &nested)?), &encoded[..])
    } else {
        let mut entries: Vec<_> = arguments.entries().collect();
        entries.order_by_key(|(name, _)| *name);
        TableWriter::write(&mut encoded, |table| {
            for (name, field) in entries {
                table.add_entry(name, field);
            }
        });
        (BindingRule::Key(key), encoded.get(4..).unwrap_or_default())
    };
    let binding = (Resource::Exchange(from), to, &rule);
    let done = if is_bind {
        session.bind_labeled(binding, label).await
    } else {
        session.unbind_labeled(binding, label).await
    };
    let Err(refused) = done else { return Ok(()) };
    match refused.refusal {
        Refusal::NoSuchBinding | Refusal::NoSuchQueue | Refusal::NoSuchExchange if !is_bind => {
            Ok(())
        }
        Refusal::NoSuchExchange => Err(exchange_problem(
            refused.refusal,
            if session.routed().has_exchange(from).await { to.name() } else { from },
        )),
        _ => Err(admin_problem(refused, to.name())),
    }
}

/// The default exchange cannot be declared, deleted or bound.
pub(super) fn not_default(exchange: &str) -> Result<(), Problem> {
    if exchange.is_empty() {
        let text = "operation not permitted on the default exchange";
        return Err(Problem::channel(code::ACCESS_REFUSED, text));
    }
    Ok(())
}

pub(super) fn reserved(what: &str, name: &str) -> Problem {
    let text = format!("{what} name '{name}' contains reserved prefix 'amq.*'");
    Problem::channel(code::ACCESS_REFUSED, text)
}

fn inequivalent(argument: &str, what: &str, name: &str) -> Problem {
    let text = format!(
        "inequivalent arg '{argument}' for {what} '{name}': it was declared with another value"
    );
    Problem::precondition(text)
}
