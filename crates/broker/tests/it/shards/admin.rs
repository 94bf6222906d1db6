//! Administrative requests give the same answers on one shard and from every home of several.

use std::fmt::Debug;
use std::sync::Arc;

use courant::cluster::shard_of;
use courant::{
    ALL_TOPICS, AdminRequest as Request, BindTo, BindingRule, Broker, Component, ConfirmLevel,
    Destination, EmbeddedSession, ExchangeExtras, ExchangeKind, ExchangeOptions, Grant, Header,
    HeaderFilter, HeaderMode, Limits, MessageId, Note, Operation, Operations, Options, Outgoing,
    Pattern, Policy, PolicyRule, PolicyValue, Principal, Properties, QueueOptions, QueuePolicies,
    Reading, Refusal, Resource, Session, Since, SubscribeOptions, Subscribed, Value,
};

pub(super) const SHARDS: u16 = 3;

/// Returns a name that belongs to a shard.
fn on(shard: u16, stem: &str) -> String {
    let mut names = (0..).map(|number| format!("{stem}{number}"));
    names.find(|name| shard_of("/", name, SHARDS) == shard).unwrap()
}

pub(super) async fn close(brokers: &[Broker]) {
    for broker in brokers {
        broker.close().await.unwrap();
    }
}

/// A session, and a record of the answers that it has received.
struct Script {
    brokers: Vec<Broker>,
    home: Broker,
    client: EmbeddedSession,
    lines: Vec<String>,
}

impl Script {
    fn new(brokers: Vec<Broker>, home: usize) -> Self {
        let home = brokers[home].clone();
        let client = home.session("admin").unwrap();
        Self { brokers, home, client, lines: Vec::new() }
    }

    fn session(&mut self) -> &mut Session {
        self.client.session()
    }

    /// Continues as a user who has these permissions and no others.
    fn log_in(&mut self, grants: &[(&str, Operation)]) {
        let grant = |(pattern, operation): &(&str, Operation)| Grant {
            namespace: None,
            pattern: Pattern::new(pattern).unwrap(),
            operations: Operations::NONE.with(*operation),
        };
        let grants = grants.iter().map(grant).collect();
        let user = Arc::new(Principal { grants, ..Principal::unrestricted("narrow") });
        self.client = self.home.session_as("/", &user).unwrap();
    }

    /// Records an answer, without the IDs that each shard assigns by itself.
    fn note(&mut self, answer: impl Debug) {
        let mut line = format!("{answer:?}");
        for before in ["seq: ", "Id(", "index: ", "generation: "] {
            let parts = line.split(before).map(|it| it.trim_start_matches(char::is_numeric));
            line = parts.collect::<Vec<_>>().join(before);
        }
        self.lines.push(line);
    }

    async fn ask(&mut self, request: Request<'_>) {
        let answer = self.session().admin(request.clone()).await;
        self.note((request, answer));
    }

    /// Like `ask`, for a request that must succeed.
    async fn must(&mut self, request: Request<'_>) {
        let answer = self.session().admin(request.clone()).await.unwrap();
        self.note((request, answer));
    }

    async fn publish(&mut self, queue: &str, payload: &str) -> MessageId {
        self.client.publish(Destination::Queue(queue), payload.as_bytes()).await.unwrap().id
    }

    async fn browse(&mut self, queue: &str, after: Option<MessageId>, count: usize) {
        let (messages, has_more) = match self.session().browse(queue, after, count).await {
            Ok(page) => page,
            Err(refusal) => return self.note(refusal),
        };
        let times = self.session().arrival_times(&messages).await;
        assert!(times.iter().all(Option::is_some), "{times:?}");
        let shown = messages.iter().map(|it| (it.payload(), it.publisher(), it.state, it.failed));
        self.note((shown.collect::<Vec<_>>(), has_more));
    }

    async fn trace(&mut self, to: Destination<'_>, headers: &[Header<'_>]) {
        let traced = self.session().routed().trace(to, headers).await.map(|mut trace| {
            trace.queues.sort();
            trace.steps.sort_by(|a, b| (&a.exchange, &a.to).cmp(&(&b.exchange, &b.to)));
            trace
        });
        self.note(traced);
    }
}

