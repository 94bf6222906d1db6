//! Exports and imports the topology as one document.
//!
//! Users and permissions are not exported, because no response contains a password hash.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::{HeaderValue, StatusCode};
use axum::response::IntoResponse as _;
use courant::{Operation, Session};
use serde_json::{Value, json};

use super::bindings::{self, Binding};
use super::fields::Fields;
use super::listing::Scope;
use super::policies::{self, OPERATOR_POLICY};
use super::users::Granted;
use super::{Answer, Reply, VERSION, exchanges, limits, queues, translate, users, vhosts};
use crate::amqp;
use crate::http::caller::Caller;
use crate::http::problem::Problem;
use crate::http::warning::Warning;

/// The sections that are imported, in order. Policies come first so that they apply at once.
const SECTIONS: [&str; 5] = ["parameters", "policies", "exchanges", "queues", "bindings"];
const ACCESS_SECTIONS: [&str; 3] = ["users", "permissions", "topic_permissions"];
/// The component of the parameter that holds the limits of a virtual host.
const VHOST_LIMITS: &str = "vhost-limits";

/// The report on quorum queues that have lost their default delivery limit.
const NO_DELIVERY_LIMIT: &str = "RabbitMQ 4 limits quorum queues to 20 redeliveries by default, \
    but Courant does not. To restore the limit, add \"delivery-limit\":20 to their policies, or \
    send PUT /api/policies/VHOST/delivery-limit {\"pattern\":\".*\",\
    \"apply-to\":\"quorum_queues\",\"priority\":-1,\"definition\":{\"delivery-limit\":20}}";

/// Copies some fields of an object.
fn pick(object: &Value, keys: &[&str]) -> Value {
    keys.iter().map(|key| (*key, object[key].clone())).collect()
}

/// Returns the entries of each of the [`SECTIONS`] for one virtual host.
async fn sections(caller: &Caller, vhost: &str) -> Result<[Vec<Value>; 5], Problem> {
    let [parameters, policies] = policies::definitions(caller, vhost)?;
    let session = &mut caller.session_in(vhost)?;
    let keys = ["name", "vhost", "type", "durable", "auto_delete", "internal", "arguments"];
    let mut exchanges = exchanges::of_vhost(session, vhost).await?;
    exchanges.retain(|it| !it["name"].as_str().is_some_and(exchanges::is_built_in));
    let exchanges = exchanges.iter().map(|exchange| pick(exchange, &keys)).collect();
    let mut found = queues::of_vhost(session).await?;
    // The broker chooses these names, so an import could not create them.
    let is_generated = |name: &str| name.starts_with('$') || name.starts_with("amq.");
    found.retain(|(name, queue, _)| !queue.policies.exclusive && !is_generated(name));
    let metadata = amqp::vhost::metadata(session);
    let is_quorum_default = metadata.get("default_queue_type").is_some_and(|it| it == "quorum");
    let queues = found.iter().map(|(name, queue, _)| {
        let mut fields = translate::queue(&queue.policies);
        // An import would otherwise give a native queue the default type.
        if is_quorum_default {
            fields["arguments"]["x-queue-type"] = fields["type"].clone();
        }
        let mut entry = pick(&fields, &["durable", "auto_delete", "arguments"]);
        (entry["name"], entry["vhost"]) = (json!(name), json!(vhost));
        entry
    });
    let queues = queues.collect();
    let mut bindings = bindings::explicit(session, None).await?;
    let is_exported = |name: &String| found.binary_search_by(|(it, ..)| it.cmp(name)).is_ok();
    bindings.retain(|binding| !binding.is_to_queue || is_exported(&binding.destination));
    let bindings = bindings.iter().map(|binding| binding.definition(vhost)).collect();
    Ok([parameters, policies, exchanges, queues, bindings])
}

pub(super) async fn export(caller: Caller, scope: Scope) -> Answer {
    let vhosts = scope.vhosts(&caller).await?;
    let mut entries = SECTIONS.map(|_| Vec::new());
    let mut listed = Vec::new();
    for vhost in &vhosts {
        let metadata = amqp::vhost::metadata(&caller.session_in(vhost)?);
        let metadata = (!metadata.is_empty()).then_some(("metadata", Value::Object(metadata)));
        listed.push(metadata.into_iter().chain([("name", json!(vhost))]).collect::<Value>());
        let found = sections(&caller, vhost).await?;
        entries.iter_mut().zip(found).for_each(|(all, more)| all.extend(more));
    }
    let mut document = json!({
        "rabbit_version": VERSION,
        "rabbitmq_version": VERSION,
        "product_name": "Courant",
        "product_version": env!("CARGO_PKG_VERSION"),
    });
    if scope.0.is_some() {
        if let Some(metadata) = listed.first().and_then(|it| it.get("metadata")) {
            document["metadata"] = metadata.clone();
        }
        for entry in entries.iter_mut().flatten().filter_map(Value::as_object_mut) {
            entry.remove("vhost");
        }
    } else {
        document["vhosts"] = listed.into();
        for section in ACCESS_SECTIONS.into_iter().chain(["global_parameters"]) {
            document[section] = json!([]);
        }
    }
    for (section, entries) in SECTIONS.into_iter().zip(entries) {
        document[section] = entries.into();
    }
    Ok(Json(document))
}

