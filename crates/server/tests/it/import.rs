//! `courant import rabbitmq`. The unit tests of `import/rabbitmq/` cover patterns and policies.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::{Broker, bodies};
use courant_e2e::http::Http;
use courant_wire::amqp::{Basic, Field, MethodId};
use serde_json::{Value, json};

fn write(broker: &Broker, definitions: &Value) -> String {
    let file = broker.folder().join("definitions.json");
    std::fs::write(&file, definitions.to_string()).unwrap();
    file.display().to_string()
}

#[test]
fn an_empty_permission_grants_nothing_and_a_plain_password_works() {
    let broker = start();
    let file = write(
        &broker,
        &json!({
            "users": [{"name": "worker", "password": "pw"},
                      {"name": "device", "password_hash": "", "hashing_algorithm": null}],
            "permissions": [{"user": "worker", "configure": "", "write": "", "read": "^jobs$"}],
        }),
    );
    let users = broker.folder().join("users.toml").display().to_string();
    let report = broker.done(&format!("import rabbitmq {file} --users {users}"));
    assert!(report.contains("the password of user device"), "{report}");

    let imported = Broker::launched(|launch| launch.arguments(&["--config", &users]));
    imported.done("ls queues --user worker --password pw");
    imported.refused("declare queue:payroll --user worker --password pw", "300 ");
}

/// Imports the definitions. Returns the report, and the lines of `config show --json` for the file
/// that `--users` wrote.
fn import(broker: &Broker, definitions: &Value) -> (String, Vec<Value>) {
    let file = write(broker, definitions);
    let users = broker.folder().join("users.toml").display().to_string();
    let report = broker.done(&format!("import rabbitmq {file} --users {users}"));
    let shown = broker.json(&format!("config show --json --config {users}"));
    std::fs::remove_file(users).unwrap();
    (report, shown)
}

fn find<'a>(shown: &'a [Value], key: &str, name: &str) -> &'a Value {
    shown.iter().find(|line| line[key] == name).unwrap_or(&Value::Null)
}

/// Returns the report and the role for one permission, with the rest of the file in `definitions`.
fn role(mut definitions: Value, [configure, write, read]: [&str; 3]) -> (String, Value) {
    definitions["vhosts"] = json!([{"name": "/"}]);
    definitions["permissions"] =
        json!([{"user": "u", "vhost": "/", "configure": configure, "write": write, "read": read}]);
    let (report, shown) = import(&Broker::start(), &definitions);
    (report, find(&shown, "role", "u@/").clone())
}

fn queue(name: &str, arguments: &Value) -> Value {
    json!({"name": name, "vhost": "/", "durable": true, "arguments": arguments})
}

fn policy(pattern: &str, apply_to: &str, priority: u8, definition: &Value) -> Value {
    json!({"vhost": "/", "name": format!("p{priority}"), "pattern": pattern, "apply-to": apply_to,
           "priority": priority, "definition": definition})
}

fn start() -> Broker {
    Broker::launched(|launch| launch.http().amqp())
}

fn amqp(broker: &Broker) -> Amqp {
    Amqp::open(broker.server().amqp_address().unwrap()).unwrap()
}

fn get(broker: &Broker, path: &str) -> Value {
    let mut http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    http.call(&format!("GET {path}"), "").unwrap().json()
}

/// Returns a setting that is in effect for a queue, which is null if it is not set.
fn setting(broker: &Broker, queue: &str, key: &str) -> Value {
    let shown = get(broker, &format!("/v1/queues/{queue}"));
    assert_eq!(shown["name"], queue);
    shown.get("applied").map_or(&shown["policies"], |it| &it["settings"])[key].clone()
}

