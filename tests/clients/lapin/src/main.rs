//! Publishes with confirms, and consumes, with lapin, whatever happens to the broker.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions,
    ConfirmSelectOptions, QueueDeclareOptions,
};
use lapin::types::FieldTable;
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};
use tokio::time::{sleep, timeout};

const COUNT: usize = 5000;
const QUEUE: &str = "lapin";
/// Confirms that are waited for together.
const WINDOW: usize = 100;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let port = std::env::args().nth(1).expect("a port");
    let (mut confirmed, mut seen) = (BTreeSet::new(), BTreeSet::new());
    while confirmed.len() < COUNT {
        let (_connection, channel) = connect(&port).await;
        // What was not confirmed is sent again, over another connection.
        let _ = publish(&channel, &mut confirmed).await;
    }
    while seen.len() < COUNT {
        let (_connection, channel) = connect(&port).await;
        let _ = consume(&channel, &mut seen).await;
    }
}

/// Waits for the broker, at most half a minute.
async fn connect(port: &str) -> (Connection, Channel) {
    let url = format!("amqp://guest:guest@127.0.0.1:{port}/%2f");
    for _ in 0..300 {
        if let Ok(connection) = Connection::connect(&url, ConnectionProperties::default()).await
            && let Ok(channel) = connection.create_channel().await
        {
            return (connection, channel);
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("the broker does not come back");
}

async fn publish(channel: &Channel, confirmed: &mut BTreeSet<usize>) -> lapin::Result<()> {
    let durable = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    channel.queue_declare(QUEUE.into(), durable, FieldTable::default()).await?;
    channel.confirm_select(ConfirmSelectOptions::default()).await?;
    let left: Vec<_> = (0..COUNT).filter(|number| !confirmed.contains(number)).collect();
    let options = BasicPublishOptions::default();
    let properties = BasicProperties::default().with_delivery_mode(2);
    for part in left.chunks(WINDOW) {
        let mut open = Vec::new();
        for number in part {
            let body = number.to_string();
            let sent = channel
                .basic_publish(
                    "".into(),
                    QUEUE.into(),
                    options,
                    body.as_bytes(),
                    properties.clone(),
                )
                .await?;
            open.push((*number, sent));
        }
        for (number, sent) in open {
            assert!(sent.await?.is_ack(), "{number} was refused");
            if confirmed.insert(number) && confirmed.len() == COUNT / 2 {
                println!("half");
            }
        }
    }
    Ok(())
}

async fn consume(channel: &Channel, seen: &mut BTreeSet<usize>) -> lapin::Result<()> {
    channel.basic_qos(50, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let consumer =
        channel.basic_consume(QUEUE.into(), "c".into(), options, FieldTable::default()).await;
    let mut consumer = consumer?;
    while seen.len() < COUNT {
        let next = timeout(Duration::from_secs(30), consumer.next()).await;
        let next = next.unwrap_or_else(|_| panic!("{} messages are lost", COUNT - seen.len()));
        let Some(delivery) = next else { return Ok(()) };
        let delivery = delivery?;
        let number = String::from_utf8_lossy(&delivery.data).parse().expect("a number");
        delivery.ack(BasicAckOptions::default()).await?;
        if seen.insert(number) && seen.len() == COUNT / 2 {
            println!("half");
        }
    }
    Ok(())
}