/// Records the result of a lookup.
macro_rules! look_up {
    ($script:ident.$method:ident($($argument:expr),*)) => {{
        let found = $script.session().routed().$method($($argument),*).await;
        $script.note((stringify!($method), found));
    }};
}

/// Runs a script on one shard and from each home of several, and compares the answers. Each of the
/// `expected` texts must occur in them.
async fn compare(script: impl AsyncFn(&mut Script), expected: &[&str]) {
    let mut alone = Script::new(vec![Broker::in_memory(Options::default()).unwrap()], 0);
    script(&mut alone).await;
    for text in expected {
        assert!(alone.lines.iter().any(|line| line.contains(text)), "{text}: {:#?}", alone.lines);
    }
    for home in 0..SHARDS {
        let mut sharded = Script::new(courant::testing::shards(SHARDS), home.into());
        script(&mut sharded).await;
        for (line, wanted) in sharded.lines.iter().zip(&alone.lines) {
            assert_eq!(line, wanted, "from shard {home}");
        }
        assert_eq!(sharded.lines.len(), alone.lines.len());
        close(&sharded.brokers).await;
    }
}

fn plain() -> QueuePolicies {
    QueuePolicies::default()
}

fn limited(max_length: u64) -> QueuePolicies {
    QueueOptions { max_length: Some(max_length), ..QueueOptions::default() }.into()
}

pub(super) fn setting(name: &str, value: u64) -> (&'static Policy, PolicyValue) {
    (Policy::find(name).unwrap(), PolicyValue::Number(value))
}

fn change<'a>(queue: &'a str, name: &str, value: u64) -> Request<'a> {
    let (setting, value) = setting(name, value);
    Request::ChangeQueue(queue, vec![(setting, Some(value))])
}

fn exchange(name: &str, kind: ExchangeKind) -> Request<'_> {
    Request::DeclareExchange(name, ExchangeOptions::of(kind))
}

fn bind<'a>(exchange: &'a str, queue: &'a str, key: &'a str) -> Request<'a> {
    let rule = BindingRule::Key(key.as_bytes());
    Request::Bind(Resource::Exchange(exchange), Resource::Queue(queue), rule)
}

