//! The protocols on a home shard that does not own most names. The shards are in this process.

mod amqp;
mod grpc;
mod mqtt;
mod native;

use courant::Options;
use courant::cluster::shard_of;
use courant::testing::Network;
use courant_e2e::client::Client;
use courant_protocols::{AmqpOptions, HttpOptions, Listening, MqttOptions, NativeOptions};
use std::net::SocketAddr;
use tokio::runtime::Runtime;

const SHARDS: u16 = 4;

/// Linked brokers, with listeners on one of them.
struct Shards {
    native: Listening,
    amqp: Listening,
    mqtt: Listening,
    http: Listening,
    network: Network,
    runtime: Runtime,
}

impl Shards {
    /// Starts the shards. MQTT is on shard 0, and the other protocols are on `home`.
    fn start(home: usize) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_all().build().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], 0));
        let (native, amqp, mqtt, http, network) = runtime.block_on(async {
            let network = Network::new(SHARDS, Options::default());
            let (home, first) = (|| network.brokers[home].clone(), network.brokers[0].clone());
            let options = NativeOptions { address, ..NativeOptions::default() };
            let native = courant_protocols::native::listen(home(), options).await.unwrap();
            let options = AmqpOptions { address, ..AmqpOptions::default() };
            let amqp = courant_protocols::amqp::listen(home(), options).await.unwrap();
            let options = MqttOptions { address, ..MqttOptions::default() };
            let mqtt = courant_protocols::mqtt::listen(first, options).await.unwrap();
            let options = HttpOptions { address, ..HttpOptions::default() };
            let http = courant_protocols::http::listen(home(), options).await.unwrap();
            (native, amqp, mqtt, http, network)
        });
        Self { native, amqp, mqtt, http, network, runtime }
    }

    fn client(&self) -> Client {
        Client::connect(self.native.local_addr()).unwrap()
    }

    /// Takes all ready messages of a queue, and returns their bodies.
    fn drain(&self, queue: &str) -> Vec<String> {
        let messages = self.client().drain(queue).unwrap();
        messages.into_iter().map(|message| String::from_utf8(message.body).unwrap()).collect()
    }

    /// Stops a shard, which breaks its links.
    fn stop(&self, shard: usize) {
        self.runtime.block_on(self.network.brokers[shard].close()).unwrap();
    }
}

impl Drop for Shards {
    fn drop(&mut self) {
        for broker in &self.network.brokers {
            let _ = self.runtime.block_on(broker.close());
        }
    }
}

/// Returns a name that begins with `stem` and belongs to a shard.
fn name_on(stem: &str, shard: u16) -> String {
    let mut names = (0..10_000).map(|number| format!("{stem}-{number}"));
    names.find(|name| shard_of("/", name, SHARDS) == shard).unwrap()
}
