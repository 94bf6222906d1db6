//! Lists and figures cover all shards, from every home.

use std::sync::Arc;

use courant::cluster::{ShardSet, shard_of};
use courant::testing::{Network, sample, shards};
use courant::{
    ALL_TOPICS, AdminAnswer, AdminRequest, BindingRule, Broker, Collection, Destination,
    EmbeddedSession, ExchangeKind, ExchangeOptions, Find, Grant, Item, ListRequest, Listening,
    Operation, Operations, Options, Pattern, Principal, QueueOptions, Refusal, Resource,
    ScheduleChange, Session, SessionId, SortBy, SubscribeOptions, Subscribed,
};
use tokio::time::{Duration, sleep, timeout};

const SHARDS: u16 = 4;

/// Returns a name that belongs to a shard.
fn on(shard: u16, stem: &str) -> String {
    let mut names = (0..10_000).map(|number| format!("{stem}{number}"));
    names.find(|name| shard_of("/", name, SHARDS) == shard).unwrap()
}

async fn close(brokers: &[Broker]) {
    for broker in brokers {
        broker.close().await.unwrap();
    }
}

async fn eventually(mut is_so: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_so().await {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(30), wait).await.expect("the condition holds in time");
}

/// Declares queues that are spread evenly, and many that share a shard.
async fn fill(broker: &Broker) {
    let mut client = broker.session("admin").unwrap();
    for name in ["fan", "other", "unbound"] {
        let options = ExchangeOptions::of(ExchangeKind::Fanout);
        client.session().admin(AdminRequest::DeclareExchange(name, options)).await.unwrap();
    }
    client.session().provide(ALL_TOPICS).await.unwrap();
    for number in 0..12 {
        let queue = format!("q{number}");
        client.declare_queue(&queue, QueueOptions::default()).await.unwrap();
        for from in ["fan", "other", ALL_TOPICS].into_iter().take(number % 4) {
            let (from, to) = (Resource::Exchange(from), Resource::Queue(&queue));
            let bind = AdminRequest::Bind(from, to, BindingRule::Key(b"key"));
            client.session().admin(bind).await.unwrap();
        }
        for _ in 0..number % 5 {
            client.publish(Destination::Queue(&queue), b"body").await.unwrap();
        }
        let mut change = ScheduleChange::default();
        (change.cron, change.paused) = (Some("0 0 1 1 *"), Some(true));
        change.to = Some(Destination::Queue(&queue));
        client.session().admin(AdminRequest::SetSchedule(&queue, change)).await.unwrap();
    }
    for number in 0..60 {
        client.declare_queue(&format!("a/{number}"), QueueOptions::default()).await.unwrap();
    }
}

/// Returns all pages of a list.
async fn pages(session: &mut Session, mut wanted: ListRequest<'_>, count: usize) -> Vec<Vec<Item>> {
    let (mut pages, mut after) = (Vec::new(), None::<String>);
    wanted.count = count;
    loop {
        let mut request = wanted;
        request.after = after.as_deref();
        let answer = session.admin(AdminRequest::List(request)).await.unwrap();
        let AdminAnswer::Listed(page) = answer else { panic!("{answer:?}") };
        assert!(page.items.len() <= count && pages.len() < 1000, "{page:?}");
        pages.push(page.items);
        after = page.next;
        if after.is_none() {
            return pages;
        }
    }
}

async fn all(session: &mut Session, what: Collection, count: usize) -> Vec<Item> {
    pages(session, ListRequest::new(what), count).await.concat()
}

/// Describes items without the IDs that each shard assigns by itself. The order of the bindings of
/// one exchange depends on those IDs.
fn lines(items: &[Item]) -> Vec<String> {
    let line = |item: &Item| match item {
        Item::Queue(name, queue) => format!("{name} {}", queue.counts.ready),
        Item::Exchange(name, exchange) => format!("{name} {}", exchange.bindings),
        Item::Binding(it) => format!("{} {} {:?}", it.exchange, it.to, it.key),
        Item::Schedule(it) => format!("{} {}", it.name, it.to),
        item => format!("{item:?}"),
    };
    let mut lines: Vec<_> = items.iter().map(line).collect();
    if matches!(items.first(), Some(Item::Binding(_))) {
        assert!(lines.is_sorted_by_key(|line| line.split(' ').next()), "{lines:?}");
        lines.sort();
    }
    lines
}

fn text(SessionId(key): SessionId) -> String {
    format!("{}.{}", key.index, key.generation)
}

fn as_user(broker: &Broker, pattern: &str) -> EmbeddedSession {
    let operations = Operations::NONE.with(Operation::Inspect);
    let grant = Grant { namespace: None, pattern: Pattern::new(pattern).unwrap(), operations };
    let user = Principal { grants: [grant].into(), ..Principal::unrestricted("narrow") };
    broker.session_as("/", &Arc::new(user)).unwrap()
}

