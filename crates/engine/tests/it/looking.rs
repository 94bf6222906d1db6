//! Rounds through all queues, and the way of a message, for people who look.

use courant_engine::{
    Admission, BindTo, Effects, Engine, ExchangeKind, ExchangeOptions, Grant, Header, HeaderFilter,
    HeaderMode, Operation, Operations, Principal, Publish, QueueId, QueueOptions, QueuePolicies,
    Refusal, Round, SessionId, Topology, Value, access::Pattern,
};
use std::collections::BTreeMap;
use std::sync::Arc;

struct Bench {
    engine: Engine,
    session: SessionId,
}

impl Bench {
    fn new() -> Self {
        let mut engine = Engine::default();
        engine.apply(&engine.opening(), &mut Effects::default());
        let session = engine.attach("/", Arc::new(Principal::unrestricted("me"))).unwrap();
        Self { engine, session }
    }

    fn change(&mut self, change: Topology<'_>) {
        self.change_as(self.session, change);
    }

    fn change_as(&mut self, session: SessionId, change: Topology<'_>) {
        let mut effects = Effects::default();
        if let Admission::Log(record) =
            self.engine.admit_topology(session, change, &mut effects).unwrap()
        {
            self.engine.apply(&record, &mut effects);
        }
    }

    fn queue(&mut self, name: &str, options: QueueOptions) {
        self.change(Topology::DeclareQueue(name, options));
    }

    fn exchange(&mut self, name: &str, kind: ExchangeKind, alternate: Option<&str>) {
        let options = ExchangeOptions { alternate, ..ExchangeOptions::of(kind) };
        self.change(Topology::DeclareExchange(name, options));
    }

    fn bind(&mut self, exchange: &str, to: BindTo<'_>, key: &[u8]) {
        self.change(Topology::Bind { exchange, to, key });
    }

    /// All queues of a round, by name, in how many steps, and those that hold dead letters.
    fn round(&self) -> (Vec<String>, usize, Vec<String>) {
        let (mut names, mut steps, mut dead) = (BTreeMap::<QueueId, String>::new(), 0, Vec::new());
        let (mut round, mut has_more, mut order) = (Round::default(), true, Vec::new());
        while has_more {
            steps += 1;
            let mut seen = 0;
            has_more = self.engine.sample(&mut round, &mut |queue, letters| {
                seen += 1;
                names.insert(queue.id, queue.name.to_string());
                order.push(queue.name.to_string());
                dead.extend_from_slice(letters);
            });
            assert!(seen <= 1000, "a step looks at {seen}");
        }
        let mut dead: Vec<_> = dead.iter().map(|id| names[id].clone()).collect();
        dead.sort_unstable();
        dead.dedup();
        (order, steps, dead)
    }
}

#[test]
fn a_round_sees_every_queue_once_in_steps() {
    let mut bench = Bench::new();
    for number in 0..2500 {
        let durable = number % 3 > 0;
        bench.queue(&format!("q{number:04}"), QueueOptions { durable, ..QueueOptions::default() });
    }
    bench.change(Topology::DeclareNamespace("other"));
    let other = bench.engine.attach("other", Arc::new(Principal::unrestricted("me"))).unwrap();
    bench.change_as(other, Topology::DeclareQueue("first", QueueOptions::default()));
    let (order, steps, dead) = bench.round();
    let mut expected: Vec<_> = (0..2500).map(|number| format!("q{number:04}")).collect();
    expected.push("first".to_owned());
    assert_eq!(order, expected);
    assert_eq!((steps, dead), (4, Vec::new()));
}

#[test]
fn queues_with_dead_letters_are_known_and_a_delay_is_none() {
    let mut bench = Bench::new();
    let attempts = QueueOptions { max_attempts: Some(3), ..QueueOptions::default() };
    let passing = QueueOptions { message_ttl_ms: Some(1000), ..QueueOptions::default() };
    for name in ["a/dead", "b/dead", "graveyard", "work"] {
        bench.queue(name, QueueOptions::default());
    }
    bench.queue("a", attempts);
    bench.exchange("x", ExchangeKind::Fanout, None);
    bench.bind("x", BindTo::Queue("graveyard"), b"");
    for (name, options, to) in [("c", attempts, "exchange:x"), ("delay", passing, "queue:work")] {
        let mut policies = QueuePolicies::from(options);
        policies.dead_letter = Some(to.into());
        bench.change(Topology::DeclareQueueWith(name, &policies));
    }
    assert_eq!(bench.round().2, ["a/dead", "graveyard"]);
}

