//! A schedule that runs every second must publish one message for each second.

use serde::{Deserialize, Serialize};

use super::Stage;
use crate::client::{Operator, field};
use crate::host::{now_ms, sleep_ms};
use crate::plan::{Draw, Feature};
use crate::rules::Rule;
use crate::trace;
use crate::world::faults::FaultKind;

/// How long the schedule runs after the faults, so that it makes up for the missed runs.
const CATCH_UP_MS: u64 = 3_000;
/// The further time for each second that it has run. The missed runs follow one another.
const RUN_MS_MAX: u64 = 200;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Script {
    schedule: String,
    queue: String,
    server: usize,
}

impl Script {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        let (own, target) = (draw.shard(), draw.shard());
        let (schedule, queue) =
            (format!("{}/clock", draw.prefix(own)), format!("{}/ticks", draw.prefix(target)));
        Self { schedule, queue, server: draw.server() }
    }
}

pub(super) async fn run(stage: &Stage, Script { schedule, queue, server }: &Script) {
    let mut operator = Operator::new(stage.world, *server, "scheduler");
    operator.require(&format!("DECLARE queue:{queue}")).await;
    let options = format!("cron:*%20*%20*%20*%20*%20* to:queue:{queue} body:tick missed:all");
    operator.require(&format!("DECLARE schedule:{schedule} {options}")).await;
    let start_ms = now_ms();
    stage.finish_steps().await;
    sleep_ms(CATCH_UP_MS + (now_ms() - start_ms) / 1000 * RUN_MS_MAX).await;
    let seconds = (now_ms() - start_ms) / 1000;
    operator.request(&format!("DELETE schedule:{schedule}")).await;
    let ticks = operator.list_messages(queue).await;
    let due = |it: &crate::client::Delivery| field(&it.fields, "timestamp")?.parse::<u64>().ok();
    let times: Vec<_> = ticks.iter().filter_map(due).collect();
    let clock_steps = stage.world.incidents.count(FaultKind::ClockStep);
    let is_next = |one: &u64, next: &u64| match clock_steps {
        0 => one + 1000 == *next,
        1 => one < next,
        // Two steps can add up to more than three hours, after which a schedule starts over.
        _ => one != next,
    };
    if let Some([one, next]) = times.array_windows().find(|[one, next]| !is_next(one, next)) {
        trace::fail(Rule::Safety, &format!("{schedule} has run for {one}, and then for {next}"));
    }
    if clock_steps == 0 && (times.len() as u64) + 1 < seconds {
        let count = times.len();
        trace::fail(
            Rule::Safety,
            &format!("{schedule} has run {count} times in {seconds} seconds"),
        );
    }
    if !times.is_empty() {
        trace::reach(Feature::Schedules);
    }
}
