//! A bystander that needs only one shard must not wait for another one that has stopped.
//!
//! Meanwhile, a listener keeps binding temporary queues of other shards to auto-delete exchanges of
//! the bystander's shard, which gives that shard work that does depend on the others.

use serde::{Deserialize, Serialize};

use super::Stage;
use crate::client::{Client, Endpoint, Lost, Reply};
use crate::host::{below, now_ms, sleep_ms};
use crate::plan::Draw;
use crate::rules::{Rule, UNRELATED_MS_MAX};
use crate::trace;
use crate::world::World;

const PAUSE_MS: u64 = 500;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Script {
    endpoint: Endpoint,
    shard: u16,
    prefix: String,
    listener: Endpoint,
    exchanges: u64,
    /// The prefixes of the listener's queues, for each of its rounds.
    pub(super) rounds: Vec<[String; 2]>,
}

impl Script {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        let shard = draw.shard();
        let shards = [draw.shard_except(shard), shard];
        Self {
            endpoint: draw.endpoint(),
            shard,
            prefix: draw.prefix(shard),
            listener: draw.endpoint(),
            exchanges: 2 + draw.below(3),
            rounds: vec![shards.map(|it| draw.prefix(it)); 10],
        }
    }

    /// Binds two queues to all exchanges, and deletes one after the other.
    async fn listen(&self, client: &mut Client, round: usize) -> Result<(), Lost> {
        let name = |(index, prefix)| format!("queue:{prefix}/listener.{round}.{index}");
        let queues: Vec<_> = self.rounds[round].iter().enumerate().map(name).collect();
        for queue in &queues {
            client.request(&format!("DECLARE {queue} durable:no")).await?;
            for number in 0..self.exchanges {
                let exchange = format!("exchange:{}/events.{round}.{number}", self.prefix);
                client.request(&format!("DECLARE {exchange} kind:fanout auto_delete:yes")).await?;
                client.request(&format!("BIND {exchange} {queue}")).await?;
            }
        }
        for queue in &queues {
            client.request(&format!("DELETE {queue}")).await?;
            sleep_ms(below(2 * PAUSE_MS)).await;
        }
        Ok(())
    }

    /// Starts as an application does.
    async fn probe(&self, world: &World, client: &mut Client) -> Result<(), Lost> {
        let name = format!("{}/bystander", self.prefix);
        for line in [
            format!("DECLARE exchange:{name} kind:fanout auto_delete:yes"),
            format!("DECLARE queue:{name}"),
            format!("BIND exchange:{name} queue:{name}"),
        ] {
            let start_ms = now_ms();
            let reply = client.request(&line).await;
            let has_suffered =
                now_ms() > start_ms + UNRELATED_MS_MAX || !reply.as_ref().is_ok_and(Reply::is_ok);
            let stopped = world.incidents.only_stopped_shard_since(start_ms);
            if let Some(shard) = stopped.filter(|it| has_suffered && ![0, self.shard].contains(it))
            {
                let problem = format!("{line} has waited for the unrelated shard {shard}");
                trace::fail(Rule::Liveness, &problem);
            }
            reply?;
        }
        Ok(())
    }
}

pub(super) async fn run(stage: &Stage, script: &Script) {
    let listen = async {
        for round in 0..script.rounds.len() {
            let mut client = Client::connect(stage.world, script.listener, "listener").await;
            let _ = script.listen(&mut client, round).await;
        }
        stage.finish_steps().await;
    };
    let stand_by = async {
        loop {
            let mut client = Client::connect(stage.world, script.endpoint, "bystander").await;
            client.shards = 1 | 1 << script.shard;
            while script.probe(stage.world, &mut client).await.is_ok() {
                sleep_ms(PAUSE_MS).await;
            }
        }
    };
    tokio::select! {
        () = listen => {}
        () = stand_by => {}
    }
}
