//! The text and binary protocols.

use courant_client::{Destination, Login, Mode, Options, Subscribe, Transaction};
use courant_e2e::broker::site::{PASSWORD, Site};
use courant_e2e::client::ClientError;

use super::{
    Administers, Filtered, ID, Needs, Outcome, Reaches, Rule, assert_complete, check, sites,
    variants,
};

/// The commands of a row are separated by `;`.
const TEXT: &[(Rule, &str)] = &[
    (Needs("publish"), "PUB queue:secret 1\nx"),
    (Needs("publish"), "PUB exchange:secret-x key:k 1\nx"),
    (Needs("publish"), "PUB topic:secret-t 1\nx"),
    (Needs("publish"), "PUB exchange:amq.topic key:secret-t 1\nx"),
    (Needs("publish"), "BEGIN;PUB queue:secret 1\nx;COMMIT"),
    (Needs("publish"), "RUN schedule:secret-s"),
    (Needs("publish"), "MOVE queue:own queue:secret msg_id:OWN"),
    (Needs("publish"), "DECLARE schedule:own-s cron:0%200%201%201%20* to:queue:secret"),
    (Needs("publish"), r#"ADMIN {"op":"run_schedule","name":"secret-s"}"#),
    (Needs("consume"), "SUB queue:secret"),
    (Needs("consume"), "SUB topic:secret-t"),
    (Needs("consume"), "SUB topic:secret-t mode:live"),
    (Needs("consume"), "SUB topic:secret-t name:s"),
    (Needs("consume"), "SUB topic:*"),
    (Needs("consume"), "SUB exchange:secret-x key:k"),
    (Needs("consume"), "GET queue:secret"),
    (Needs("consume"), "PURGE queue:secret"),
    (Needs("consume"), "PURGE queue:secret msg_id:ID"),
    (Needs("consume"), "MOVE queue:secret queue:own msg_id:ID"),
    (Needs("consume"), "REWIND queue:secret"),
    (Needs("consume"), "REWIND queue:secret dry_run:yes"),
    (Needs("consume"), "FORK queue:secret queue:own-fork"),
    (Needs("consume"), "LIST messages queue:secret"),
    (Needs("consume"), "LIST messages queue:secret offset:0"),
    (Needs("consume"), "EXPLAIN queue:secret msg_id:ID"),
    (Needs("consume"), "DECLARE topic:secret-t name:new"),
    (Needs("inspect"), "DECLARE queue:secret passive:yes"),
    (Needs("inspect"), "DECLARE exchange:secret-x passive:yes"),
    (Needs("inspect"), "EXPLAIN queue:secret"),
    (Needs("inspect"), "LIST bindings queue:secret"),
    (Needs("inspect"), "LIST subscriptions queue:secret"),
    (Needs("inspect"), r#"ADMIN {"op":"check","target":"queue:secret"}"#),
    (Needs("inspect"), "STATS"),
    (Needs("inspect"), "STATS queue:secret"),
    (Needs("configure"), "DECLARE queue:secret-new"),
    (Needs("configure"), "DECLARE queue:secret change:yes max_length:9"),
    (Needs("configure"), "DECLARE exchange:secret-new"),
    (Needs("configure"), "DECLARE topic:secret-topic"),
    (Needs("configure"), "DECLARE namespace:other"),
    (Needs("configure"), "DECLARE policy:secret-p pattern:own max_length:1000"),
    (Needs("configure"), "DELETE policy:secret-p"),
    (Needs("configure"), "DECLARE schedule:secret-s cron:0%200%202%201%20*"),
    (Needs("configure"), "FORK queue:own queue:secret-fork"),
    (Needs("configure"), "BIND exchange:own-x queue:secret key:new"),
    (Needs("configure"), "BIND exchange:own-x exchange:secret-x key:new"),
    (Needs("configure"), "UNBIND exchange:own-x queue:secret key:k"),
    (Reaches("consume"), "BIND exchange:secret-x queue:own key:new"),
    (Reaches("consume"), "BIND exchange:amq.topic queue:own key:secret-t"),
    (Reaches("publish"), "DECLARE queue:own-a dead_letter:queue:secret"),
    (Reaches("publish"), "DECLARE queue:own-b dead_letter:topic:secret-t"),
    (Reaches("publish"), "DECLARE queue:own-c dead_letter:exchange: dead_letter_key:secret"),
    (Reaches("publish"), "DECLARE queue:own-d dead_letter:exchange:"),
    (Reaches("publish"), "DECLARE queue:own change:yes dead_letter:exchange:secret-x"),
    (Reaches("publish"), "DECLARE exchange:own-y alternate:secret-x"),
    (Reaches("publish"), "DECLARE exchange:own-z alternate_name:secret-x"),
    (Filtered, "LIST queues internal:yes"),
    (Filtered, "LIST exchanges"),
    (Filtered, "LIST bindings"),
    (Filtered, "LIST bindings exchange:own-x"),
    (Filtered, "LIST subscriptions"),
    (Filtered, "LIST sessions"),
    (Filtered, "LIST workers"),
    (Filtered, "LIST namespaces"),
    (Filtered, "LIST schedules"),
    (Filtered, "LIST schedules offset:0"),
    (Filtered, "LIST overview"),
    (Filtered, "LIST policies"),
    (Filtered, "EXPLAIN exchange:own-x key:k"),
    (Needs("configure"), "DELETE schedule:secret-s"),
    (Needs("configure"), "DELETE topic:secret-t name:s"),
    (Needs("configure"), "DELETE topic:secret-t"),
    (Needs("configure"), "DELETE exchange:secret-x"),
    (Needs("configure"), "DELETE queue:secret"),
];

/// Returns the ID of the message in the queue `own`.
pub(super) fn own_message(site: &Site) -> String {
    let mut client = site.text("tenant");
    client.line("LIST messages queue:own").unwrap();
    client.told()[0].field("msg_id").unwrap().to_owned()
}

#[test]
fn text_commands() {
    let words = |index| {
        TEXT.iter()
            .flat_map(move |(_, row)| row.split(';').filter_map(move |it| it.split(' ').nth(index)))
    };
    // These act only on the session's own subscriptions and deliveries.
    let own = "Connect, Unsub, Ack, Nack, Reject, Extend, Credit, Ping, Pong, Rollback, Quit";
    assert_complete(&variants("wire/src/text/verb.rs", "Verb"), words(0).map(str::to_owned), own);
    let mut lists = variants("wire/src/admin/request.rs", "Collection");
    lists.extend(variants("wire/src/text/command.rs", "Listed"));
    assert_complete(&lists, words(1).map(str::to_owned), "Page");
    for site in sites() {
        let own_id = own_message(&site);
        check(&site, TEXT, |user, row| {
            let mut client = site.text(user);
            for command in row.replace(":ID", &format!(":{ID}")).replace("OWN", &own_id).split(';')
            {
                match client.line(command) {
                    Err(ClientError::Refused(it)) if it.number == 300 => return Err(it.sentence),
                    Err(ClientError::Refused(it)) if it.number >= 200 => return Ok(it.sentence),
                    // `MOVE` reports the result of each message in a successful reply.
                    Ok(reply) if format!("{reply:?}").contains(",not-allowed") => {
                        return Err(String::new());
                    }
                    reply => reply.unwrap_or_else(|error| panic!("{command}: {error}")),
                };
            }
            Ok(format!("{:?}", client.told()))
        });
    }
}

/// `Line` carries a text command, which the other table covers.
const BINARY: &[(Rule, (&str, &str))] = &[
    (Needs("publish"), ("Publish", "queue")),
    (Needs("publish"), ("Publish", "topic")),
    (Needs("publish"), ("Commit", "queue")),
    (Needs("consume"), ("Get", "queue")),
    (Needs("consume"), ("Subscribe", "queue")),
    (Needs("consume"), ("Subscribe", "topic")),
    (Needs("consume"), ("Subscribe", "live")),
    (Needs("consume"), ("Admin", r#"{"op":"purge","queue":"secret"}"#)),
    (Needs("consume"), ("Admin", r#"{"op":"redrive","queue":"secret"}"#)),
    (Needs("consume"), ("Admin", r#"{"op":"redrive","queue":"secret","ids":["1"],"wait":true}"#)),
    (Needs("consume"), ("Admin", r#"{"op":"list","what":"messages","of":"queue:secret"}"#)),
    (Needs("consume"), ("Admin", r#"{"op":"find","text":"1","queue":"secret"}"#)),
    (Needs("consume"), ("Admin", r#"{"op":"message_status","id":"1","queue":"secret"}"#)),
    (Needs("consume"), ("Admin", r#"{"op":"cancel","id":"1","queue":"secret"}"#)),
    (Needs("consume"), ("Admin", r#"{"op":"retry","id":"1","queue":"secret"}"#)),
    (Needs("inspect"), ("Admin", r#"{"op":"show","target":"queue:secret"}"#)),
    (Needs("configure"), ("Admin", r#"{"op":"set_policy","name":"secret-p","pattern":"own"}"#)),
    (Needs("configure"), ("Admin", r#"{"op":"delete","target":"topic:secret-t"}"#)),
    (Needs("inspect"), ("Admin", r#"{"op":"list_users"}"#)),
    (Needs("inspect"), ("Admin", r#"{"op":"show_role","name":"tenant"}"#)),
    (Administers, ("Admin", r#"{"op":"set_user","name":"new"}"#)),
    (Administers, ("Admin", r#"{"op":"import_users","roles":[{"name":"new"}]}"#)),
    (Needs("configure"), ("Line", "DELETE queue:secret")),
];

async fn send(site: &Site, user: &str, (frame, what): (&str, &str)) -> Outcome {
    let login = Login::Password { user: user.to_owned(), password: PASSWORD.to_owned() };
    let options = Options::new(site.address().to_string()).login(login).once();
    let client = courant_client::Client::connect(options).await.unwrap();
    let to =
        if what == "queue" { Destination::queue("secret") } else { Destination::topic("secret-t") }
            .unwrap();
    let error = match frame {
        "Publish" => client.publish(&to, "x").await.err().map(|it| it.to_string()),
        "Commit" => {
            let mut transaction = Transaction::new();
            transaction.publish(&to, "x").unwrap();
            client.commit(transaction).await.err().map(|it| it.to_string())
        }
        "Get" => client.claim(&to, 1).await.err().map(|it| it.to_string()),
        "Subscribe" => {
            let subscribe = Subscribe::new(to);
            let subscribe = if what == "live" { subscribe.mode(Mode::Live) } else { subscribe };
            client.subscribe(subscribe).await.err().map(|it| it.to_string())
        }
        "Admin" => {
            let request: courant_wire::admin::Request = serde_json::from_str(what).unwrap();
            client.admin(request).await.err().map(|it| it.to_string())
        }
        _ => client.command(what).await.err().map(|it| it.to_string()),
    };
    error.map_or(Ok(String::new()), Err)
}

#[test]
fn binary_frames() {
    let own = "Connect, Unsubscribe, Credit, Settle, Ping, Pong, Quit";
    assert_complete(
        &variants("wire/src/binary/command.rs", "Command"),
        BINARY.iter().map(|(_, it)| it.0.to_owned()),
        own,
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for site in sites() {
        check(&site, BINARY, |user, row| runtime.block_on(send(&site, user, *row)));
    }
}