#[test]
fn only_the_default_exchange_permits_publishing_to_queues() {
    for (write, publish) in [
        (r"^amq\.default$", json!(["$queue:#"])),
        (r"^app\.", json!(["$exchange:app.*.#"])),
        (r"^(amq\.default|logs)$", json!(["$exchange:logs", "$queue:#"])),
        (r"^amq\.", json!(["$exchange:amq.*.#", "$queue:#"])),
        (r"^amq\.defaul[t]$", json!([r"$exchange:$regex:^amq\.defaul[t]$", "$queue:#"])),
        (".*", json!(["#"])),
        ("", json!([])),
    ] {
        assert_eq!(role(json!({}), ["", write, ""]).1["publish"], publish, "{write}");
    }
}

#[test]
fn a_user_of_the_default_exchange_publishes_to_a_queue_over_amqp() {
    let broker = start();
    let permission = json!({"user": "worker", "vhost": "/", "configure": "^$",
                            "write": r"^amq\.default$", "read": "^$"});
    let worker = json!({"name": "worker", "hashing_algorithm": "rabbit_password_hashing_sha256",
                        "password_hash": "YWJjZCUocPu+lAjLXU4Se7RFyins8lJaz+A5gv/b19IpfqUF"});
    let file = write(&broker, &json!({"users": [worker], "permissions": [permission]}));
    let users = broker.folder().join("users.toml");
    broker.done(&format!("import rabbitmq {file} --users {}", users.display()));

    let site = Site::start(&std::fs::read_to_string(users).unwrap());
    site.declare("DECLARE queue:jobs");
    let mut amqp = Amqp::raw(site.addresses().amqp).unwrap().open_as("worker", "pw").unwrap();
    amqp.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    let persistent = Basic { delivery_mode: Some(2), ..Basic::default() };
    amqp.publish(("", "jobs"), persistent, b"work").unwrap();
    amqp.expect(MethodId(60, 80)).unwrap();
    assert_eq!(bodies(&site.text(ADMIN).drain("jobs").unwrap()), ["work"]);
    amqp.publish(("amq.direct", "jobs"), Basic::default(), b"work").unwrap();
    assert_eq!(amqp.hear().unwrap().code(), 403);
}

