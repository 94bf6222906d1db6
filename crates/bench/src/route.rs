//! Benchmarks routing in the engine, without a broker.

use anyhow::{Context as _, Result, ensure};
use courant_engine::{
    Admission, BindTo, Effects, Engine, ExchangeKind, ExchangeOptions, Header, HeaderFilter,
    HeaderMode, Principal, Publish, QueueOptions, SessionId, Topology, Value,
};
use std::hint::black_box;
use std::sync::Arc;

struct Stage {
    engine: Engine,
    effects: Effects,
    session: SessionId,
}

impl Stage {
    fn new() -> Result<Stage> {
        let mut engine = Engine::default();
        let effects = Effects::default();
        engine.apply(&engine.opening(), &mut Effects::default());
        let session = engine.attach("/", Arc::new(Principal::unrestricted("bench")))?;
        Ok(Stage { engine, effects, session })
    }

    fn change(&mut self, request: Topology<'_>) -> Result<()> {
        let admitted = self.engine.admit_topology(self.session, request, &mut self.effects)?;
        if let Admission::Log(record) = admitted {
            self.engine.apply(&record, &mut self.effects);
        }
        self.effects.clear();
        Ok(())
    }
}

/// Finds the routes of so many messages, each by its own key or by a header, beside a hundred
/// bindings of the exchange.
pub fn find(messages: u64, kind: ExchangeKind) -> Result<()> {
    let mut stage = Stage::new()?;
    stage.change(Topology::DeclareExchange("x", ExchangeOptions::of(kind)))?;
    stage.change(Topology::DeclareQueue("q", QueueOptions::default()))?;
    let regions: Vec<_> = (0..100).map(|number| format!("r{number}")).collect();
    let header = |region| [Header { name: "region", value: Value::Text(region) }];
    for region in &regions {
        let key = if kind == ExchangeKind::Headers {
            let headers = header(region).to_vec();
            HeaderFilter { mode: HeaderMode::All, headers }.encode().context("too long")?
        } else {
            format!("orders.{region}.*.#").into_bytes()
        };
        stage.change(Topology::Bind { exchange: "x", to: BindTo::Queue("q"), key: &key })?;
    }
    let keys: Vec<_> = regions.iter().map(|region| format!("orders.{region}.new.paid")).collect();
    for ((region, key), _) in regions.iter().zip(&keys).cycle().zip(0..messages) {
        let (to, headers) = (Publish::Exchange("x", black_box(key.as_bytes())), header(region));
        let route = stage.engine.resolve_with(stage.session, to, Some(&headers))?;
        ensure!(route.reach() == 1, "a message found {} queues", route.reach());
    }
    Ok(())
}