fn delete(what: Resource<'_>, if_empty: bool, if_unused: bool) -> Request<'_> {
    Request::Delete { what, if_empty, if_unused }
}

async fn queues(s: &mut Script) {
    let (queue, missing, topic) = (&*on(1, "q"), &*on(2, "missing"), &*on(2, "t"));
    s.must(Request::DeclareQueue(queue, limited(5))).await;
    s.ask(Request::DeclareQueue(queue, limited(6))).await;
    s.ask(Request::DeclareQueue("$reserved", plain())).await;
    s.ask(Request::DeclareQueue("bad\nname", plain())).await;
    s.publish(queue, "one").await;
    let mut rule = PolicyRule::new("hold", "^q");
    rule.settings.push(setting("paused", 1));
    s.session().set_policy(rule).await.unwrap();
    for name in [queue, missing, "mqtt/nobody"] {
        s.ask(change(name, "max_length", 9)).await;
        s.ask(change(name, "durable", 0)).await;
        s.ask(change(name, "paused", 0)).await;
        s.ask(Request::Check(Resource::Queue(name))).await;
        s.ask(Request::Show(Resource::Queue(name))).await;
        s.ask(Request::Explain(name, None)).await;
        look_up!(s.probe_queue(name));
        look_up!(s.applied_policies(name));
        look_up!(s.queue_policies(name, Operation::Consume));
        look_up!(s.queue_difference(name, &QueueOptions::default()));
        look_up!(s.is_missing(Destination::Queue(name), Operation::Publish));
        s.ask(delete(Resource::Queue(name), true, false)).await;
        s.ask(Request::Purge(name)).await;
        s.ask(delete(Resource::Queue(name), true, false)).await;
    }
    let subscriber = Resource::Subscriber(topic, "audit");
    for _ in 0..2 {
        look_up!(s.is_missing(Destination::Topic(topic), Operation::Publish));
        s.ask(Request::Check(subscriber)).await;
        s.ask(Request::DeclareSubscriber(topic, "audit", limited(1))).await;
        s.ask(Request::DeclareSubscriber(topic, "audit", limited(2))).await;
        s.ask(Request::Check(subscriber)).await;
        s.ask(Request::Show(subscriber)).await;
        s.ask(Request::Show(Resource::Topic(topic))).await;
        s.ask(delete(subscriber, false, false)).await;
        s.must(exchange(topic, ExchangeKind::Fanout)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_and_subscribers() {
    let expected = ["different value for max_length", "pauses it", "Purged(1)", "is not empty"];
    compare(queues, &expected).await;
}

async fn bindings(s: &mut Script) {
    let (direct, headers, missing) = (&*on(1, "x"), &*on(1, "h"), &*on(2, "missing"));
    let queues = [on(0, "a"), on(1, "b"), on(2, "c")];
    s.must(exchange(direct, ExchangeKind::Direct)).await;
    s.ask(exchange(direct, ExchangeKind::Topic)).await;
    let (options, mut extras) =
        (ExchangeOptions::of(ExchangeKind::Headers), ExchangeExtras::default());
    extras.durable = Some(false);
    for options in [options, options, ExchangeOptions { is_internal: true, ..options }] {
        let declared = s.session().declare_exchange_with(headers, options, &extras).await;
        s.note(declared);
        look_up!(s.exchange_difference(headers, options));
    }
    let color = [Header { name: "color", value: Value::Bytes(b"red") }];
    let red = BindingRule::Headers(HeaderFilter { mode: HeaderMode::All, headers: color.into() });
    for queue in &queues {
        let (from, to) = (Resource::Exchange(headers), Resource::Queue(queue));
        s.ask(bind(direct, queue, "key")).await;
        s.must(Request::DeclareQueue(queue, plain())).await;
        s.ask(Request::Unbind(from, to, red.clone())).await;
        s.ask(bind(missing, queue, "key")).await;
        s.must(bind(direct, queue, "key")).await;
        s.ask(Request::Bind(Resource::Exchange(direct), to, BindingRule::Weight(2))).await;
        look_up!(s.exchange_kind(headers, BindTo::Queue(queue)));
        for label in ["one", "two", "three"] {
            s.session().bind_labeled((from, to, &red), label.as_bytes()).await.unwrap();
        }
        s.session().unbind_labeled((from, to, &red), b"two").await.unwrap();
        look_up!(s.binding_labels((from, to, &red)));
    }
    for name in [direct, headers, missing] {
        s.ask(Request::Check(Resource::Exchange(name))).await;
        s.ask(Request::Show(Resource::Exchange(name))).await;
        s.trace(Destination::Exchange(name, b"key"), &color).await;
        s.ask(Request::ExplainPublishing(Destination::Exchange(name, b"other"))).await;
        look_up!(s.has_exchange(name));
        look_up!(s.probe_exchange(name));
        look_up!(s.allow_hearing(name, b"key"));
        s.ask(delete(Resource::Exchange(name), false, true)).await;
    }
    for queue in &queues {
        let binding = (Resource::Exchange(headers), Resource::Queue(queue), &red);
        for label in ["one", "three", "three"] {
            let unbound = s.session().unbind_labeled(binding, label.as_bytes()).await;
            s.note(unbound);
            look_up!(s.exchange(headers));
        }
    }
    s.must(delete(Resource::Exchange(headers), false, true)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exchanges_and_bindings() {
    compare(bindings, &["different value for kind", "bindings: 3", "Some(\"internal\")"]).await;
}

/// A component with a note about one destination.
struct Relay(String);

impl Component for Relay {
    fn name(&self) -> &'static str {
        "outbox/shop"
    }

    fn namespace(&self) -> &'static str {
        "/"
    }

    fn readings(&self) -> Vec<Reading> {
        Vec::new()
    }

    fn notes(&self) -> Vec<Note> {
        vec![Note::new("The relay is stuck.").about(&self.0)]
    }
}

async fn routes(s: &mut Script) {
    let (topic, undeclared) = (&*on(1, "news.t"), &*on(1, "news.u"));
    let (near, far) = (&*on(1, "near"), &*on(2, "far"));
    let relay = Arc::new(Relay(far.to_owned()));
    s.brokers[0].components().register(&relay);
    s.must(exchange(topic, ExchangeKind::Fanout)).await;
    s.must(Request::DeclareQueue(near, plain())).await;
    s.must(Request::DeclareQueue(far, limited(1))).await;
    s.publish(far, "fills it").await;
    for (from, queue, key) in [(topic, near, ""), (ALL_TOPICS, far, "news.*")] {
        s.must(bind(from, queue, key)).await;
        for to in [
            Destination::Topic(topic),
            Destination::Topic(undeclared),
            Destination::Topic("sports"),
            Destination::Exchange(ALL_TOPICS, topic.as_bytes()),
            Destination::Exchange(topic, b""),
            Destination::Exchange("", far.as_bytes()),
            Destination::Queue(far),
            Destination::Queue("missing"),
        ] {
            s.trace(to, &[]).await;
            s.ask(Request::ExplainPublishing(to)).await;
        }
    }
    s.ask(Request::Show(Resource::Exchange(ALL_TOPICS))).await;
    s.must(Request::Explain(far, None)).await;
    s.must(Request::Explain("outbox/shop", None)).await;
    look_up!(s.is_topic_pattern("news.*"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explanations_cover_listeners() {
    compare(routes, &["routed to 2 queues", "is full (1 of 1", "relay is stuck"]).await;
}

async fn messages(s: &mut Script) {
    let (queue, transient, other) = (&*on(1, "q"), &*on(2, "t"), &*on(2, "other"));
    let mut retaining = plain();
    retaining.retain_ms = Some(3_600_000);
    s.must(Request::DeclareQueue(queue, retaining)).await;
    let options = QueueOptions { durable: false, ..QueueOptions::default() };
    s.must(Request::DeclareQueue(transient, options.into())).await;
    s.must(Request::DeclareQueue(other, plain())).await;
    s.publish(transient, "brief").await;
    s.browse(transient, None, 10).await;
    let mut ids = Vec::new();
    for payload in ["a", "b", "c", "d"] {
        ids.push(s.publish(queue, payload).await);
    }
    s.browse(queue, Some(ids[0]), 2).await;
    s.must(Request::Explain(queue, Some(ids[1]))).await;
    s.must(Request::Cancel(queue, vec![ids[1], ids[1]])).await;
    s.ask(Request::Explain(queue, Some(ids[1]))).await;
    s.must(Request::Move(queue, vec![ids[2]], Some(Destination::Queue(other)))).await;
    s.browse(other, None, 10).await;

    let options = SubscribeOptions { credit: 2, ..SubscribeOptions::default() };
    let subscription = s.client.subscribe(Subscribed::Queue(queue), options).await.unwrap();
    let first = s.client.next(subscription).await.unwrap();
    s.client.next(subscription).await.unwrap();
    s.browse(queue, None, 10).await;
    s.must(Request::Explain(queue, Some(ids[0]))).await;
    s.must(Request::Explain(queue, None)).await;
    s.must(change(queue, "paused", 1)).await;
    // A rewind includes the acks that precede it, although they have not been synced.
    s.client.ack(&first).unwrap();
    let fork = &*format!("{queue}/fork");
    for name in [queue, other, "missing"] {
        s.ask(Request::PreviewRewind(Resource::Queue(name), Since::Beginning)).await;
        s.ask(Request::Rewind(Resource::Queue(name), Since::Time(1))).await;
    }
    for name in [fork, fork, "$reserved", ""] {
        s.ask(Request::Fork(Resource::Queue(queue), Since::Beginning, name)).await;
    }
    s.browse(fork, None, 10).await;
    s.browse("missing", None, 10).await;
    duplicates(s, other).await;
}

async fn duplicates(s: &mut Script, queue: &str) {
    let to = s.session().destination(Destination::Queue(queue));
    let properties = &Properties { dedup_key: Some(b"key"), ..Properties::NONE };
    let level = ConfirmLevel::Committed;
    let message = Outgoing { to, properties, payload: b"once", level, is_durable: true };
    assert_eq!(s.session().routed().original_of(&message).await, None);
    let id = s.session().send(message).await.unwrap().id.unwrap();
    assert_eq!(s.session().routed().original_of(&message).await, Some((id, 1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn browsing_and_replay() {
    let expected =
        ["delivered to an unnamed client", "NoSuchMessage", "Messages(1)", "QueueExists"];
    compare(messages, &expected).await;
}

async fn denials(s: &mut Script) {
    let (queue, source) = (&*on(1, "q"), &*on(2, "x"));
    s.must(Request::DeclareQueue(queue, plain())).await;
    s.must(exchange(source, ExchangeKind::Headers)).await;
    s.must(Request::DeclareQueue(&on(0, "hidden"), plain())).await;
    let rule = BindingRule::Headers(HeaderFilter { mode: HeaderMode::All, headers: Vec::new() });
    let (from, to) = (Resource::Exchange(source), Resource::Queue(queue));
    s.must(Request::Bind(from, to, rule.clone())).await;
    s.must(Request::Bind(from, Resource::Queue(&on(0, "hidden")), rule.clone())).await;
    let id = s.publish(queue, "secret").await;
    let users: [&[(&str, Operation)]; 4] = [
        &[("unrelated", Operation::Inspect)],
        &[(queue, Operation::Inspect), (source, Operation::Inspect)],
        &[(source, Operation::Publish), (source, Operation::Consume)],
        &[(queue, Operation::Configure)],
    ];
    for grants in users {
        s.log_in(grants);
        for request in [
            Request::DeclareNamespace("other"),
            Request::DeclareQueue(queue, limited(1)),
            exchange(source, ExchangeKind::Direct),
            change(queue, "max_length", 1),
            Request::Bind(from, to, rule.clone()),
            Request::Unbind(from, to, rule.clone()),
            Request::Check(to),
            Request::Show(from),
            Request::Purge(queue),
            Request::Cancel(queue, vec![id]),
            Request::Explain(queue, None),
            Request::Explain(queue, Some(id)),
            Request::ExplainPublishing(Destination::Exchange(source, b"")),
            Request::Rewind(to, Since::Beginning),
            Request::Fork(to, Since::Beginning, source),
            delete(from, false, false),
        ] {
            s.ask(request).await;
        }
        s.browse(queue, None, 1).await;
        s.trace(Destination::Exchange(source, b""), &[]).await;
        look_up!(s.may_publish(Destination::Exchange(source, b"")));
        let labeled = s.session().bind_labeled((from, to, &rule), b"label").await;
        let set = s.session().set_policy(PolicyRule::new("policy", "")).await;
        let deleted = s.session().delete_policy("policy", true).await;
        s.note((labeled, set, deleted));

        // A queue of the session's own needs no permission, which only its shard knows.
        let own = QueueOptions { durable: false, exclusive: true, ..QueueOptions::default() };
        let own = s.client.declare_queue("", own).await.unwrap();
        look_up!(s.exchange_kind(source, BindTo::Queue(&own)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn narrow_permissions() {
    let expected = ["lacks the consume", "lacks the configure", "You lack the", "Some(Headers)"];
    compare(denials, &expected).await;
}

async fn quotas(s: &mut Script) {
    let limits = Limits { queues_per_namespace_max: 1, ..Limits::default() };
    s.brokers.iter().for_each(|broker| broker.set_limits(limits));
    let queue = &*on(1, "q");
    s.must(Request::DeclareQueue(queue, plain())).await;
    s.ask(Request::DeclareQueue(&on(1, "more"), plain())).await;
    s.ask(Request::Fork(Resource::Queue(queue), Since::Beginning, &on(1, "fork"))).await;
    look_up!(s.used_up(queue));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_is_named() {
    compare(quotas, &["quota of queues"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_on_another_shard_is_rejected_by_name() {
    let mut s = Script::new(courant::testing::shards(SHARDS), 0);
    let (queue, far) = (&*on(1, "q"), &*on(2, "far"));
    s.must(Request::DeclareQueue(queue, plain())).await;
    let fork = Request::Fork(Resource::Queue(queue), Since::Beginning, far);
    let refused = s.session().admin(fork).await.unwrap_err();
    assert_eq!(refused.refusal, Refusal::CrossShard, "{refused}");
    assert!(refused.sentence.contains("and its fork"), "{refused}");
    assert_eq!(s.brokers.iter().map(|broker| broker.queues().len()).sum::<usize>(), 1);
    close(&s.brokers).await;
}