#[tokio::test]
async fn every_page_size_and_home_lists_what_one_shard_does() {
    let (one, several) = (shards(1), shards(SHARDS));
    fill(&one[0]).await;
    fill(&several[1]).await;
    let lists = [
        (Collection::Queues, None),
        (Collection::Exchanges, None),
        (Collection::Bindings, None),
        (Collection::Bindings, Some(Resource::Exchange("other"))),
        (Collection::Bindings, Some(Resource::Exchange("unbound"))),
        (Collection::Bindings, Some(Resource::Queue("q3"))),
        (Collection::Schedules, None),
        (Collection::Namespaces, None),
    ];
    for pattern in ["#", "q*"] {
        for (what, of) in lists.into_iter().filter(|(_, of)| of.is_none() || pattern == "#") {
            let mut wanted = ListRequest::new(what);
            wanted.of = of;
            let expected = pages(as_user(&one[0], pattern).session(), wanted, 1000).await.concat();
            for (home, count) in several.iter().zip([1, 5, 50, 1000]) {
                let found = pages(as_user(home, pattern).session(), wanted, count).await;
                assert_eq!(lines(&found.concat()), lines(&expected), "{wanted:?} by {count}");
                if what == Collection::Queues && pattern == "#" {
                    assert_eq!(found[0].len(), count.min(expected.len()), "a full first page");
                }
            }
        }
    }
    close(&[one, several].concat()).await;
}

#[tokio::test]
async fn a_cursor_names_only_what_the_user_may_inspect() {
    for brokers in [shards(1), shards(SHARDS)] {
        let mut admin = brokers[0].session("admin").unwrap();
        for name in ["a.secret", "b.secret", "c", "d.secret", "e", "f.secret", "g.secret"] {
            let options = ExchangeOptions::of(ExchangeKind::Direct);
            admin.session().admin(AdminRequest::DeclareExchange(name, options)).await.unwrap();
            admin.declare_queue(name, QueueOptions::default()).await.unwrap();
            let (from, to) = (Resource::Exchange(name), Resource::Queue(name));
            let bind = AdminRequest::Bind(from, to, BindingRule::Key(b"key"));
            admin.session().admin(bind).await.unwrap();
        }
        let mut user = as_user(&brokers[0], "*");
        for what in [Collection::Queues, Collection::Exchanges, Collection::Bindings] {
            let (mut names, mut after) = (Vec::new(), None::<String>);
            for _ in 0..3 {
                let mut wanted = ListRequest::new(what);
                (wanted.count, wanted.after) = (1, after.as_deref());
                let answer = user.session().admin(AdminRequest::List(wanted)).await.unwrap();
                let AdminAnswer::Listed(page) = answer else { panic!("{answer:?}") };
                assert!(page.next.is_none() || page.items.len() == 1, "{page:?}");
                names.extend(lines(&page.items).iter().map(|line| line[..1].to_owned()));
                after = page.next;
                let Some(cursor) = &after else { break };
                assert!(!cursor.contains("secret"), "{cursor}");
            }
            assert_eq!((names.concat().as_str(), after), ("ce", None), "{what:?}");
        }
        close(&brokers).await;
    }
}

#[tokio::test]
async fn a_list_fails_as_on_one_shard() {
    let (one, several) = (shards(1), shards(SHARDS));
    fill(&one[0]).await;
    fill(&several[0]).await;
    let missing = [Resource::Queue("q99"), Resource::Exchange("q99"), Resource::Topic("q99")];
    let denied = [Resource::Queue("a/1"), Resource::Exchange("fan")];
    let of = missing.into_iter().chain(denied).map(|of| (Some(of), None));
    for (of, after) in of.chain([(None, Some("x\ny")), (None, Some("99:x\ny"))]) {
        for what in [Collection::Bindings, Collection::Subscriptions] {
            let mut wanted = ListRequest::new(what);
            (wanted.of, wanted.after) = (of, after);
            let expected = as_user(&one[0], "q*").session().merged_list(&wanted).await.unwrap_err();
            for home in &several {
                let found = as_user(home, "q*").session().merged_list(&wanted).await;
                assert_eq!(found.unwrap_err(), expected, "{wanted:?}");
            }
        }
    }
    close(&[one, several].concat()).await;
}

