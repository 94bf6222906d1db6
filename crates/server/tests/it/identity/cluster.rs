//! Stored users, JWTs and the audit log in a cluster with several shards.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use courant_e2e::broker::site::{ADMIN, PASSWORD, all_on, user};
use courant_e2e::broker::until;
use courant_e2e::cluster::{Cluster, Node};
use courant_e2e::random::soak_seed;
use serde_json::json;

use super::audit::{check_deletions, take, take_actions};
use super::consumers::{Consumers, publish};
use super::imports::devices;
use super::provider::Provider;
use super::{Login, ROOT, add_token, add_user, call, configuration};

fn audit_file(node: &Node) -> PathBuf {
    node.data.with_file_name("audit.jsonl")
}

/// Starts five nodes with six shards at full size, and otherwise three with two.
fn start(more: &str) -> Cluster {
    let (size, shards) = if soak_seed().is_some() { (5, 6) } else { (3, 2) };
    let cluster = Cluster::sharded_with(size, shards, |node| {
        node.configuration = configuration(more) + &user(ADMIN, &all_on("'#'"));
        node.user = Some(ADMIN.to_owned());
        node.set("COURANT_AUDIT_FILE", &audit_file(node).display());
    });
    cluster.client(0).line("DECLARE topic:news").unwrap();
    cluster
}

fn await_leaders(cluster: &mut Cluster) {
    for shard in 0..cluster.shards() {
        cluster.leader_of(shard);
    }
}

/// Waits until a login has this outcome on every running node.
fn await_outcome(cluster: &mut Cluster, login: &Login, outcome: &str) {
    for index in cluster.running() {
        let what = format!("{} is {outcome} on node {index}", login.user);
        until(&what, || login.outcome(cluster[index].addresses) == outcome);
    }
}

#[test]
fn a_removed_user_is_closed_everywhere_and_stays_removed() {
    let mut cluster = start("");
    let leader = cluster.leader_of(0);
    let [offline, other] = [1, 2].map(|offset| (leader + offset) % cluster.nodes.len());
    let at = cluster[other].addresses;
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| add_user(at, name, "member"));
    let token = add_token(at, "bob", "main");
    await_outcome(&mut cluster, &token, "ok");
    check_that_changes_wait_for_copies(&mut cluster, leader, offline);
    let connect = |cluster: &mut Cluster, login| -> Vec<_> {
        let nodes = cluster.running().into_iter();
        nodes.map(|index| Consumers::connect(cluster[index].addresses, login)).collect()
    };
    let (removed, mut kept) = (connect(&mut cluster, &ann), connect(&mut cluster, &token));
    let revoked = Instant::now();
    call(at, "DELETE /v1/users/ann").is(204);
    for it in removed {
        it.assert_closed(revoked);
    }
    publish(at, "after");
    for it in &mut kept {
        it.assert_received("after");
    }
    drop(kept);

    // A node misses a removal and a large import.
    cluster[offline].kill();
    await_leaders(&mut cluster);
    let count = if soak_seed().is_some() { 100_000 } else { 10 };
    let file = cluster.directory().join("users");
    std::fs::write(&file, devices(count)).unwrap();
    let login = format!("--user {ROOT} --password {PASSWORD}");
    let import = ["user", "import", file.to_str().unwrap(), "--user", ROOT, "--password", PASSWORD];
    // The campaign `logins` checks how long an import takes.
    let import = courant_e2e::cli::start(at.native, &import).unwrap();
    import.end_within(Duration::from_mins(3)).unwrap().success().unwrap();
    cluster.done(other, &format!("user rm eve {login}"));
    cluster[offline].start().unwrap();
    let device = Login::token("device", &format!("t{}", count - 1));
    until("the node has caught up", || {
        assert_ne!(eve.outcome(cluster[offline].addresses), "ok");
        device.outcome(cluster[offline].addresses) == "ok"
    });
    cluster.wait_balanced();

    // The next leader of shard 0 has the users, and its changes reach all nodes.
    let leader = cluster.leader_of(0);
    cluster[leader].kill();
    await_leaders(&mut cluster);
    await_outcome(&mut cluster, &token, "ok");
    let (removed, at) = (connect(&mut cluster, &token), cluster.leader_of(0));
    let revoked = Instant::now();
    call(cluster[at].addresses, "DELETE /v1/users/bob/tokens/main").is(204);
    for it in removed {
        it.assert_closed(revoked);
    }

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.start_all();
    for login in [&bob, &device] {
        await_outcome(&mut cluster, login, "ok");
    }
    for node in &cluster.nodes {
        assert_eq!(
            [&ann, &eve, &token].map(|it| it.outcome(node.addresses)),
            ["bad-credentials"; 3]
        );
    }
    check_logins_without_a_majority(&mut cluster, &bob, &ann);
}