#[test]
fn a_permission_grants_exactly_the_names_that_its_expression_matches() {
    let long = format!("^({}|z+)$", ["some-long-name"; 30].join("|"));
    let cases = [
        (r"^billing\..+$", "billing.new billing.a.b", "billing. billing xbilling.a"),
        (r"^(shop\.(paid|failed)|audit)$", "shop.paid audit", "shop.new audit2"),
        (r"^invoices(\.dead)?$", "invoices invoices.dead", "invoices.x"),
        (r"^(?!amq\.|secret).*", "open", "secrets"),
        (r"^[\w-.]{2,4}$", "a-b a.b", "a abcde ωω"),
        (r"(?i)^\Qa+b\E\d$", "A+B1", "aab1"),
        ("^[^a&&b]x$", "cx", "ax bx"),
        ("^[^--1]y$", "ay", "0y"),
        ("^my.app", "my-app my.app.a", "myapp"),
        ("^é+t$", "ét", "et"),
        (&long, "zz", "some"),
        (".+", "any", ""),
        ("(", "", "any"),
    ];
    let hash = "YWJjZCUocPu+lAjLXU4Se7RFyins8lJaz+A5gv/b19IpfqUF";
    let entries = cases.iter().enumerate().map(|(nth, (it, ..))| {
        let user = format!("u{nth}");
        let permission = json!({"user": user, "configure": it, "write": it, "read": it});
        (json!({"name": user, "password_hash": hash}), permission)
    });
    let (users, permissions): (Vec<_>, Vec<_>) = entries.unzip();
    let broker = start();
    let file = write(&broker, &json!({"users": users, "permissions": permissions}));
    let path = broker.folder().join("users.toml");
    let report = broker.done(&format!("import rabbitmq {file} --users {}", path.display()));
    let site = Site::start(&std::fs::read_to_string(path).unwrap());
    for (nth, (regex, granted, denied)) in cases.iter().enumerate() {
        for (names, expected) in [(granted, true), (denied, false)] {
            for name in names.split_whitespace() {
                let ended = site.run(&format!("declare queue {name} --user u{nth} --password pw"));
                assert_eq!(ended.code() == Some(0), expected, "{regex} {name}: {ended:?}");
            }
        }
    }
    assert!(report.contains("'(' grants nothing"), "{report}");
    // The expression matches the routing key, but not the exchange.
    let mut amqp = Amqp::raw(site.addresses().amqp).unwrap().open_as("u3", "pw").unwrap();
    amqp.publish(("amq.topic", "open"), Basic::default(), b"x").unwrap();
    assert_eq!(amqp.hear().unwrap().code(), 403);
    let shown = site.http(ADMIN).call("GET /api/permissions/%2F/u0", "").unwrap().json();
    assert_eq!([&shown["read"], &shown["write"]], [cases[0].0; 2]);

    // Neither binding nor dead-lettering follows from the configure permission.
    site.reload(&courant_e2e::broker::site::user("c", "configure = ['$regex:^own']"));
    let mut client = site.text("c");
    client.lines("DECLARE exchange:own\nDECLARE queue:own").unwrap();
    for line in ["BIND exchange:own queue:own", "DECLARE queue:own2 dead_letter:exchange:own"] {
        assert_eq!(client.refused(line).unwrap().number, 300, "{line}");
    }

    let role = "configure = ['$regex:^own']\nconsume = ['own']\npublish = ['$regex:^home']";
    site.reload(&courant_e2e::broker::site::user("d", role));
    let mut client = site.text("d");
    for line in ["BIND exchange:own queue:own", "DECLARE queue:own3 dead_letter:topic:home"] {
        assert_eq!(client.refused(line).unwrap().number, 300, "{line}");
    }
    let error = client.put("topic:home.lock", b"open").unwrap_err();
    assert!(error.to_string().contains("not-allowed"), "{error}");

    let invalid = "[[roles]]\nname = 'r'\nconsume = ['$regex:(']";
    std::fs::write(broker.folder().join("bad.toml"), invalid).unwrap();
    let ended = broker.shell("courant config check bad.toml");
    assert!(ended.stderr.contains("a valid regular expression"), "{ended:?}");
}

#[test]
fn a_topic_permission_is_not_widened_to_the_whole_exchange() {
    let definitions = json!({
        "exchanges": [{"name": "app.events", "vhost": "/", "type": "topic"},
                      {"name": "app.logs", "vhost": "/", "type": "topic"}],
        "topic_permissions": [{"user": "u", "vhost": "/", "exchange": "app.events",
                               "write": "^eu", "read": ".*"}],
    });
    let (report, role) = role(definitions, ["", "^app", "^app"]);
    assert_eq!(role["publish"], json!([r"$exchange:$regex:^(?!(?:app\.events)$).*?(?:^app)"]));
    assert_eq!(role["consume"], json!(["app*.#"]));
    assert!(report.contains("omits exchange app.events"), "{report}");
}

#[test]
fn guest_is_not_opened_to_the_network() {
    let hash = "YWJjZCUocPu+lAjLXU4Se7RFyins8lJaz+A5gv/b19IpfqUF";
    let user = |name| json!({"name": name, "password_hash": hash});
    let all = |name| json!({"user": name, "configure": ".*", "write": ".*", "read": ".*"});
    let definitions =
        json!({"users": [user("guest"), user("app")], "permissions": [all("guest"), all("app")]});
    let (report, shown) = import(&Broker::start(), &definitions);
    assert!(find(&shown, "user", "guest").is_null() && !find(&shown, "user", "app").is_null());
    assert!(report.contains("user guest: "), "{report}");
}

