//! Sends datagrams at a fixed rate, and checks that each is published or counted as dropped.

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;

use crate::broker::site::{ADMIN, Site};
use crate::broker::udp;
use crate::figures::Figures;
use crate::watch::wait_until;

/// The rate that the broker has to publish.
const GOAL: f64 = 200_000.0;
const PAYLOAD_BYTES: usize = 256;

/// The options of the benchmark.
#[derive(Args, Clone, Copy, Debug)]
pub struct Plan {
    /// Datagrams per second to send. The sender may not reach this
    #[arg(long, default_value_t = 220_000)]
    pub rate: u64,
    /// Duration of each workload
    #[arg(long, default_value_t = 5)]
    pub seconds: u64,
}

/// Sends to a topic without subscribers and to a durable queue, one message per datagram.
pub fn run(plan: &Plan) -> Result<Figures> {
    let mut figures = Figures::default();
    for to in ["topic:t", "queue:q"] {
        let site = Site::start(&format!("udp.address = '127.0.0.1:0'\nudp.user = '{ADMIN}'"));
        site.declare(&format!("DECLARE {to}"));
        let socket = udp::sender(1, udp::address(&mut site.text(ADMIN))?)?;
        let datagram = format!("PUB {to} {PAYLOAD_BYTES}\n{}\n", "x".repeat(PAYLOAD_BYTES));
        let (start, mut sent) = (Instant::now(), 0);
        while start.elapsed().as_secs() < plan.seconds {
            let due = u64::try_from(start.elapsed().as_millis())? * plan.rate / 1000;
            if sent >= due {
                std::thread::sleep(Duration::from_micros(200));
            }
            let end = due.min(sent + 1000);
            while sent < end {
                socket.send(datagram.as_bytes())?;
                sent += 1;
            }
        }
        let seconds = start.elapsed().as_secs_f64();
        let published = || site.count("courant_udp_published_total");
        let dropped = || site.count("courant_udp_dropped_total");
        wait_until(Duration::from_secs(10), || published() + dropped() == sent);
        let rate = site.metric("courant_udp_published_total") / seconds;
        figures.count(format!("{to}: sent"), sent, None);
        figures.goal(format!("{to}: published per second"), rate, "", GOAL);
        figures.count(format!("{to}: dropped and counted"), dropped(), None);
        figures.count(
            format!("{to}: not counted"),
            sent.abs_diff(published() + dropped()),
            Some(0),
        );
        figures.add(format!("{to}: CPU time"), site.metric("courant_cpu_seconds_total"), "s", None);
    }
    Ok(figures)
}
