//! MQTT devices publish readings and their status, and a monitor with a persistent session listens.
//!
//! - An acknowledged message reaches the monitor. At `QoS` 2 it does so once, and at `QoS` 1 a
//!   repeat is flagged, unless the device has sent it again.
//! - A will is published if the device drops its connection, and not if it disconnects or stays.
//! - The retained status of a device that is connected in the end is its last "online" message.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Stage;
use crate::client::mqtt::{Message, MqttClient};
use crate::client::{Lost, check_patience};
use crate::host::{now_ms, sleep_ms};
use crate::plan::{Draw, Feature};
use crate::rules::Rule;
use crate::trace;
use crate::world::faults::FaultKind;

/// How long a cluster holds the will of a client that it has disconnected, and a margin.
const HELD_WILL_MS: u64 = 16_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Script {
    monitor_server: usize,
    monitor_qos: u8,
    has_wills: bool,
    retains: bool,
    pub(super) devices: Vec<Device>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Device {
    server: usize,
    is_v5: bool,
    is_persistent: bool,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Step {
    Publish { qos: u8 },
    Wait { ms: u64 },
    Disconnect,
    Drop,
}

impl Script {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        let step = |draw: &mut Draw| match draw.below(20) {
            0 => Step::Disconnect,
            1 => Step::Drop,
            2..8 => Step::Wait { ms: draw.below(300) },
            _ => Step::Publish { qos: draw.pick(&[1, 2]) },
        };
        let device = |draw: &mut Draw| Device {
            server: draw.server(),
            is_v5: draw.chance(50),
            is_persistent: draw.chance(50),
            steps: (0..10 + draw.below(30)).map(|_| step(draw)).collect(),
        };
        Self {
            monitor_server: draw.server(),
            monitor_qos: draw.pick(&[1, 2]),
            has_wills: draw.has(Feature::Wills),
            retains: draw.has(Feature::RetainedMessages),
            devices: (0..=draw.below(2)).map(|_| device(draw)).collect(),
        }
    }
}

/// How often the monitor may get a message, not counting flagged repeats.
#[derive(Debug, Clone, Copy)]
struct Expected {
    least: usize,
    most: usize,
}

struct Running<'a> {
    stage: &'a Stage,
    script: &'a Script,
    device: &'a Device,
    name: String,
    client: MqttClient,
    /// The number of connections that the device has tried.
    connections: u32,
    expected: BTreeMap<String, Expected>,
    /// The acknowledged readings, in order.
    readings: Vec<String>,
    /// The wills of the connections that have sent DISCONNECT during a fault, each with its time.
    clean_ends: Vec<(String, u64)>,
}

impl Running<'_> {
    fn status(&self, state: &str) -> Message {
        let (topic, body) = (
            format!("devices/{}/status", self.name),
            format!("{}.{state}{}", self.name, self.connections),
        );
        Message { topic, body, qos: 1, is_retained: self.script.retains, is_duplicate: false }
    }

    fn expect_will(&mut self, least: usize, most: usize) {
        if self.script.has_wills {
            self.expected.insert(self.status("offline").body, Expected { least, most });
        }
    }

    /// Connects unless the device is connected, and reports that it is online.
    async fn connect(&mut self) {
        let start_ms = now_ms();
        while !self.client.is_connected() {
            self.connections += 1;
            // A broker that stops can publish a will both before and after its restart.
            self.expect_will(0, usize::MAX);
            let will = self.script.has_wills.then_some(self.status("offline"));
            if self.client.try_connect(will.as_ref()).await.is_err() {
                self.client.pause(start_ms).await;
                continue;
            }
            let (online, id) = (self.status("online"), self.client.next_packet_id());
            let is_acked = self.client.publish(&online, id).await == Ok(true);
            self.expected.insert(online.body, Expected { least: is_acked.into(), most: 1 });
            if !is_acked {
                self.client.abandon();
            }
        }
    }

    /// Publishes a reading. A persistent session sends it again after a reconnect.
    async fn publish(&mut self, qos: u8) {
        let (topic, body) = (
            format!("devices/{}/data", self.name),
            format!("{}.{}", self.name, self.expected.len()),
        );
        let mut message = Message { topic, body, qos, is_retained: false, is_duplicate: false };
        let (id, mut attempts) = (self.client.next_packet_id(), 0);
        let is_acked = loop {
            self.connect().await;
            attempts += 1;
            match self.client.publish(&message, id).await {
                Err(Lost) if self.device.is_persistent => message.is_duplicate = true,
                outcome => break outcome == Ok(true),
            }
        };
        while is_acked
            && qos == 2
            && self.client.release(id).await.is_err()
            && self.device.is_persistent
        {
            self.connect().await;
        }
        let most = if qos == 2 { 1 } else { attempts };
        self.expected.insert(message.body.clone(), Expected { least: is_acked.into(), most });
        self.readings.extend(is_acked.then_some(message.body));
    }

    /// Ends the connection. Only without a fault nearby is it certain what the broker has noticed.
    async fn leave(&mut self, is_clean: bool) {
        let start_ms = now_ms();
        if !self.client.is_connected() || self.client.ping().await.is_err() {
            return;
        }
        if is_clean {
            self.client.disconnect();
        } else {
            self.client.abandon();
        }
        sleep_ms(200).await;
        let incidents = &self.stage.world.incidents;
        let delays =
            |it: FaultKind| it.ends_brokers() || it.is_alarm() || it == FaultKind::SlowDisk;
        if !incidents.has_any_since(start_ms, delays) {
            self.expect_will((!is_clean).into(), (!is_clean).into());
        } else if is_clean {
            self.clean_ends.push((self.status("offline").body, start_ms));
        }
    }

    async fn run_steps(&mut self) {
        for step in &self.device.steps {
            match *step {
                Step::Publish { qos } => self.publish(qos).await,
                Step::Wait { ms } => sleep_ms(ms).await,
                Step::Disconnect => self.leave(true).await,
                Step::Drop => self.leave(false).await,
            }
        }
    }

    /// Ensures that the device is connected, after which it must stay so.
    async fn stay_online(&mut self) {
        // A node needs a moment to notice that it has lost its stream.
        sleep_ms(1_000).await;
        while self.client.ping().await.is_err() {
            self.connect().await;
        }
        self.expect_will(0, 0);
    }

    fn missing<'a>(&'a self, received: &[Message]) -> Option<&'a String> {
        let is_missing = |it: &(&String, &Expected)| {
            it.1.least > 0 && received.iter().all(|got| got.body != *it.0)
        };
        self.expected.iter().find(is_missing).map(|it| it.0)
    }

    fn check(&self, received: &[Message]) {
        for (body, Expected { most, .. }) in &self.expected {
            let copies = received.iter().filter(|it| it.body == *body);
            let count = copies.filter(|it| !it.is_duplicate || it.qos == 2).count();
            if count > *most {
                trace::fail(
                    Rule::Safety,
                    &format!("the monitor has got {body} {count} times without a flag"),
                );
            }
            if count > 0 && body.contains("offline") {
                trace::reach(Feature::Wills);
            }
        }
        for (will, ms) in &self.clean_ends {
            let (world, server) = (self.stage.world, self.device.server);
            let may_be_lost =
                world.incidents.may_disconnect(world.server_of(server), *ms, |_| true);
            if !may_be_lost && received.iter().any(|it| it.body == *will) {
                trace::fail(Rule::Equality, &format!("{will} has followed a DISCONNECT"));
            }
        }
        let online = self.status("online");
        let last = received.iter().rfind(|it| it.topic == online.topic && !it.is_duplicate);
        let has_seen = received.iter().any(|it| it.body == online.body && !it.is_duplicate);
        if let Some(last) =
            last.filter(|it| self.script.retains && has_seen && it.body != online.body)
        {
            trace::fail(Rule::Safety, &format!("{} has followed {}", last.body, online.body));
        }
        let arrival = |body: &String| received.iter().position(|it| it.body == *body);
        if !self.readings.iter().map(arrival).is_sorted() {
            trace::fail(
                Rule::Safety,
                &format!("the readings of {} have changed their order", self.name),
            );
        }
    }
}

