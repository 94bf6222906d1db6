//! The topics, queues and schedules that the load uses.
//!
//! With several shards, each shard owns three topics. The queues of the first are on the same
//! shard, those of the second are on two others, and the third reaches its kept queue as a dead
//! letter from another shard. Each shard also owns a schedule that publishes to the next shard.

use crate::cluster::shards::name_on;

/// The kept messages expire after six hours, so a day of clock skew must not affect them.
const KEPT_TTL_MS: u64 = 21_600_000;
/// How long a message waits before it becomes a dead letter.
const EXPIRING_TTL_MS: u64 = 200;
const EVERY_SECOND: &str = "*%20*%20*%20*%20*%20*";

/// A topic, and the two queues that must receive each of its messages.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) topic: String,
    /// The queue that is consumed during the faults.
    pub(super) live: String,
    /// The queue that is consumed only at the end.
    pub(super) kept: String,
    /// The queue whose dead letters go to `kept`. Without one, `kept` is bound to the topic.
    pub(super) expiring: Option<String>,
    /// The topic through which the dead letters pass.
    dead_topic: Option<String>,
    /// One bit for each shard that a confirm waits for.
    pub(super) shards: u16,
}

impl Route {
    fn new(topic: String, live: String, kept: String, shards: u16) -> Self {
        Self { topic, live, kept, expiring: None, dead_topic: None, shards }
    }

    /// Returns true if a publish spans several shards, so that it is not atomic.
    pub(super) fn is_split(&self) -> bool {
        self.shards.count_ones() > 1
    }

    fn declarations(&self) -> Vec<String> {
        let Self { topic, live, kept, .. } = self;
        let mut commands = vec![
            format!("DECLARE topic:{topic}"),
            format!("DECLARE queue:{live}"),
            format!("DECLARE queue:{kept} message_ttl:{KEPT_TTL_MS}"),
            format!("BIND exchange:{topic} queue:{live}"),
        ];
        let mut dead_letter = format!("queue:{kept}");
        if let Some(through) = &self.dead_topic {
            commands.push(format!("DECLARE topic:{through}"));
            commands.push(format!("BIND exchange:{through} queue:{kept}"));
            dead_letter = format!("topic:{through}");
        }
        if let Some(queue) = &self.expiring {
            commands.push(format!(
                "DECLARE queue:{queue} message_ttl:{EXPIRING_TTL_MS} dead_letter:{dead_letter}"
            ));
        }
        let second = self.expiring.as_ref().unwrap_or(kept);
        commands.push(format!("BIND exchange:{topic} queue:{second}"));
        commands
    }
}

/// A schedule that runs every second, and the queue that it publishes to.
#[derive(Debug)]
pub(super) struct Ticker {
    pub(super) schedule: String,
    pub(super) queue: String,
}

/// Everything that the load uses.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) shards: u16,
    pub(super) routes: Vec<Route>,
    pub(super) tickers: Vec<Ticker>,
}

impl Layout {
    pub(super) fn new(shards: u16) -> Self {
        let (mut routes, mut tickers) = (Vec::new(), Vec::new());
        for shard in 0..shards {
            let name = |stem: &str, step: u16| name_on(stem, (shard + step) % shards, shards);
            let bit = |step: u16| 1_u16 << ((shard + step) % shards);
            routes.push(Route::new(name("load", 0), name("live", 0), name("kept", 0), bit(0)));
            tickers.push(Ticker { schedule: name("ticks", 0), queue: name("ticks", 1) });
            if shards == 1 {
                break;
            }
            let (live, kept) = (name("fan-live", 1), name("fan-kept", 2));
            routes.push(Route::new(name("fan", 0), live, kept, bit(0) | bit(1) | bit(2)));
            let (live, kept) = (name("dead-live", 0), name("dead-kept", 2));
            routes.push(Route {
                expiring: Some(name("expiring", 1)),
                dead_topic: (shard % 2 == 1).then(|| name("letters", 3)),
                ..Route::new(name("dead", 0), live, kept, bit(0) | bit(1))
            });
        }
        Self { shards, routes, tickers }
    }

    /// Returns one bit for each shard.
    pub(super) fn all_shards(&self) -> u16 {
        u16::MAX >> (16 - self.shards)
    }

    /// Returns the commands that declare everything. Each can be repeated after a failure.
    pub(super) fn declarations(&self) -> Vec<String> {
        let mut commands: Vec<_> = self.routes.iter().flat_map(Route::declarations).collect();
        for Ticker { schedule, queue } in &self.tickers {
            commands.push(format!("DECLARE queue:{queue}"));
            commands.push(format!(
                "DECLARE schedule:{schedule} cron:{EVERY_SECOND} to:queue:{queue} missed:all"
            ));
        }
        commands
    }
}