#[test]
fn the_limits_of_virtual_hosts_are_imported() {
    let limits = |vhost, value| {
        json!({"component": "vhost-limits", "name": "limits",
               "vhost": vhost, "value": value})
    };
    let (report, shown) = import(
        &Broker::start(),
        &json!({
            "vhosts": [{"name": "a"}, {"name": "b"}, {"name": "closed"}],
            "parameters": [limits("a", json!({"max-queues": 50, "max-connections": -1})),
                           limits("b", json!({"max-queues": 70, "max-connections": 200})),
                           limits("closed", json!({"max-connections": 0}))],
            "permissions": [{"user": "u", "vhost": "closed", "configure": ".*", "write": ".*",
                             "read": ".*"}],
        }),
    );
    assert_eq!(find(&shown, "key", "limits.queues_per_namespace_max")["value"], "50");
    assert_eq!(find(&shown, "key", "limits.sessions_per_namespace_max")["value"], "200");
    assert!(find(&shown, "role", "u@closed").is_null());
    assert!(report.contains("applies to every namespace"), "{report}");
}

#[test]
fn a_policy_applies_only_to_its_queue_type() {
    let broker = start();
    let policies = [
        policy("^jobs", "quorum_queues", 0, &json!({"message-ttl": 1000})),
        policy("^audit", "streams", 0, &json!({"max-length-bytes": 1000})),
    ];
    let queues = ["jobs", "audit"].map(|it| queue(it, &json!({"x-queue-type": "classic"})));
    import(&broker, &json!({"policies": policies, "queues": queues}));
    assert_eq!(setting(&broker, "jobs", "message_ttl"), Value::Null);
    assert_eq!(setting(&broker, "audit", "max_bytes"), Value::Null);
}

#[test]
fn the_highest_policy_wins_whatever_its_regular_expression() {
    let broker = start();
    let policies = [
        policy("^shop.[a-z]+$", "queues", 1, &json!({"dead-letter-exchange": "failed"})),
        policy(".*", "queues", 0, &json!({"message-ttl": 5000})),
    ];
    let queues = ["shop.orders", "mail"].map(|it| queue(it, &json!({})));
    let exchanges = json!([{"name": "failed", "vhost": "/", "type": "fanout"}]);
    import(&broker, &json!({"policies": policies, "queues": queues, "exchanges": exchanges}));
    assert_eq!(setting(&broker, "shop.orders", "message_ttl"), Value::Null);
    assert_eq!(setting(&broker, "shop.orders", "dead_letter"), "exchange:failed");
    assert_eq!(setting(&broker, "mail", "message_ttl"), 5000);
}

#[test]
fn a_misspelled_target_does_not_let_a_lower_policy_apply() {
    for (apply_to, max_length) in [("Queues ", json!(7)), ("queus", Value::Null)] {
        let broker = start();
        let policies = [
            policy("^q", apply_to, 1, &json!({"max-length": 7})),
            policy(".*", "queues", 0, &json!({"message-ttl": 5000})),
        ];
        import(&broker, &json!({"policies": policies, "queues": [queue("q", &json!({}))]}));
        assert_eq!(setting(&broker, "q", "message_ttl"), Value::Null);
        assert_eq!(setting(&broker, "q", "max_length"), max_length);
    }
}

#[test]
fn a_delivery_limit_policy_does_not_apply_to_a_classic_queue() {
    let broker = start();
    let policies = [policy(".*", "queues", 0, &json!({"delivery-limit": 3}))];
    let queues = [queue("classic", &json!({})), queue("q", &json!({"x-queue-type": "quorum"}))];
    import(&broker, &json!({"policies": policies, "queues": queues}));
    assert_eq!(setting(&broker, "classic", "max_attempts"), Value::Null);
    assert_eq!(setting(&broker, "q", "max_attempts"), 4);
}

#[test]
fn a_quorum_queue_of_version_4_has_its_default_delivery_limit() {
    for key in ["rabbit_version", "rabbitmq_version"] {
        let broker = start();
        let queues = [queue("q", &json!({"x-queue-type": "quorum"}))];
        import(&broker, &json!({key: "4.1.0", "queues": queues}));
        assert_eq!(setting(&broker, "q", "max_attempts"), 21, "{key}");
    }
}

