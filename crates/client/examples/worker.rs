//! Publishes an order and handles it, until Ctrl-C. It connects to the broker in `COURANT_URL`.

#![allow(clippy::print_stdout, reason = "the example prints")]

use courant_client::{Client, Json, NewMessage, Options, QueueSettings, Reject, shutdown_signal};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Order {
    id: u32,
    address: Option<String>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(Options::from_env()?).await?;
    let orders = client.declare_queue("orders", QueueSettings::new().max_attempts(5)).await?;

    let order = Order { id: 17, address: Some("1 Main Street".to_owned()) };
    client.publish(&orders, NewMessage::json(&order)?.dedup_key(b"order-17")).await?;

    let worker = client.worker(&orders).concurrency(8).until(shutdown_signal()?);
    worker
        .run(async |Json(order): Json<Order>| {
            let address = order.address.ok_or(Reject::new("no address"))?;
            println!("shipping order {} to {address}", order.id);
            Ok(())
        })
        .await?;
    Ok(())
}
