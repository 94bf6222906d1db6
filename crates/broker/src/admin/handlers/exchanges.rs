//! Declares exchanges, and creates and removes bindings.

use crate::admin::convert::input;
use crate::admin::request::{BindingRule, Resource};
use crate::error::Refused;
use crate::session::Session;
use courant_engine::{ExchangeExtras, ExchangeKind, ExchangeOptions, Name, Refusal, Topology};
use courant_wire::admin::{self as model, ExchangeWith, NewExchange};

pub(super) fn options(new: &NewExchange) -> ExchangeOptions<'_> {
    let kind = match new.kind {
        model::ExchangeKind::Direct => ExchangeKind::Direct,
        model::ExchangeKind::Fanout => ExchangeKind::Fanout,
        model::ExchangeKind::Topic => ExchangeKind::Topic,
        model::ExchangeKind::Headers => ExchangeKind::Headers,
        model::ExchangeKind::Hash => ExchangeKind::Hash,
    };
    let (is_internal, auto_delete) = (new.internal, new.auto_delete);
    ExchangeOptions { kind, is_internal, auto_delete, alternate: new.alternate.as_deref() }
}

pub(super) async fn declare(
    session: &mut Session,
    name: &str,
    options: ExchangeOptions<'_>,
) -> Result<(), Refused> {
    match session.change(Topology::DeclareExchange(name, options)).await {
        Ok(()) => Ok(()),
        Err(refusal) => Err(declaration_error(session, name, options, refusal).await),
    }
}

async fn declaration_error(
    session: &mut Session,
    name: &str,
    options: ExchangeOptions<'_>,
    refusal: Refusal,
) -> Refused {
    match refusal {
        Refusal::DeclaredOtherwise => {
            let option = session.routed().exchange_difference(name, options).await;
            Refused::declared_otherwise(Resource::Exchange(name), option)
        }
        // Only the alternate can be missing.
        Refusal::NoSuchExchange => Refused::about(refusal, options.alternate.unwrap_or_default()),
        Refusal::CrossShard => Refused::distant_alternate(name, options.alternate),
        refusal => Refused::about(refusal, name),
    }
}

/// Creates an exchange with AMQP options, or verifies that it exists and routes in the same way.
pub(super) async fn declare_with(session: &mut Session, new: &ExchangeWith) -> Result<(), Refused> {
    let (name, options, extras) = (&new.exchange.name, options(&new.exchange), extras(new)?);
    match session.declare_exchange_with(name, options, &extras).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        Err(Refused {
            refusal: refusal @ (Refusal::DeclaredOtherwise | Refusal::NoSuchExchange),
            ..
        }) => return Err(declaration_error(session, name, options, refusal).await),
        Err(refused) => return Err(refused),
    }
    let found = session.routed().probe_exchange(name).await;
    let (existing, _) = found.map_err(|refusal| Refused::about(refusal, name))?;
    // `alternate` also matches an alternate that was declared with `alternate_name`.
    let alternate = extras.alternate.as_ref().map(Name::as_str).or(options.alternate);
    let existing_alternate = existing.alternate.as_ref().map(Name::as_str).or(options.alternate);
    let differences = [
        ("delayed", existing.is_delayed != extras.is_delayed),
        ("hash_header", existing.hash_header != extras.hash_header),
        ("hash_property", existing.hash_property != extras.hash_property),
        ("alternate_name", existing_alternate != alternate),
    ];
    let Some((option, _)) = differences.iter().find(|(_, differs)| *differs) else { return Ok(()) };
    Err(Refused::declared_otherwise(Resource::Exchange(name), Some(option)))
}

fn extras(new: &ExchangeWith) -> Result<ExchangeExtras, Refused> {
    let name = |field: &str, text: Option<&str>| {
        let name = text.map(|text| Name::new(text.as_bytes())).transpose();
        name.map_err(|_| Refused::about(Refusal::BadName, field))
    };
    let mut extras = ExchangeExtras::default();
    extras.arguments = new.arguments.as_ref().map(input::arguments).transpose()?;
    (extras.durable, extras.is_delayed) = (new.amqp_durable, new.delayed);
    extras.alternate = name("alternate_name", new.alternate_name.as_deref())?;
    extras.hash_header = name("hash_header", new.hash_header.as_deref())?.map(|it| it.to_string());
    extras.hash_property.clone_from(&new.hash_property);
    let property = new.hash_property.as_deref();
    if !matches!(property, None | Some("message_id" | "correlation_id" | "timestamp")) {
        let sentence = "hash_property must be message_id, correlation_id or timestamp";
        return Err(Refused::bad_option(sentence));
    }
    let hashed = extras.hash_header.iter().chain(&extras.hash_property).count();
    if hashed > usize::from(new.exchange.kind == model::ExchangeKind::Hash) {
        return Err(Refused::bad_option(
            "hash_header and hash_property apply only to a hash exchange, and cannot be combined",
        ));
    }
    Ok(extras)
}

/// Creates a binding if `is_bind` is set, and otherwise removes it.
pub(super) async fn set_binding(
    session: &mut Session,
    from: Resource<'_>,
    to: Resource<'_>,
    rule: &BindingRule<'_>,
    is_bind: bool,
) -> Result<(), Refused> {
    if matches!(from, Resource::Queue(_)) {
        let sentence = "the source of a binding must be a topic or an exchange, not a queue";
        return Err(Refused::bad_option(sentence));
    }
    let (exchange, target, key) = (from.name(), to.bind_to(), &rule.key()?[..]);
    if !matches!(rule, BindingRule::Key(_)) {
        let kind = session.kind_for_binding(exchange, target).await;
        let kind = kind.map_err(|refusal| Refused::at(from, refusal))?;
        if kind.is_some_and(|kind| !rule.goes_with(kind)) {
            return Err(Refused::about(Refusal::BadBinding, exchange));
        }
    }
    let request = if is_bind {
        Topology::Bind { exchange, to: target, key }
    } else {
        Topology::Unbind { exchange, to: target, key }
    };
    let Err(refusal) = session.change(request).await else { return Ok(()) };
    let has_source = refusal == Refusal::NoSuchExchange
        && Box::pin(session.local_mut().has_source(exchange)).await;
    Err(match refusal {
        Refusal::NoSuchQueue | Refusal::QueueExclusive => Refused::at(to, refusal),
        Refusal::NoSuchExchange if has_source => Refused::at(to, refusal),
        Refusal::CrossShard => {
            Refused::about(refusal, &format!("the binding from {exchange} to {}", to.name()))
        }
        refusal => Refused::at(from, refusal),
    })
}
