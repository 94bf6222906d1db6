//! The clients of the ordinary workloads.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::rivals::redis_stream::REDIS_STREAM;

pub(crate) trait Clients {
    /// Repeats the operation for a time, and returns the latency of each in microseconds.
    fn run(&mut self, time: Duration) -> Result<Vec<u64>>;
}

/// A process with pika or Paho.
pub(crate) struct Python(Child);

impl Python {
    /// The ports are those of the publisher and of the consumer.
    pub(crate) fn start(workload: &str, ports: [u16; 2]) -> Result<Python> {
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("ordinary_clients.py"), workload]);
        command.args(ports.map(|it| it.to_string()));
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        child.map(Python).context("cannot start python3")
    }
}

impl Clients for Python {
    fn run(&mut self, time: Duration) -> Result<Vec<u64>> {
        let pipes = self.0.stdin.as_mut().zip(self.0.stdout.as_mut());
        let (input, output) = pipes.context("the client has no pipes")?;
        writeln!(input, "{}", time.as_secs_f64())?;
        let line = BufReader::new(output).lines().next().context("the client has failed")??;
        line.split(' ').map(|it| Ok(it.parse()?)).collect()
    }
}

impl Drop for Python {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// 200 connections, each of which has one unconfirmed 256-byte message. One thread serves them in
/// turn.
pub(super) struct Publishers {
    connections: Vec<BufReader<TcpStream>>,
    request: Vec<u8>,
    /// The start of each line of a confirm.
    confirm: &'static [&'static str],
}

impl Publishers {
    pub(super) fn connect(address: SocketAddr, is_redis: bool) -> Result<Publishers> {
        let (mut connections, mut request, body) = (Vec::new(), Vec::new(), [b'x'; 256]);
        for _ in 0..200 {
            let stream = TcpStream::connect(address)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(Duration::from_secs(30)))?;
            let mut connection = BufReader::new(stream);
            if !is_redis {
                connection.get_mut().write_all(b"CONNECT {}\nDECLARE queue:bench\n")?;
                expect(&mut connection, &["OK", "OK"])?;
            }
            connections.push(connection);
        }
        if is_redis {
            (REDIS_STREAM.publish)(&mut request, &body);
        } else {
            request = [b"PUB queue:bench 256\n", &body[..], b"\n"].concat();
        }
        Ok(Publishers {
            connections,
            request,
            confirm: if is_redis { &["$", ""] } else { &["OK"] },
        })
    }
}

fn expect(connection: &mut BufReader<TcpStream>, starts: &[&str]) -> Result<()> {
    for start in starts {
        let line = connection.lines().next().context("the broker closed the connection")??;
        ensure!(line.starts_with(start), "the broker replied with {line:?}");
    }
    Ok(())
}

impl Clients for Publishers {
    fn run(&mut self, time: Duration) -> Result<Vec<u64>> {
        let (start, mut latencies) = (Instant::now(), Vec::new());
        let mut sent_at = vec![None::<Instant>; self.connections.len()];
        loop {
            let is_last = start.elapsed() >= time;
            for (connection, sent_at) in self.connections.iter_mut().zip(&mut sent_at) {
                if let Some(sent_at) = sent_at {
                    expect(connection, self.confirm)?;
                    latencies.push(sent_at.elapsed().as_micros().try_into()?);
                }
                if !is_last {
                    *sent_at = Some(Instant::now());
                    connection.get_mut().write_all(&self.request)?;
                }
            }
            if is_last {
                return Ok(latencies);
            }
        }
    }
}