#[test]
fn the_lower_of_an_argument_and_a_policy_wins() {
    let broker = start();
    let policies = [policy(".*", "all", 0, &json!({"max-length": 10, "message-ttl": 9000}))];
    let queues = [queue("q", &json!({"x-max-length": 50, "x-message-ttl": 5000}))];
    import(&broker, &json!({"policies": policies, "queues": queues}));
    assert_eq!(setting(&broker, "q", "max_length"), 10);
    assert_eq!(setting(&broker, "q", "message_ttl"), 5000);
    let declared =
        amqp(&broker).declare("q", 2, |it| _ = it.add("x-max-length", Field::Int(b'I', 50)));
    assert_eq!(declared.unwrap().id, MethodId(50, 11));
}

#[test]
fn a_dead_letter_policy_applies_to_a_queue_that_is_declared_later() {
    let broker = start();
    let definition = json!({"dead-letter-exchange": "", "dead-letter-routing-key": "failed"});
    let policies = [policy("^jobs", "queues", 0, &definition)];
    let (report, _) =
        import(&broker, &json!({"policies": policies, "queues": [queue("failed", &json!({}))]}));
    assert!(report.contains(", 1 policy\n"), "{report}");
    let mut amqp = amqp(&broker);
    amqp.declare("jobs", 2, |_| {}).unwrap();
    broker.done("pub queue:jobs work");
    let tag = amqp.get("jobs").unwrap().unwrap().tag();
    amqp.say(1, MethodId(60, 90), |it| it.u64(tag).u8(0)).unwrap();
    assert_eq!(broker.done("sub queue:failed -n 1"), "work\n");
}

#[test]
fn the_arguments_of_plugins_work_or_are_reported() {
    let broker = start();
    let arguments = json!({"hash-header": "customer", "x-cache-size": 5});
    let binding = |queue| json!({"source": "hash", "destination": queue, "routing_key": "2000"});
    let (report, _) = import(
        &broker,
        &json!({
            "exchanges": [{"name": "hash", "type": "x-consistent-hash", "arguments": arguments},
                          {"name": "later", "type": "x-delayed-message", "durable": false,
                           "arguments": {"x-delayed-type": "direct"}}],
            "queues": [queue("a", &json!({})), queue("b", &json!({}))],
            "bindings": [binding("a"), binding("b")],
        }),
    );
    assert!(report.contains("ignored unsupported argument x-cache-size"), "{report}");
    let mut client = broker.client();
    for customer in 0..40 {
        client.publish(&format!("exchange:hash key:same h:customer={customer}"), b"").unwrap();
    }
    assert!(["a", "b"].iter().all(|queue| !client.drain(queue).unwrap().is_empty()));
    let shown = get(&broker, "/api/exchanges/%2F/later?columns=type,durable");
    assert_eq!(shown, json!({"type": "x-delayed-message", "durable": false}));
}

#[test]
fn an_operator_policy_lowers_a_limit() {
    let broker = start();
    let cap = json!({"component": "operator_policy", "vhost": "/", "name": "cap",
                     "value": policy(".*", "queues", 0, &json!({"max-length": 7}))});
    import(&broker, &json!({"parameters": [cap], "queues": [queue("q", &json!({}))]}));
    assert_eq!(setting(&broker, "q", "max_length"), 7);
}

#[test]
fn a_dry_run_lists_the_policy_of_every_queue() {
    let broker = start();
    let policies = [policy("^a", "all", 0, &json!({"max-length": 10}))];
    let queues = ["a", "b"].map(|it| queue(it, &json!({})));
    let file = write(&broker, &json!({"policies": policies, "queues": queues}));
    let report = broker.done(&format!("import rabbitmq {file} --dry-run"));
    assert!(report.contains("queue a in /: p0\n  queue b in /: no policy\n"), "{report}");
}

