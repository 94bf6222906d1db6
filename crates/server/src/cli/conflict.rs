//! Explains a declaration that conflicts with an existing object, by comparing the two values.

use courant::{Policy, PolicyForm, subscriber_queue};
use courant_wire::text::{DestinationKind, Fields};

use crate::cli::destination::Destination;
use crate::cli::folder_report::warn;
use crate::cli::item::{Item, setting_kind, shown};
use crate::cli::refused::Refused;
use crate::cli::session::Session;
use crate::shell;

/// Adds both values and a fix to the error of a DECLARE. Without the inspect permission, the
/// current value is unknown and the error stays as it is.
pub(crate) async fn with_values(
    mut error: anyhow::Error,
    session: &Session,
    declare: &[u8],
) -> anyhow::Error {
    if let Some(refused) = error.downcast_mut::<Refused>()
        && let Some(option) = refused.conflicting_option()
        && let Some(sentence) = describe(session, declare, option).await
    {
        refused.refusal.sentence = sentence;
    }
    error
}

/// Warns about the settings of a successful DECLARE that are not in effect.
pub(crate) async fn warn_if_overridden(session: &Session, declare: &[u8]) {
    let Some((kind @ DestinationKind::Queue, name, wanted)) = parse(declare) else { return };
    let stated: Vec<_> = wanted.iter().filter_map(|(key, _)| Policy::find(key)).collect();
    if stated.is_empty() {
        return;
    }
    let Some(current) = session.visible(kind, &name).await else { return };
    for setting in stated {
        let [has, wants] = [&current, &wanted].map(|it| value_of(it, setting.name, Some(setting)));
        if has != wants {
            warn(&format!(
                "an operator's change or a policy overrides {} (current: {has}, requested: \
                 {wants}) of queue \"{name}\". Change it with courant set or courant policy",
                setting.name
            ));
        }
    }
}

/// Returns the type and the name of the object that a DECLARE creates, and its options.
fn parse(declare: &[u8]) -> Option<(DestinationKind, String, Item)> {
    let wanted = Item::of(Fields::new(declare.trim_ascii_end().strip_prefix(b"DECLARE ")?));
    let (kind, name) = match (wanted.iter().next()?, wanted.get("name")) {
        (("queue", name), _) => (DestinationKind::Queue, name.to_owned()),
        (("topic", topic), Some(name)) => (DestinationKind::Queue, subscriber_queue(topic, name)),
        (("exchange", name), _) => (DestinationKind::Exchange, name.to_owned()),
        _ => return None,
    };
    Some((kind, name, wanted))
}

fn value_of(item: &Item, option: &str, setting: Option<&Policy>) -> String {
    let default = setting.and_then(|it| Some(it.text(&it.usual()?)));
    let value = item.get(option).or(default.as_deref());
    value.map_or_else(|| "not set".to_owned(), |value| shown(setting_kind(option), value))
}

async fn describe(session: &Session, declare: &[u8], option: &str) -> Option<String> {
    let (kind, name, wanted) = parse(declare)?;
    let current = session.show(kind, &name).await.ok()?;
    let policy = Policy::find(option).filter(|_| kind == DestinationKind::Queue);
    let [has, wants] = [&current, &wanted].map(|item| value_of(item, option, policy));
    if has == wants {
        return None;
    }
    let label = if option == "kind" { "type" } else { option };
    let wrong = format!(
        "{} \"{name}\" already exists with a different value for {label} (current: {has}, \
         requested: {wants}). Declare it with the current value",
        kind.name()
    );
    let Some(policy) = policy.filter(|it| !matches!(it.name, "durable" | "exclusive")) else {
        return Some(format!("{wrong}, or use another name"));
    };
    let value = match (wanted.get(option), policy.form) {
        (None, _) => "default",
        (Some(_), PolicyForm::Milliseconds) => wants.as_str(),
        (Some(value), _) => value,
    };
    Some(format!(
        "{wrong}, or change it: courant set {} {}={}{}",
        shell::word(&Destination { kind, name }),
        option.replace('_', "-"),
        shell::word(value),
        session.flags
    ))
}
