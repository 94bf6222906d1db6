//! A scenario's session inside a node, for the calls that the simulated protocols do not make.
//! Each command runs the method of `Session` that it is named after.

use std::sync::Arc;
use std::time::Duration;

use courant::{
    Client, MessageId, PolicyRule, Principal, Refusal, Refused, Session, Since, SubscribeOptions,
    Subscribed, Verdict,
};

use crate::world::World;

/// The tag of the session's only subscription.
const TAG: u32 = 1;

/// Runs a command on a new session of a node's home, and returns `OK` or `ERR`, with the result.
pub(super) async fn request(world: &World, server: usize, command: &str) -> String {
    let (process, home) = world.home(server).expect("a node that runs");
    let command = command.to_owned();
    let done = process.spawn(async move {
        let user = Arc::new(Principal::unrestricted("embedded"));
        let namespace = command.strip_prefix("delete_namespace ").unwrap_or("/");
        let mut embedded = home.internal_session(namespace, &user, Client::default())?;
        let result = run(embedded.session(), &command.split(' ').collect::<Vec<_>>()).await;
        embedded.session().close_and_wait().await;
        result
    });
    match done.await.expect("a task that does not panic") {
        Ok(result) => format!("OK {result}"),
        Err(refused) => format!("ERR {}", refused.refusal.name()),
    }
}

fn id(text: &str) -> Result<MessageId, Refusal> {
    let id = courant_wire::MessageId::parse(text.as_bytes()).or(Err(Refusal::NoSuchMessage))?;
    Ok(courant::convert::id::from_wire(id))
}

async fn run(session: &mut Session, words: &[&str]) -> Result<String, Refused> {
    match *words {
        ["rewind", queue] => return Ok(session.rewind(queue, Since::Beginning).await?.to_string()),
        ["fork", queue, name] => _ = session.fork(queue, Since::Beginning, name).await?,
        ["run_schedule", name] => session.run_schedule(name).await?,
        ["end_schedule", name] => session.end_schedule(name).await?,
        ["set_policy", name] => {
            let mut rule = PolicyRule::default();
            name.clone_into(&mut rule.name);
            name.clone_into(&mut rule.pattern);
            rule.alternate = Some("amq.fanout".to_owned());
            rule.apply_to = courant::ApplyTo::Exchanges;
            session.set_policy(rule).await?;
        }
        ["delete_policy", name] => _ = session.delete_policy(name, false).await?,
        ["delete_namespace", _] => session.delete_namespace().await?,
        ["delete_mqtt_state"] => session.delete_mqtt_state().await?,
        ["receive", queue] => {
            let claimed = session.receive(queue, 10, Duration::ZERO, None).await?;
            return Ok(claimed.len().to_string());
        }
        ["settle_in", queue, message, verdict] => {
            let verdict = match verdict {
                "ack" => Verdict::Ack,
                "extend" => Verdict::Extend(Some(3_600_000)),
                _ => Verdict::Nack,
            };
            let results = session.settle_in(queue, &[(id(message)?, None)], verdict).await?;
            results.into_iter().collect::<Result<(), _>>()?;
            session.sync_settles().await?;
        }
        ["nack_claim", queue] => {
            let claimed = session.receive(queue, 1, Duration::ZERO, None).await?;
            let claims: Vec<_> =
                claimed.iter().map(|it| (it.id, it.message().map(|it| it.lease))).collect();
            let results = session.settle_in(queue, &claims, Verdict::Nack).await?;
            return Ok(results.iter().filter(|it| it.is_ok()).count().to_string());
        }
        ["acknowledge_up_to", queue, message] => {
            session.acknowledge_up_to(queue, id(message)?).await?;
            session.sync_settles().await?;
        }
        [method @ ("mark_worker" | "deliver_as_stream"), queue] => {
            let to = Subscribed::Queue(queue);
            session.prepare_subscription(to, TAG, SubscribeOptions::default()).await?;
            match method {
                "mark_worker" => session.mark_worker(TAG),
                _ => session.deliver_as_stream(),
            }
            // This follows on the same link, so it also waits for the next leader.
            return Ok(session.routed().inspect(queue).await?.subscriptions.to_string());
        }
        _ => return Err(Refusal::NotSupported.into()),
    }
    Ok(String::new())
}