#[test]
fn a_hand_written_file_keeps_its_queues_and_limits() {
    let broker = start();
    let definition = json!({"max-length": 10.0, "dead-letter-routing-key": "unused"});
    import(
        &broker,
        &json!({
            "policies": [{"pattern": ".*", "priority": "1", "definition": definition}],
            "queues": [{"name": "q", "arguments": {"x-message-ttl": "5000"}}],
        }),
    );
    assert_eq!(setting(&broker, "q", "max_length"), 10);
    assert_eq!(setting(&broker, "q", "message_ttl"), 5000);
    assert_ne!(setting(&broker, "q", "durable"), false);
}

#[test]
fn built_in_alternates_and_delayed_headers_exchanges_keep_their_routes() {
    let broker = start();
    import(
        &broker,
        &json!({
            "exchanges": [{"name": "x", "type": "x-delayed-message", "arguments":
                           {"x-delayed-type": "headers", "alternate-exchange": "amq.fanout"}}],
            "queues": [queue("eu", &json!({})), queue("rest", &json!({}))],
            "bindings": [{"source": "x", "destination": "eu", "arguments": {"region": "eu"}},
                         {"source": "amq.fanout", "destination": "rest"}],
        }),
    );
    broker.done("pub exchange:x first -H region=us");
    broker.done("pub exchange:x second -H region=eu");
    assert_eq!(broker.done("get queue:eu"), "second\n");
    assert_eq!(broker.done("get queue:rest"), "first\n");
}

#[test]
fn the_export_of_one_vhost_goes_to_the_namespace_with_its_policies() {
    let broker = start();
    let file = write(
        &broker,
        &json!({
            "policies": [
                {"name": "rest", "pattern": "^shop$", "apply-to": "exchanges",
                 "definition": {"alternate-exchange": "unrouted"}},
                {"name": "day", "pattern": "^(?!amq)", "apply-to": "queues",
                 "definition": {"message-ttl": 86_400_000}}],
            "exchanges": [{"name": "shop", "type": "topic"},
                          {"name": "unrouted", "type": "fanout"}],
            "queues": [{"name": "rest", "durable": true}],
            "bindings": [{"source": "unrouted", "destination": "rest"}],
        }),
    );
    let report = broker.done(&format!("import rabbitmq {file} --namespace shop"));
    assert!(report.contains("queue rest in shop: day"), "{report}");
    broker.done("pub exchange:shop lost -k nobody --namespace shop");
    assert_eq!(broker.done("get queue:rest --namespace shop"), "lost\n");
    broker.refused("show queue:rest", "201 ");
}

#[test]
fn the_counts_and_the_exit_code_reflect_what_was_done() {
    let broker = start();
    let file = write(
        &broker,
        &json!({
            "exchanges": [{"name": "shop", "type": "topic"}],
            "queues": [{"name": "history", "arguments": {"x-queue-type": "stream"}}],
            "bindings": [{"source": "shop", "destination": "history", "routing_key": "#"}],
        }),
    );
    for flags in ["--json --dry-run", "--json"] {
        let report = broker.json(&format!("import rabbitmq {file} {flags}")).remove(0);
        assert_eq!([&report["exchanges"], &report["queues"], &report["bindings"]], [1, 0, 0]);
    }
    let file = write(&broker, &json!({"exchanges": [{"name": "shop", "type": "fanout"}]}));
    for (flags, count) in [("", " 0 exchanges"), (" --json", "\"exchanges\":0")] {
        let ended = broker.run(&format!("import rabbitmq {file}{flags}"));
        assert!(ended.code() == Some(1) && ended.stdout.contains(count), "{ended:?}");
    }
}

#[test]
fn a_skipped_queue_and_an_existing_users_file_are_explained() {
    let broker = start();
    let stream = queue("st", &json!({"x-queue-type": "stream"}));
    let file = write(&broker, &json!({"queues": [stream]}));
    let users = broker.folder().join("users.toml");
    let command = format!("import rabbitmq {file} --users {}", users.display());
    let report = broker.done(&command);
    assert!(report.contains("queue st: not imported: invalid arg 'x-queue-type'"), "{report}");
    let again = broker.run(&command).stderr;
    assert!(again.contains("already exists, so nothing was imported. Pass a new"), "{again}");
}