#[tokio::test]
async fn a_client_is_one_connection_with_the_subscriptions_of_its_links() {
    let brokers = shards(SHARDS);
    let mut clients: Vec<_> = brokers.iter().map(|it| it.session("worker").unwrap()).collect();
    let queue = on(2, "jobs");
    let worker = &mut clients[3];
    worker.declare_queue(&queue, QueueOptions::default()).await.unwrap();
    worker.publish(Destination::Queue(&queue), b"body").await.unwrap();
    let subscribed = worker.subscribe(Subscribed::Queue(&queue), SubscribeOptions::default());
    let subscription = subscribed.await.unwrap();
    worker.next(subscription).await.unwrap();

    let admin = clients[1].session();
    let mut ids = Vec::new();
    for count in [1, 3, 1000] {
        let connections = all(admin, Collection::Sessions, count).await;
        let figures = connections.iter().map(|item| match item {
            Item::Session(it) => (it.listed.id, (it.listed.subscriptions, it.listed.open)),
            item => panic!("{item:?}"),
        });
        let usage: Vec<_>;
        (ids, usage) = figures.unzip();
        assert_eq!(usage, [(0, 0), (0, 0), (0, 0), (1, 1)]);
        assert!(ids.is_sorted_by(|left, right| left < right), "{ids:?}");
        let found = all(admin, Collection::Subscriptions, count).await;
        let [Item::Subscription(report)] = &found[..] else { panic!("{found:?}") };
        assert!(matches!(&report.listening, Listening::Queue(it) if it.queue.as_str() == queue));
        assert_eq!(report.session, ids[3]);
    }
    let counted = admin.merged_connections(vec!["worker".into(), "nobody".into()]).await;
    assert_eq!(counted.unwrap().value, [4, 0]);

    let denied = as_user(&brokers[0], "#").session().close_any_connection(&text(ids[3])).await;
    assert_eq!(denied, Err(Refusal::NotAllowed));
    assert_eq!(admin.close_any_connection("4026531840.0").await, Ok(false));
    assert_eq!(admin.close_connection(&text(ids[3])), Ok(false));
    assert_eq!(admin.close_any_connection(&text(ids[3])).await, Ok(true));
    assert!(clients[3].next(subscription).await.is_err());
    close(&brokers).await;
}

#[tokio::test]
async fn figures_and_rankings_are_those_of_one_shard() {
    let (one, several) = (shards(1), shards(SHARDS));
    let mut results = Vec::new();
    for brokers in [&one, &several] {
        let home = brokers.last().unwrap();
        fill(home).await;
        let mut client = home.session("admin").unwrap();
        let session = client.session();
        eventually(async || {
            brokers.iter().for_each(sample);
            let (overview, _) = session.merged_overview(SortBy::Name, 0).await.unwrap().value;
            let history = session.merged_history().await.unwrap().value;
            let waiting = history.points.last().unwrap().map(|point| point.waiting);
            (overview.queues, overview.ready, waiting) == (72, 21, Some(21))
        })
        .await;
        let (overview, top) = session.merged_overview(SortBy::Ready, 5).await.unwrap().value;
        let mut rankings = vec![top];
        for (sort, descending) in
            [(SortBy::Name, true), (SortBy::Bytes, false), (SortBy::Ready, true)]
        {
            let find = Find { search: "Q", sort, descending, skip: 3, count: 4 };
            let (found, total) = session.merged_find(&find).await.unwrap().value;
            assert_eq!(total, 12);
            rankings.push(found);
        }
        let names: Vec<_> = rankings.concat().iter().map(|it| it.name.to_string()).collect();
        let queues = session.merged_queues(names[..5].to_vec()).await.unwrap().value;
        assert!(queues.iter().all(|it| it.details.activity.is_some_and(|it| it.published > 0)));
        let queues = lines(&queues.into_iter().map(|it| it.item).collect::<Vec<_>>());
        let published = session.merged_stats().await.unwrap().value.published;
        let totals = session.merged_totals().await.unwrap().value;
        let sums = (overview.bytes, overview.connections, published, totals);
        results.push((names, queues, sums));
    }
    assert_eq!(results[1], results[0]);
    close(&[one, several].concat()).await;
}

#[tokio::test]
async fn a_result_names_the_shards_that_do_not_respond() {
    let network = Network::new(SHARDS, Options::default());
    let mut client = network.brokers[1].session("admin").unwrap();
    for shard in 0..SHARDS {
        client.declare_queue(&on(shard, "q"), QueueOptions::default()).await.unwrap();
    }
    let mut client = network.brokers[1].session("admin").unwrap();
    let (session, missing) = (client.session(), ShardSet::of(0).with(3));
    for shard in missing.iter() {
        network.set_reachable(shard, false);
    }
    let wanted = ListRequest::new(Collection::Queues);
    let page = session.merged_list(&wanted).await.unwrap();
    assert_eq!((page.value.entries.len(), page.missing), (2, missing));
    let overview = session.merged_overview(SortBy::Name, 1).await.unwrap();
    assert_eq!((overview.value.0.problems.len(), overview.missing), (1, missing));
    assert_eq!(session.merged_history().await.unwrap().missing, missing);
    let sessions = AdminRequest::List(ListRequest::new(Collection::Sessions));
    let overview = AdminRequest::Overview(SortBy::Name, 1);
    for request in [AdminRequest::List(wanted), sessions, AdminRequest::Stats, overview] {
        let error = session.admin(request).await.unwrap_err();
        assert_eq!(error.refusal, Refusal::ShardUnavailable);
        assert!(error.sentence.contains("shards 0, 3 did not respond"), "{error}");
    }
    for shard in missing.iter() {
        network.set_reachable(shard, true);
    }
    assert_eq!(all(session, Collection::Queues, 100).await.len(), 4);
    close(&network.brokers).await;
}