/// A change is in effect on every node when it returns.
fn check_that_changes_wait_for_copies(cluster: &mut Cluster, leader: usize, follower: usize) {
    for nth in 0..20 {
        let started = Instant::now();
        let user = add_user(cluster[leader].addresses, &format!("new-{nth}"), "member");
        let has_given_up = started.elapsed().as_secs() >= 3;
        let status = user.call(cluster[follower].addresses, "GET /v1/cluster").status;
        assert!(status == 200 || has_given_up, "status {status}");
    }
}

/// Without shard 0, logins use the copy. A node that has none says so.
fn check_logins_without_a_majority(cluster: &mut Cluster, kept: &Login, removed: &Login) {
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    assert_eq!(kept.call(cluster[0].addresses, "GET /v1/cluster").status, 200);
    assert_eq!(removed.call(cluster[0].addresses, "GET /v1/cluster").status, 401);
    if soak_seed().is_some() {
        cluster[0].kill();
        cluster[0].start().unwrap();
        assert_eq!(kept.call(cluster[0].addresses, "GET /v1/cluster").status, 503);
    }
}

#[test]
fn each_change_has_one_audit_entry_and_a_jwt_has_its_permissions_on_every_shard() {
    let provider = Provider::start();
    let mut cluster = start(&provider.entry(""));
    let files: Vec<_> = cluster.nodes.iter().map(audit_file).collect();
    assert_eq!(take_actions(&files), ["declare exchange:news"]);
    for shard in [0, 1] {
        let (leader, queue) = (cluster.leader_of(shard), cluster.name_on("q", shard));
        for index in [leader, (leader + 1) % files.len()] {
            check_deletions(cluster[index].addresses, &queue, &files);
        }
    }
    let at = cluster[0].addresses;
    call(at, "PUT /v1/namespaces/n").is(204);
    call(at, r#"PUT /v1/policies/p {"pattern":"^none"}"#).is(204);
    call(at, r#"PUT /v1/roles/app {"publish":["own*"],"configure":["own*"]}"#).is(204);
    let mut actions = take_actions(&files);
    actions.sort();
    assert_eq!(actions, ["declare namespace:n", "set policy:p", "set role:app"]);

    let (token, mut clients) = (provider.token(&json!({"roles": "app"})), Vec::new());
    await_outcome(&mut cluster, &token, "ok");
    for (shard, node) in (0..cluster.shards()).zip(cluster.nodes.iter().cycle()) {
        let [own, other] = ["own", "other"].map(|stem| cluster.name_on(stem, shard));
        let mut client = token.text(node.addresses).unwrap();
        client.line(&format!("DECLARE queue:{own}")).unwrap();
        let entry = take(&files).into_iter().find(|it| it["outcome"] == "ok").unwrap();
        assert_eq!([&entry["user"], &entry["credential"]], ["joe", "jwt"]);
        clients.push((client, own, other));
    }
    // Denials come last, because their entries can be written after the response.
    for (mut client, own, other) in clients {
        let request = json!({"op": "set_user", "name": "new", "roles": [ROOT]});
        for denied in [
            format!("DECLARE queue:{other}"),
            format!("DECLARE schedule:{own} cron:@yearly to:queue:{own}"),
            format!("ADMIN {request}"),
        ] {
            assert_eq!(client.refused(&denied).unwrap().name, "not-allowed", "{denied}");
        }
    }
}
