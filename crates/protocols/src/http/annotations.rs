//! Completes the `OpenAPI` document with what `utoipa` cannot derive: descriptions of fields with
//! custom schemas, aliases, mutually exclusive fields and examples.

use serde_json::{Value, json};

/// The descriptions of the fields that use `schema_with`, whose doc comments `utoipa` ignores.
const DESCRIPTIONS: &[(&str, &str)] = &[
    ("Said.headers", "The message headers. Each value is a string, a number, a boolean or null."),
    (
        "Received.headers",
        "The message headers. Each value is a string, a number, a boolean or null.",
    ),
    ("NewBinding.to", "The destination: `queue:NAME`, `topic:NAME` or `exchange:NAME`."),
    (
        "Transaction.ack",
        "The claims to acknowledge. Use the IDs exactly as the claim returned them.",
    ),
    (
        "Transaction.reject",
        "The claims to reject. These messages are dead-lettered, or else discarded and counted.",
    ),
    ("NewMessage.to", "The destination: `queue:NAME`, `topic:NAME` or `exchange:NAME`."),
    ("NewMessage.key", "The routing key. It must be empty if the destination is a queue."),
    ("Verdicts.ack", "The messages to acknowledge, which removes them from the queue."),
    ("Verdicts.nack", "The messages to redeliver. This counts as a failed attempt."),
    (
        "Verdicts.snooze",
        "The messages to redeliver after `delay`. This does not count as a failed attempt.",
    ),
    (
        "Verdicts.delay",
        "The delay before the messages in `nack` and `snooze` are redelivered, such as `30s`. A \
         number means seconds. For `nack`, the default comes from the queue's retry settings.",
    ),
    (
        "Verdicts.fallback_delay",
        "Like `delay` for the messages in `nack`, but it applies only if the queue has no \
         `retry_delay`. It cannot be combined with `delay`.",
    ),
    (
        "Verdicts.reason",
        "The reason why the messages in `nack` and `reject` failed. Up to 512 bytes are stored \
         with each message.",
    ),
    (
        "Verdicts.reject",
        "The messages to reject. They are not retried, but are dead-lettered, or else discarded \
         and counted.",
    ),
    ("Verdicts.extend", "The messages that are still being processed. Their leases are renewed."),
    (
        "NewPolicy.apply_to",
        "`all` (the default), `queues`, `exchanges`, `classic_queues` or `quorum_queues`.",
    ),
    ("NewPolicy.alternate", "The alternate exchange for exchanges that have none."),
    ("NewFork.name", "The name of the new queue."),
    ("Redrive.queue", "The queue that contains the dead letters."),
    ("Redrive.from", "Selects only the messages from this original queue, as `queue:NAME`."),
    ("Redrive.ids", "Selects only the messages with these IDs."),
    (
        "NewSchedule.cron",
        "A cron expression: minute, hour, day of the month, month and day of the week.",
    ),
    ("NewSchedule.zone", "The IANA time zone of the cron expression. The default is `UTC`."),
    ("NewSchedule.to", "The destination: `queue:NAME`, `topic:NAME` or `exchange:NAME`."),
    ("NewSchedule.key", "The routing key. It applies only together with `to`."),
    ("NewSchedule.ttl", "The time to live of each message, such as `1h`. A number means seconds."),
    (
        "NewSchedule.content_type",
        "The MIME type of the payload. It requires a payload in the same request.",
    ),
    ("NewSchedule.headers", "The message headers. They require a payload in the same request."),
    ("NewPush.from", "The queue to consume, as `queue:NAME`. It is omitted for dial-back."),
    (
        "NewPush.timeout",
        "The timeout of a request, from `100ms` to `30m`. A number means seconds. The default is \
         `30s`.",
    ),
    ("Moves.messages", "The IDs of the messages to move."),
    (
        "Moves.to",
        "The destination: `queue:NAME`, `topic:NAME` or `exchange:NAME`. By default, dead letters \
         return to their original queues.",
    ),
];

/// Each schema with one of its fields and the `serde` alias of that field.
const ALIASES: [(&str, &str, &str); 2] =
    [("NewExchange", "kind", "type"), ("NewSchedule", "zone", "timezone")];

/// The message ID in examples, without and with a lease.
const ID: &str = "4000001";
const CLAIM: &str = "4000001.4000001";

pub(crate) fn add(document: &mut Value) {
    let schemas = &mut document["components"]["schemas"];
    for (field, description) in DESCRIPTIONS {
        let pointer = format!("/{}", field.replace('.', "/properties/"));
        if let Some(field) = schemas.pointer_mut(&pointer) {
            field["description"] = json!(description);
        }
    }
    refine_model(schemas);
    add_aliases(schemas);
    add_exclusions(schemas);
    for (name, example) in examples() {
        schemas[name]["examples"] = json!([example]);
    }
}