pub(super) async fn import(caller: Caller, Scope(only): Scope, mut document: Fields) -> Reply {
    let [users, permissions, topics] = ACCESS_SECTIONS.map(|section| document.take_list(section));
    let access = [users?, permissions?, topics?];
    let sections = SECTIONS.map(|section| document.take_list(section).map(|list| (section, list)));
    let sections = sections.into_iter().collect::<Result<Vec<_>, _>>()?;
    let (mut current, mut skipped) = (None, Vec::new());
    if let Some(vhost) = &only {
        current = Some((vhost.as_str(), caller.session_in(vhost)?));
        if !amqp::vhost_metadata(&document.0).is_empty() && caller.principal().may_make(vhost) {
            vhosts::create(&caller, vhost, &document).await?;
        }
    } else {
        for vhost in document.take_list("vhosts")? {
            let (name, metadata) = (vhost.required("name")?, Fields(vhost.object("metadata")?));
            vhosts::create(&caller, name, &vhost).await?;
            if caller.is_admin() {
                limits::import(&caller, name, &metadata, amqp::vhost::LIMITS).await?;
            } else if metadata.0.contains_key(amqp::vhost::LIMITS) {
                skipped.push(VHOST_LIMITS);
            }
        }
    }
    let (more, warning) =
        import_access(&caller, access, only.is_none() && caller.is_admin()).await?;
    skipped.extend(more);
    // A later entry can fail, which does not undo these changes.
    warning.log(&caller);
    for (section, entries) in &sections {
        for (index, entry) in entries.iter().enumerate() {
            let is_applied = |it| it == OPERATOR_POLICY || it == VHOST_LIMITS && caller.is_admin();
            let component = entry.text("component")?.filter(|_| *section == "parameters");
            if *section == "parameters" && !component.is_some_and(is_applied) {
                skipped.push(section);
                continue;
            }
            let imported = async {
                let vhost = only.as_deref().map_or_else(|| entry.required("vhost"), Ok)?;
                if component == Some(VHOST_LIMITS) {
                    return limits::import(&caller, vhost, entry, "value").await.map(drop);
                }
                let kept = current.take().filter(|(name, _)| *name == vhost).map(|(_, it)| it);
                let session = kept.map_or_else(|| caller.session_in(vhost), Ok)?;
                import_entry(&mut current.insert((vhost, session)).1, section, entry).await
            };
            imported.await.map_err(|problem| in_entry(&problem, section, index))?;
        }
    }
    skipped.dedup();
    let mut response = warning.attach(report(&caller, &skipped.join(", ")));
    let version = document.0.get("rabbit_version").or(document.0.get("rabbitmq_version"));
    if version.and_then(|it| it.as_str()?.split('.').next()?.parse::<u32>().ok()) >= Some(4) {
        let queues = sections.iter().filter(|it| it.0 == "queues").flat_map(|it| &it.1);
        let vhosts =
            queues.filter_map(|it| only.as_deref().or(it.required("vhost").ok())).collect();
        if report_delivery_limits(&caller, vhosts).await? {
            response
                .headers_mut()
                .append("courant-warning", HeaderValue::from_static(NO_DELIVERY_LIMIT));
        }
    }
    Ok(response)
}

/// Logs the virtual hosts in which a quorum queue has no delivery limit from an argument or a
/// policy. Returns true if there are any.
async fn report_delivery_limits(caller: &Caller, vhosts: BTreeSet<&str>) -> Result<bool, Problem> {
    let is_unlimited = |(_, queue, details): &&queues::Queue| {
        let (own, applied) =
            (translate::queue(&queue.policies), translate::applied_policies(details));
        own["type"] == "quorum"
            && queue.policies.max_attempts.is_none()
            && own["arguments"]["x-delivery-limit"].is_null()
            && applied["effective_policy_definition"]["delivery-limit"].is_null()
    };
    let mut has_any = false;
    for vhost in vhosts {
        let all = queues::of_vhost(&mut caller.session_in(vhost)?).await?;
        let queues = all.iter().filter(is_unlimited).count();
        has_any |= queues > 0;
        // Other users must not be able to fill the log.
        if queues > 0 && caller.principal().may_make(vhost) {
            tracing::warn!(user = caller.user(), vhost, queues, "{NO_DELIVERY_LIMIT}");
        }
    }
    Ok(has_any)
}

