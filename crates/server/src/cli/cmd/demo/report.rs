//! The demo's output, as text or as one JSON object per event.

use std::fmt::Write as _;

use anyhow::Context;
use serde_json::json;

use super::shop::{ATTEMPTS_MAX, DECLINED_ORDER, QUEUE};
use crate::cli::folder_report::print_either;
use crate::cli::temporary_broker::TemporaryBroker;
use crate::{shell, visible};

/// The most characters that are shown of a message that is not an order.
const TEXT_CHARS_MAX: usize = 200;

/// The work of the shop.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) published: u64,
    pub(super) shipped: u64,
    pub(super) failed_attempts: u64,
}

/// Prints the events.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    pub(super) is_json: bool,
}

impl Report {
    pub(super) fn started(self, broker: &TemporaryBroker) -> anyhow::Result<()> {
        let directory = broker.directory().display().to_string();
        let text = format!(
            "Started a temporary broker in {directory}.\n\
             A shop publishes orders to the queue \"{QUEUE}\", and a worker ships them:\n\n"
        );
        print_either(self.is_json, &json!({"event": "started", "directory": directory}), &text)
    }

    pub(super) fn shipped(self, order: u64, item: &str, city: &str) -> anyhow::Result<()> {
        let text = format!("  order {order} shipped: {item} to {city}\n");
        print_either(self.is_json, &json!({"event": "shipped", "order": order}), &text)
    }

    pub(super) fn failed(self, order: u64, attempt: u16, error: &str) -> anyhow::Result<()> {
        let event = json!({"event": "failed", "order": order, "attempt": attempt, "error": error});
        let text = format!("  order {order} failed attempt {attempt} of {ATTEMPTS_MAX}: {error}\n");
        print_either(self.is_json, &event, &text)
    }

    pub(super) fn dead_lettered(self, order: u64) -> anyhow::Result<()> {
        let text = format!("  order {order} was dead-lettered to the queue \"{QUEUE}/dead\"\n");
        print_either(self.is_json, &json!({"event": "dead-lettered", "order": order}), &text)
    }

    /// Reports a message that is not an order.
    pub(super) fn received(self, body: &str) -> anyhow::Result<()> {
        let body: String = body.chars().take(TEXT_CHARS_MAX).collect();
        let text = format!("  received your message: {}\n", visible::one_line(&body));
        print_either(self.is_json, &json!({"event": "received", "body": body}), &text)
    }

    /// Prints the addresses and the commands to try.
    pub(super) fn ready(self, broker: &TemporaryBroker, is_endless: bool) -> anyhow::Result<()> {
        let [native, amqp, mqtt, http] =
            ["native", "amqp", "mqtt", "http"].map(|protocol| broker.address(protocol));
        let dashboard = format!("http://{http}/");
        let mut text = format!(
            "\nFurther orders are processed in the background.\n\n  \
             Dashboard  {dashboard}\n  \
             Clients    native {native}, AMQP {amqp}, MQTT {mqtt}\n\n\
             Try these commands in another terminal:\n"
        );
        // After `cargo run`, `uvx` or `npx`, the program is not on the PATH of another terminal.
        let program = std::env::current_exe().context("cannot find the courant executable")?;
        let mut commands = Vec::new();
        for (purpose, words) in [
            ("Find the failed order, and read why it failed", format!("dlq ls {QUEUE}")),
            (
                &*format!("Retry it. Order {DECLINED_ORDER} then ships"),
                format!("dlq redrive {QUEUE}"),
            ),
            ("Watch the queues", "top".to_owned()),
        ] {
            // The address is always given, because COURANT_ADDR may name a real broker.
            let command = format!("{} {words} --addr {native}", shell::path(&program));
            let _ = write!(text, "\n  # {purpose}\n  {command}\n");
            commands.push(command);
        }
        if is_endless {
            text.push_str("\nPress Ctrl-C to stop the broker and delete its data.\n");
        }
        let event = json!({
            "event": "ready", "dashboard": dashboard, "commands": commands,
            "native": native, "amqp": amqp, "mqtt": mqtt, "http": http,
        });
        print_either(self.is_json, &event, &(text + "\n"))
    }

    pub(super) fn ended(self, totals: Totals) -> anyhow::Result<()> {
        let Totals { published, shipped, failed_attempts } = totals;
        let event = json!({
            "event": "ended",
            "published": published, "shipped": shipped, "failed_attempts": failed_attempts,
        });
        let text = format!(
            "Stopped the broker and deleted its data. Orders published: {published}, shipped: \
             {shipped}. Failed attempts: {failed_attempts}.\n"
        );
        print_either(self.is_json, &event, &text)
    }
}