#[test]
fn the_way_of_a_message_names_the_bindings_that_lead_it_on() {
    let mut bench = Bench::new();
    for name in ["orders", "mail", "lost"] {
        bench.queue(name, QueueOptions::default());
    }
    bench.exchange("nobody", ExchangeKind::Fanout, None);
    bench.exchange("by-header", ExchangeKind::Headers, Some("nobody"));
    bench.exchange("shop", ExchangeKind::Topic, None);
    let filter = [Header { name: "vip", value: Value::Bool(true) }];
    let filter = HeaderFilter { mode: HeaderMode::All, headers: filter.to_vec() }.encode().unwrap();
    bench.bind("shop", BindTo::Queue("orders"), b"a.*");
    bench.bind("shop", BindTo::Queue("orders"), b"b.*");
    bench.bind("shop", BindTo::Exchange("by-header"), b"#");
    bench.bind("by-header", BindTo::Queue("mail"), &filter);
    bench.bind("nobody", BindTo::Queue("lost"), b"");
    let engine = std::cell::RefCell::new(&mut bench.engine);
    let somebody = |grants: Vec<Grant>| {
        let principal = Principal { grants: grants.into(), ..Principal::unrestricted("ann") };
        engine.borrow_mut().attach("/", Arc::new(principal)).unwrap()
    };
    let trace = |session, headers: &[Header<'_>]| {
        let trace = engine.borrow().trace(session, Publish::Exchange("shop", b"a.b"), headers)?;
        let step = |step: &courant_engine::ListedBinding| {
            let key = String::from_utf8_lossy(&step.key[..step.key.len().min(3)]).into_owned();
            format!("{} -{key}-> {}", step.exchange, step.to)
        };
        let queues: Vec<_> = trace.queues.iter().map(ToString::to_string).collect();
        Ok::<_, Refusal>((trace.steps.iter().map(step).collect::<Vec<_>>(), queues))
    };
    let (steps, queues) = trace(bench.session, &[]).unwrap();
    let all =
        ["shop -a.*-> orders", "shop -#-> by-header", "by-header --> nobody", "nobody --> lost"];
    assert_eq!(steps, all);
    assert_eq!(queues, ["orders", "lost"]);
    let vip = [Header { name: "vip", value: Value::Bool(true) }];
    assert_eq!(trace(bench.session, &vip).unwrap().1, ["orders", "mail"]);

    let grant = |pattern, operation| Grant {
        namespace: None,
        pattern: Pattern::new(pattern).unwrap(),
        operations: Operations::NONE.with(operation),
    };
    let grants = [grant("shop", Operation::Inspect), grant("mail", Operation::Inspect)];
    let (steps, queues) = trace(somebody(grants.into()), &vip).unwrap();
    assert_eq!((steps, queues), (Vec::new(), vec!["mail".to_owned()]));
    let refused = trace(somebody(vec![grant("mail", Operation::Inspect)]), &vip);
    assert_eq!(refused, Err(Refusal::NotAllowed));
}

#[test]
fn paging_through_queues_skips_every_internal_prefix() {
    let mut bench = Bench::new();
    let visible = ["!first", "#second", "a", "b", "c"];
    for name in visible {
        bench.queue(name, QueueOptions::default());
    }
    // Each prefix has more queues than one page looks at.
    for prefix in ["$delayed/", "$mqtt/session/", "$outbox/"] {
        for number in 0..1100 {
            let name = format!("{prefix}{number}");
            let record = bench.engine.declare_internal_in("/", &name).unwrap();
            bench.engine.apply(&record, &mut Effects::default());
        }
    }
    for count in [1, 2, 3, 5, 1000, usize::MAX] {
        let (mut names, mut after) = (Vec::new(), None::<String>);
        for page in 0.. {
            assert!(page <= visible.len(), "too many pages of {count}");
            let part = bench.engine.list_queues(bench.session, after.as_deref(), count).unwrap();
            assert!(part.items.len() <= count);
            names.extend(part.items.iter().map(|(name, _)| name.to_string()));
            let Some(more) = part.more else { break };
            after = Some(more.to_string());
        }
        assert_eq!(names, visible, "pages of {count}");
    }
}
