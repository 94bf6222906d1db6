//! The admin requests for push subscriptions, over the binary protocol and over HTTP.

use courant_client::{Client, Login, Options};
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site};

use super::{Filtered, Needs, Outcome, Reaches, Rule, check, site_with};
use crate::push_admin::Endpoint;

/// `own-p` belongs to `tenant` by its name, but consumes the queue `secret`.
const ROWS: &[(Rule, &str)] = &[
    (Needs("configure"), r#"{"op":"set_push","name":"secret-new","from":"queue:own","url":"URL"}"#),
    (Needs("configure"), r#"{"op":"set_push","name":"secret-p","paused":true}"#),
    (Needs("configure"), r#"{"op":"test_push","name":"secret-p"}"#),
    (Needs("configure"), r#"{"op":"rotate_push","name":"secret-p"}"#),
    (Needs("consume"), r#"{"op":"set_push","name":"own-new","from":"queue:secret","url":"URL"}"#),
    (Needs("consume"), r#"{"op":"set_push","name":"own-p","url":"URL/other"}"#),
    (Needs("consume"), r#"{"op":"set_push","name":"own-p"}"#),
    (Needs("consume"), r#"{"op":"test_push","name":"own-p"}"#),
    (Needs("consume"), r#"{"op":"rotate_push","name":"own-p"}"#),
    (Reaches("inspect"), r#"{"op":"show_push","name":"secret-p"}"#),
    (Filtered, r#"{"op":"list_pushes","after":"own-p"}"#),
    (Filtered, r#"{"op":"explain","target":"queue:own"}"#),
    (Needs("configure"), r#"{"op":"delete_push","name":"secret-p"}"#),
];

/// Checks the table. `send` sends a request as a user.
fn check_rows(send: impl Fn(&Site, &str, &str) -> Outcome) {
    let endpoint = Endpoint::start();
    let (site, url) = (site_with(&endpoint.allowlist()), endpoint.url());
    for (name, from) in [("secret-p", "queue:own"), ("own-p", "queue:secret")] {
        let body = serde_json::json!({"from": from, "url": url, "paused": true}).to_string();
        site.http(ADMIN).call(&format!("PUT /v1/pushes/{name}"), body).unwrap().is(201);
    }
    let list = || site.http(ADMIN).call("GET /v1/pushes", "").unwrap().is(200);
    let before = list();
    check(&site, ROWS, |user, row| {
        let outcome = send(&site, user, &row.replace("URL", &url));
        assert!(user == ADMIN || list() == before && endpoint.requests().is_empty(), "{row}");
        outcome
    });
}

#[test]
fn admin_frames() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    check_rows(|site, user, json| {
        let login = Login::Password { user: user.to_owned(), password: PASSWORD.to_owned() };
        let options = Options::new(site.address().to_string()).login(login).once();
        let request: courant_wire::admin::Request = serde_json::from_str(json).unwrap();
        let answer = runtime
            .block_on(async { Client::connect(options).await.unwrap().admin(request).await });
        answer.map(|it| serde_json::to_string(&it).unwrap()).map_err(|error| error.to_string())
    });
}

#[test]
fn admin_route() {
    check_rows(|site, user, json| {
        let reply = site.http(user).call("POST /v1/admin", json).unwrap();
        if reply.status == 200 { Ok(reply.body) } else { Err(reply.body.replace("\\\"", "\"")) }
    });
}