/// Imports users and permissions, if `is_allowed` is true. Returns the sections with skipped
/// entries. As in `RabbitMQ`, the file overwrites existing users, so a warning names those.
async fn import_access(
    caller: &Caller,
    [users, permissions, topics]: [Vec<Fields>; 3],
    is_allowed: bool,
) -> Result<(Vec<&'static str>, Warning), Problem> {
    let (mut created, mut changed) = (BTreeSet::new(), Vec::new());
    let mut counts = [users.len(), permissions.len(), topics.len()];
    let topics = serde_json::from_value::<Vec<_>>(topics.into_iter().map(|it| it.0).collect());
    let mut note = |section: usize, result: Result<(), Problem>| {
        match result {
            Err(problem) if problem.status().is_server_error() => return Err(problem),
            Err(problem) => tracing::warn!(cause = problem.detail, "skipped a definition"),
            Ok(()) => counts[section] -= 1,
        }
        Ok(())
    };
    if let Some(topics) = topics.ok().filter(|_| is_allowed) {
        for user in users {
            // `RabbitMQ` accepts `guest` only from localhost, and the caller must not lose access.
            if let Some(name) =
                user.text("name")?.filter(|it| !["guest", caller.user()].contains(it))
            {
                let result = users::import(caller, name, &user).await.map(|effect| {
                    created.extend(effect.created.then(|| name.to_owned()));
                    changed.extend(effect.replaced.iter().map(|it| format!("{it} of {name:?}")));
                });
                note(0, result)?;
            }
        }
        for permission in permissions {
            let [user, vhost] =
                ["user", "vhost"].map(|it| permission.required(it).unwrap_or_default().to_owned());
            let result = users::set_permission(caller, permission, &topics).await;
            if matches!(result, Ok(Granted::New | Granted::Changed)) && !created.contains(&user) {
                changed.push(format!("permission of {user:?} in {vhost:?}"));
            }
            note(1, result.map(drop))?;
        }
    }
    let skipped = ACCESS_SECTIONS.into_iter().zip(counts).filter(|it| it.1 > 0).map(|it| it.0);
    let advice = "If the file is outdated, this has restored revoked access. Revoke it again";
    Ok((skipped.collect(), Warning::list("the import changed existing users", &changed, advice)))
}

fn in_entry(problem: &Problem, section: &str, index: usize) -> Problem {
    let detail =
        format!("the import stopped at entry {} of {section}: {}", index + 1, problem.detail);
    let status = problem.status();
    let status = if status == StatusCode::NOT_FOUND { StatusCode::BAD_REQUEST } else { status };
    Problem { detail, ..*problem }.with(status)
}

async fn import_entry(session: &mut Session, section: &str, entry: &Fields) -> Result<(), Problem> {
    if section == "bindings" {
        let (source, destination) = (entry.required("source")?, entry.required("destination")?);
        let is_to_queue = entry.text("destination_type")? != Some("exchange");
        if !source.is_empty() {
            Binding::create(session, (source, destination, is_to_queue), entry).await?;
        }
        return Ok(());
    }
    let name = entry.required("name")?;
    match section {
        "parameters" => policies::set(session, name, true, &Fields(entry.object("value")?)).await,
        "policies" => policies::set(session, name, false, entry).await,
        "exchanges" if exchanges::is_built_in(name) => Ok(()),
        "exchanges" => translate::declare_exchange(session, name, entry).await.map(drop),
        _ => translate::declare_queue(session, name, entry).await.map(drop),
    }
}

/// Returns the response to a successful import, and reports the sections that it skipped.
fn report(caller: &Caller, skipped: &str) -> axum::response::Response {
    if skipped.is_empty() {
        return StatusCode::NO_CONTENT.into_response();
    }
    // Other users must not be able to fill the log.
    if caller.principal().may_with_all(Operation::Configure, caller.namespace()) {
        tracing::warn!(
            user = caller.user(),
            skipped,
            "imported definitions without some sections; `courant import rabbitmq FILE --dry-run` \
             reports everything that is not supported"
        );
    }
    (StatusCode::NO_CONTENT, [("courant-skipped", skipped)]).into_response()
}