/// Adds what the types of the admin model do not express.
fn refine_model(schemas: &mut Value) {
    schemas["Rule"] = json!(super::schema::rule());
    schemas["Purged"] = schemas["Counted"].clone();
    let permissions = courant::Operation::ALL.map(courant::Operation::as_str);
    schemas["Permission"] =
        json!({"type": "string", "enum": permissions, "description": "An item of `may`."});
    let missed = json!(["once", "all", "skip"]);
    let listed = &mut schemas["Page_Schedule"]["properties"]["items"]["items"];
    listed["properties"]["missed"]["enum"] = missed.clone();
    schemas["Schedule"]["properties"]["missed"]["enum"] = missed;
    let mut missing_shards = schemas["History"]["properties"]["missing_shards"].clone();
    missing_shards["description"] = json!("The shards of a cluster that did not respond.");
    schemas["Overview"]["properties"]["missing_shards"] = missing_shards;
    // These types have defaults only so that a node can read the status of an older one.
    for name in ["ClusterStatus", "ShardStatus", "ReplicaStatus", "PlacementStatus", "NodeStatus"] {
        let fields =
            schemas[name]["properties"].as_object().into_iter().flat_map(serde_json::Map::keys);
        let required =
            fields.filter(|it| !["shards", "placement", "shard_of_name"].contains(&it.as_str()));
        schemas[name]["required"] = required.cloned().collect();
    }
}

/// Adds each alias as a field of its own. A request can use either name, but not both.
fn add_aliases(schemas: &mut Value) {
    for (schema, field, alias) in ALIASES {
        let schema = &mut schemas[schema];
        let original = &mut schema["properties"][field];
        let copy = original.clone();
        original["description"] =
            json!(format!("Another name for `{alias}`. Set only one of the two."));
        schema["properties"][alias] = copy;
        // Generated clients may send every field that has a default, so only one name has it.
        if let Some(alias) = schema["properties"][alias].as_object_mut() {
            alias.remove("default");
        }
        schema["not"] = json!({"required": [field, alias]});
    }
}

/// Adds the rules for fields that exclude each other. For example, a message has one payload and
/// one delivery time, and no key if it goes to a queue.
fn add_exclusions(schemas: &mut Value) {
    let present = json!({"not": {"type": "null"}});
    let both = |one: &str, other: &str| {
        let properties = json!({one: present, other: present});
        json!({"required": [one, other], "properties": properties})
    };
    schemas["Said"]["not"] = both("delay", "deliver_at");
    schemas["Verdicts"]["not"] = both("delay", "fallback_delay");
    schemas["NewPush"]["not"] = both("timeout", "timeout_ms");
    schemas["Start"]["not"] = both("since", "message");
    schemas["NewFork"]["not"] = both("since", "message");
    let message = &mut schemas["NewMessage"];
    message["not"] = both("payload", "payload_base64");
    message["if"] = json!({"properties": {"to": {"pattern": "^queue:"}}});
    message["then"] = json!({"properties": {"key": {"maxLength": 0}}});
}

/// Returns an example for each request body, and for the schemas that have many optional fields.
fn examples() -> Vec<(&'static str, Value)> {
    let message = json!({"to": "queue:orders", "payload": "two coffees"});
    let binding = json!({"from": "exchange:events", "to": "queue:orders", "rule": {"key": "a.#"}});
    let schedule =
        json!({"cron": "0 9 * * 1-5", "timezone": "UTC", "to": "queue:orders", "payload": "hello"});
    let received = json!({"id": CLAIM, "attempt": 1, "payload": "two coffees"});
    let error = courant::Refusal::NoSuchQueue;
    vec![
        ("Policies", json!({"max_length": 1000})),
        ("AdminRequest", json!({"op": "list", "what": "queues"})),
        ("NewExchange", json!({"type": "topic"})),
        ("NewBinding", binding),
        ("NewMessages", json!({"messages": [message]})),
        ("Verdicts", json!({"ack": [CLAIM]})),
        ("Transaction", json!({"ack": [CLAIM], "messages": [message]})),
        ("Moves", json!({"messages": [ID], "to": "queue:archive"})),
        ("Probe", json!({"to": "exchange:events", "key": "a.created"})),
        ("Start", json!({"since": 1_767_225_600_000_u64})),
        ("NewFork", json!({"name": "orders-copy"})),
        ("Redrive", json!({"queue": "orders/dead", "rate": 100, "dry_run": true})),
        ("NewPolicy", json!({"pattern": "^orders", "settings": {"max_length": 1000}})),
        ("NewSchedule", schedule),
        ("NewPush", json!({"from": "queue:orders", "url": "https://shop.example/hook"})),
        ("Confirmed", json!({"id": ID, "confirm": "committed", "queues": 1})),
        ("Received", received),
        ("Settled", json!({"settled": 1, "refused": []})),
        ("Problem", json!(super::problem::Problem::about(error, "orders"))),
    ]
}
