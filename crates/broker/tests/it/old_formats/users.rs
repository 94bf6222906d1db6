//! Opens the fixture of format 13, which has users, roles and tokens.

use std::net::Ipv4Addr;

use courant::testing::keep_up;
use courant::{Broker, Credentials, Refusal, Refused};
use courant_storage::sim::SimDisk;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{folder_version, open};
use crate::client::Client;

/// A hash of `secret` that is quick to check.
const HASH: &str = "rabbitmq-sha256:73616c74\
                    bede90386d450cea8b77b822f8887065e4e5abf132c2f9dccfcc7fbd4cba5e35";

async fn execute(broker: &Broker, request: Value) -> Result<Value, Refused> {
    let request = serde_json::from_value(request).unwrap();
    Client::new(broker).session.execute(&request).await.map(|answer| json!(answer))
}

fn role(name: &str) -> Value {
    json!({"name": name, "namespace": "/", "publish": ["p.%u.#"], "consume": ["c"],
        "configure": ["$regex:^f"], "inspect": ["#"], "impersonate": true,
        "rabbitmq": ["^f", "", ".*"]})
}

/// The role, the user and the user's first token are all named `age`.
pub(super) async fn write(broker: &Broker, age: &str) {
    let hash: Vec<_> = Sha256::digest(age).iter().map(|byte| format!("{byte:02x}")).collect();
    let users = json!([
        {"name": age, "password_hash": HASH, "token_hashes": [hash.concat()], "roles": [age],
            "tags": ["tag"]},
        {"name": format!("{age} disabled"), "password_hash": HASH, "disabled": true},
        {"name": "deleted", "password_hash": HASH},
    ]);
    for request in [
        json!({"op": "import_users", "roles": [role(age), role("deleted")], "users": users}),
        json!({"op": "create_token", "user": age, "name": "expiring", "expires_in_ms": 1000}),
        json!({"op": "delete_user", "name": "deleted"}),
        json!({"op": "delete_role", "name": "deleted"}),
    ] {
        execute(broker, request).await.unwrap();
    }
}

pub(super) async fn check(broker: &Broker, age: &str) {
    let show = async |op: &str, name: &str| execute(broker, json!({"op": op, "name": name})).await;
    let (stored, user) = (show("show_role", age).await, show("show_user", age).await.unwrap());
    for (key, value) in role(age).as_object().unwrap() {
        assert_eq!(stored.as_ref().unwrap()[key], *value);
    }
    assert_eq!([&user["roles"], &user["tags"]], [&json!([age]), &json!(["tag"])]);
    assert!(user["tokens"][1]["name"] == "expiring" && user["tokens"][1]["expires"].is_u64());
    assert_eq!(show("show_role", "deleted").await.unwrap_err().refusal, Refusal::NoSuchRole);

    let password = |user| Credentials::Password { user, password: "secret" };
    let disabled = format!("{age} disabled");
    assert_eq!(show("show_user", &disabled).await.unwrap()["disabled"], true);
    for (credentials, expected) in [
        (password(age), Ok(age.to_owned())),
        (Credentials::Token(age), Ok(age.to_owned())),
        (password(&disabled), Err(Refusal::BadCredentials)),
        (password("deleted"), Err(Refusal::BadCredentials)),
        (Credentials::None, Err(Refusal::CredentialsRequired)),
    ] {
        let principal = broker.login(&credentials, Ipv4Addr::LOCALHOST.into()).await;
        assert_eq!(principal.map(|it| it.name.clone()), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_stored_user_or_role_raises_the_version() {
    let disk = SimDisk::new();
    let broker = open(&disk);
    execute(&broker, json!({"op": "set_user", "name": "ann", "roles": ["none"]}))
        .await
        .unwrap_err();
    let dry_run = json!({"op": "import_users", "users": [{"name": "ann"}], "dry_run": true});
    execute(&broker, dry_run).await.unwrap();
    Client::new(&broker).declare("q").await;
    assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    assert_eq!(folder_version(&disk), 2);
    write(&broker, "first").await;
    assert_eq!(folder_version(&disk), 13);
}