/// Keeps the monitor connected, and receiving.
async fn listen(monitor: &mut MqttClient) -> ! {
    loop {
        if monitor.listen().await.is_err() {
            monitor.connect().await;
        }
    }
}

pub(super) async fn run(stage: &Stage, script: &Script) {
    let world = stage.world;
    let mut monitor = MqttClient::new(world, "monitor", script.monitor_server, true, true);
    while monitor.subscribe("devices/#", script.monitor_qos).await.is_err() {
        monitor.connect().await;
    }
    let start =
        |(index, device): (usize, &'_ Device)| (format!("device{index}"), index, device.clone());
    let mut devices = Vec::new();
    for (name, index, Device { server, is_v5, is_persistent, .. }) in
        script.devices.iter().enumerate().map(start)
    {
        let client = MqttClient::new(world, &name, server, is_v5, is_persistent);
        let (connections, expected, readings, clean_ends) = Default::default();
        devices.push(Running {
            stage,
            script,
            device: &script.devices[index],
            name,
            client,
            connections,
            expected,
            readings,
            clean_ends,
        });
    }
    let work = async {
        join_all(devices.iter_mut().map(Running::run_steps)).await;
        stage.finish_steps().await;
        join_all(devices.iter_mut().map(Running::stay_online)).await;
        let may_hold_wills =
            script.has_wills && world.incidents.has_any_since(0, FaultKind::ends_brokers);
        sleep_ms(if may_hold_wills { HELD_WILL_MS } else { 1_000 }).await;
    };
    tokio::select! {
        biased;
        () = work => {}
        never = listen(&mut monitor) => never,
    }
    let start_ms = now_ms();
    while let Some(body) = devices.iter().find_map(|it| it.missing(monitor.inbox.make_contiguous()))
    {
        if now_ms() > start_ms + crate::rules::PATIENCE_MS {
            trace::fail(Rule::Safety, &format!("the monitor has not got {body}"));
        }
        let _ = tokio::time::timeout(std::time::Duration::from_secs(1), listen(&mut monitor)).await;
    }
    for device in &devices {
        device.check(monitor.inbox.make_contiguous());
    }
    if script.retains {
        check_retained(stage, &devices).await;
    }
    monitor.disconnect();
    for device in &mut devices {
        device.client.disconnect();
    }
}

async fn check_retained(stage: &Stage, devices: &[Running<'_>]) {
    let mut reader = MqttClient::new(stage.world, "reader", 0, false, false);
    while reader.subscribe("devices/+/status", 1).await.is_err() {
        reader.connect().await;
    }
    let start_ms = now_ms();
    while reader.inbox.len() < devices.len() {
        check_patience(stage.world, start_ms, || "a retained status is missing".to_owned());
        let _ = tokio::time::timeout(std::time::Duration::from_secs(1), reader.listen()).await;
    }
    for online in devices.iter().map(|it| it.status("online")) {
        let retained = reader.inbox.iter().find(|it| it.topic == online.topic && it.is_retained);
        if retained.is_none_or(|it| it.body != online.body) {
            trace::fail(
                Rule::Safety,
                &format!("{retained:?} is retained instead of {}", online.body),
            );
        }
    }
    trace::reach(Feature::RetainedMessages);
    reader.disconnect();
}
