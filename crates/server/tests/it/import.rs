//! `courant import rabbitmq`. The unit tests of `import/rabbitmq/` cover patterns and policies.

use courant_e2e::broker::Broker;
use serde_json::{Value, json};

fn write(broker: &Broker, definitions: &Value) -> String {
    let file = broker.folder().join("definitions.json");
    std::fs::write(&file, definitions.to_string()).unwrap();
    file.display().to_string()
}

#[test]
fn an_empty_permission_grants_nothing_and_a_plain_password_works() {
    let broker = Broker::start();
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

#[test]
fn the_report_explains_the_default_exchange() {
    let broker = Broker::start();
    let permission = |user, write| {
        json!({"user": user, "configure": "", "write": write,
                                          "read": ""})
    };
    let file = write(
        &broker,
        &json!({
            "vhosts": [{"name": "/"}],
            "permissions": [permission("a", r"^amq\.default$"), permission("b", r"^app\.")],
        }),
    );
    let report = broker.done(&format!("import rabbitmq {file} --dry-run"));
    assert!(report.contains("amq.default in role a@/"), "{report}");
    assert!(report.contains("role b@/ can also publish directly"), "{report}");
}

#[test]
fn the_export_of_one_vhost_goes_to_the_namespace_with_its_policies() {
    let broker = Broker::start();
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
    let broker = Broker::start();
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
