//! Namespaces and policies reach every shard, also after concurrent and failed requests.

use std::sync::Arc;
use std::time::Duration;

use courant::cluster::shard_of;
use courant::testing::Network;
use courant::{
    AdminRequest, Broker, EmbeddedSession, Options, PolicyRule, Principal, QueueOptions, Refusal,
};

use super::admin::{SHARDS, close, setting};

fn session_in(broker: &Broker, namespace: &str) -> Result<EmbeddedSession, Refusal> {
    broker.session_as(namespace, &Arc::new(Principal::unrestricted("admin")))
}

fn limit(name: &str, max_length: u64) -> PolicyRule {
    let mut rule = PolicyRule::new(name, "");
    rule.settings.push(setting("max_length", max_length));
    rule
}

/// Returns the policies of each shard.
fn policies(brokers: &[Broker], namespace: &str) -> Vec<Vec<Arc<PolicyRule>>> {
    let of = |broker| session_in(broker, namespace).unwrap().session().policies().unwrap();
    brokers.iter().map(of).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_and_its_policies_apply_on_every_shard() {
    let brokers = courant::testing::shards(SHARDS);
    let mut admin = session_in(&brokers[1], "/").unwrap();
    admin.session().admin(AdminRequest::DeclareNamespace("shop")).await.unwrap();
    let mut shop = session_in(&brokers[2], "shop").unwrap();
    // These do not fit into one reply.
    for number in 0..101 {
        let mut rule = limit(&format!("limit{number:03}"), 1 + number);
        rule.is_operator = number % 2 == 1;
        shop.session().set_policy(rule).await.unwrap();
    }
    assert!(policies(&brokers, "shop").iter().all(|rules| rules.len() == 101));
    assert!(policies(&brokers, "/").iter().all(Vec::is_empty));

    assert_eq!(shop.session().delete_policy("limit000", false).await, Ok(true));
    assert_eq!(shop.session().delete_policy("limit000", false).await, Ok(false));
    for shard in 0..SHARDS {
        let mut names = (0..).map(|number| format!("q{number}"));
        let name = names.find(|name| shard_of("shop", name, SHARDS) == shard).unwrap();
        shop.declare_queue(&name, QueueOptions::default()).await.unwrap();
        let applied = shop.session().routed().applied_policies(&name).await.unwrap();
        assert_eq!(applied.policy.unwrap().name, "limit002");
        assert_eq!(applied.settings.max_length, Some(2));
    }
    close(&brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_leave_all_shards_equal() {
    let brokers = courant::testing::shards(SHARDS);
    for round in 0..30 {
        let mut tasks = Vec::new();
        for (home, broker) in (0..).zip(&brokers) {
            let mut client = session_in(broker, "/").unwrap();
            tasks.push(tokio::spawn(async move {
                if (round + home) % 4 == 0 {
                    client.session().delete_policy("limit", false).await.unwrap();
                } else {
                    client.session().set_policy(limit("limit", 1 + home)).await.unwrap();
                }
            }));
        }
        for task in tasks {
            task.await.unwrap();
        }
        let all = policies(&brokers, "/");
        assert!(all.iter().all(|rules| *rules == all[0]), "{all:?}");
    }
    close(&brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_request_is_completed_by_a_repeat_or_in_the_background() {
    let network = Network::new(SHARDS, Options::default());
    let brokers = network.brokers.clone();
    let mut admin = session_in(&brokers[1], "/").unwrap();
    let admin = admin.session();
    admin.set_policy(limit("old", 1)).await.unwrap();

    network.set_reachable(2, false);
    for name in ["repeated", "abandoned"] {
        let refused = admin.admin(AdminRequest::DeclareNamespace(name)).await.unwrap_err();
        assert_eq!(refused.refusal, Refusal::NoLeader);
        assert_eq!(session_in(&brokers[0], name).err(), Some(Refusal::NoSuchNamespace));
    }
    let refused = admin.delete_policy("old", false).await.unwrap_err();
    assert!(refused.sentence.contains("was deleted, but shard 2 has not"), "{refused}");

    network.set_reachable(2, true);
    admin.admin(AdminRequest::DeclareNamespace("repeated")).await.unwrap();
    assert!(brokers.iter().all(|broker| session_in(broker, "repeated").is_ok()));
    assert_eq!(admin.delete_policy("old", false).await, Ok(false));
    assert!(policies(&brokers, "/").iter().all(Vec::is_empty));

    network.set_reachable(2, false);
    admin.set_policy(limit("abandoned", 1)).await.unwrap_err();
    network.set_reachable(2, true);
    let completed = async {
        while session_in(&brokers[0], "abandoned").is_err() || policies(&brokers, "/")[2].is_empty()
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), completed).await.unwrap();
    assert!(brokers.iter().all(|broker| session_in(broker, "abandoned").is_ok()));
    close(&brokers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metadata_and_the_deletion_of_a_namespace_reach_every_shard() {
    let brokers = courant::testing::shards(SHARDS);
    let all_have = |expected: Result<Option<String>, Refusal>| {
        for broker in &brokers {
            let found = session_in(broker, "shop").map(|mut it| it.session().namespace_metadata());
            assert_eq!(found, expected);
        }
    };
    let mut admin = session_in(&brokers[1], "/").unwrap();
    admin.session().declare_namespace_with("shop", |_| Some("{}".to_owned())).await.unwrap();
    all_have(Ok(Some("{}".to_owned())));
    let mut shop = session_in(&brokers[2], "shop").unwrap();
    shop.session().delete_namespace().await.unwrap();
    all_have(Err(Refusal::NoSuchNamespace));
    assert!(shop.declare_queue("q", QueueOptions::default()).await.is_err());
    admin.session().admin(AdminRequest::DeclareNamespace("shop")).await.unwrap();
    all_have(Ok(None));
    close(&brokers).await;
}
