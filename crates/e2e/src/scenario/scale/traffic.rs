//! Compares the broker's CPU time per message when traffic is spread over many objects and when it
//! uses only one. All queues, topics, wildcard subscriptions and connections exist throughout.
//!
//! Both cases use the same connections and the same number of messages per write, and each message
//! has one recipient. The limit is based on the cost of a message through a single queue.
//!
//! - *queues*: one publisher sends durable messages to each queue in turn, and a few consumers ack.
//! - *topics*, *wildcards*: one publisher sends to live subscribers. It cycles through all topics,
//!   or through as many keys of one exchange, each of which matches a different pattern.
//! - *connections*: each connection in turn publishes and consumes one message on its own queue.
//!   The baseline is a few connections that share one queue.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use courant_wire::Limits;
use courant_wire::text::{DecodedReply, Reply, decode_reply};
use indicatif::ProgressBar;

use crate::client::{ANSWER_WITHIN, Client, ClientError};
use crate::figures::Figures;
use crate::scenario::scale::connections::raise_descriptors;
use crate::scenario::scale::{Plan, call_all, measure, share_out};
use crate::server::{Launch, Server};
use crate::traffic::Consumer;

/// What a message costs where there are many, as a multiple of one where there is one.
const TIMES_MAX: f64 = 2.0;
const CONSUMERS: usize = 10;
/// Subscriptions of one connection.
const SUBSCRIPTIONS: usize = 1000;
/// Connections that are written to before the first is read.
const GROUP: usize = 50;
/// Live messages that are not read yet: more of them might be dropped.
const AHEAD_MAX: usize = 10_000;
/// How often each of them publishes.
const ROUNDS: usize = 10;
/// A message is measured so often; the middle one counts.
const TIMES: usize = 3;
const BODY: &str = "0123456789012345678901234567890123456789012345678901234567890123";

/// Processor time of a message, in microseconds.
type Each = f64;

pub(super) fn run(
    plan: &Plan,
    data: &Path,
    progress: &ProgressBar,
    figures: &mut Figures,
) -> Result<()> {
    raise_descriptors(plan.connections + plan.topics / SUBSCRIPTIONS * 2 + 3 * CONSUMERS + GROUP)?;
    // Those that wait for their turn are not to be pinged meanwhile.
    let server = Launch::new(data)?.with("COURANT_NATIVE_PING_EVERY", &"1h").start()?;
    let address = server.address()?;
    let mut client = Client::connect(address)?;
    client.lines("DECLARE exchange:keys kind:topic\nDECLARE exchange:key kind:topic")?;

    progress.set_message("declare");
    let one = Many { queues: vec![String::from("one")], topics: 1 };
    let queue = |number| format!("many.{number:06}");
    let many = Many { queues: (0..plan.busy_queues).map(queue).collect(), topics: plan.topics };
    declare(&one, address)?;
    declare(&many, address)?;
    progress.set_message("connect");
    let peer = |number| Peer::new(address, &queue(number % plan.busy_queues));
    let peers = (0..plan.connections).map(peer).collect::<Result<Vec<_>>>()?;
    let few = (0..GROUP).map(|_| Peer::new(address, "one")).collect::<Result<Vec<_>>>()?;
    progress.set_message("traffic");
    figures.count("queues with traffic", plan.busy_queues as u64, None);
    figures.count("topics and wildcards with traffic", plan.topics as u64, None);
    figures.count("connections with traffic", plan.connections as u64, None);

    let judged = !plan.any_time;
    let rounds = plan.connections / GROUP * ROUNDS;
    let (mut few, mut peers) =
        (RoundTrips { peers: few, rounds }, RoundTrips { peers, rounds: ROUNDS });
    show(("connections", judged), in_turn(&server, &mut few, &mut peers)?, None, figures);
    few.peers.iter_mut().chain(&mut peers.peers).try_for_each(Peer::rest)?;
    let [one_queue, all] =
        in_turn(&server, &mut one.queues(plan, address)?, &mut many.queues(plan, address)?)?;
    show(("queues", judged), [one_queue, all], None, figures);
    for (what, kind) in [("topics", "topic"), ("wildcards", "key")] {
        let mut first = one.live(plan, address, kind)?;
        let costs = in_turn(&server, &mut first, &mut many.live(plan, address, kind)?)?;
        show((what, judged), costs, Some(one_queue), figures);
    }
    drop(peers);
    server.stop()?;
    Ok(())
}

/// What a message costs through one and through many, and how it compares: with one, and with the
/// bound on all, a message through one queue.
fn show(
    (what, is_judged): (&str, bool),
    [one, many]: [Each; 2],
    queue: Option<Each>,
    figures: &mut Figures,
) {
    let most = is_judged.then_some(TIMES_MAX);
    figures.add(format!("a message, one of {what}"), one, "us", None);
    figures.add(format!("a message, many {what}"), many, "us", None);
    let bound = most.filter(|_| queue.is_none());
    figures.add(format!("many {what}, times one"), many / one.max(1e-9), "x", bound);
    if let Some(queue) = queue {
        let times = many / queue.max(1e-9);
        figures.add(format!("many {what}, times one queue"), times, "x", most);
    }
}

/// Traffic that can be repeated.
trait Load {
    /// How many messages it is.
    fn messages(&self) -> usize;

    fn run(&mut self) -> Result<()>;
}

/// What a message of each costs: the middle one of several measurements in turn, since a machine is
/// not always equally fast.
fn in_turn(server: &Server, one: &mut dyn Load, many: &mut dyn Load) -> Result<[Each; 2]> {
    let mut all = [Vec::new(), Vec::new()];
    for _ in 0..TIMES {
        all[0].push(measure(server, || one.run())?.cpu);
        all[1].push(measure(server, || many.run())?.cpu);
    }
    let messages = [one.messages(), many.messages()];
    let middle = |(mut costs, messages): (Vec<Duration>, usize)| {
        costs.sort_unstable();
        #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
        let messages = messages as f64;
        costs.get(TIMES / 2).copied().unwrap_or_default().as_secs_f64() * 1e6 / messages
    };
    let [one, many] = all;
    Ok([(one, messages[0]), (many, messages[1])].map(middle))
}

/// What there is, one or many.
struct Many {
    queues: Vec<String>,
    topics: usize,
}

fn declare(many: &Many, address: SocketAddr) -> Result<()> {
    let queues = many.queues.iter().map(|queue| format!("DECLARE queue:{queue}\n"));
    let topics = (0..many.topics).map(|topic| format!("DECLARE topic:t{topic:06}\n"));
    share_out(address, &queues.chain(topics).collect::<Vec<_>>())
}

impl Many {
    /// Durable messages to all queues in turn; each is taken and acked.
    fn queues(&self, plan: &Plan, address: SocketAddr) -> Result<Queued> {
        let all = self.queues.len();
        let mut consumers = Vec::new();
        for first in 0..CONSUMERS {
            let mut own = self.queues.iter().skip(first % all).step_by(CONSUMERS.min(all));
            let queue = own.next().context("fewer queues than consumers")?;
            let mut consumer = Consumer::new(address, &format!("queue:{queue}"), 1000)?;
            own.try_for_each(|queue| consumer.subscribe(&format!("queue:{queue}"), 1000))?;
            consumers.push(consumer);
        }
        let line = |number: usize| {
            format!("PUB queue:{} {}\n{BODY}\n", self.queues[number % all], BODY.len())
        };
        let commands = (0..plan.messages).map(line).collect();
        Ok(Queued { consumers, publisher: Client::connect(address)?, commands })
    }

    /// Messages to all topics in turn, or to all keys; each has one live subscriber.
    fn live(&self, plan: &Plan, address: SocketAddr, what: &str) -> Result<Live> {
        let exchange = if self.topics == 1 { "key" } else { "keys" };
        let mut readers = Vec::new();
        let numbers: Vec<_> = (0..self.topics).collect();
        for own in numbers.chunks(SUBSCRIPTIONS) {
            let subscribe = |number: &usize| match what {
                "topic" => format!("SUB topic:t{number:06} mode:live\n"),
                _ => format!("SUB exchange:{exchange} key:k{number:06}.*.%23 mode:live\n"),
            };
            let mut reader = Client::connect(address)?;
            call_all(&mut reader, &own.iter().map(subscribe).collect::<Vec<_>>())?;
            readers.push((reader, own.len()));
        }
        let line = |number: usize| {
            let number = number % self.topics;
            match what {
                "topic" => format!("PUB topic:t{number:06} {}\n{BODY}\n", BODY.len()),
                _ => format!(
                    "PUB exchange:{exchange} key:k{number:06}.of.all {}\n{BODY}\n",
                    BODY.len()
                ),
            }
        };
        let turns = (plan.messages / self.topics).max(1);
        let commands = (0..turns * self.topics).map(line).collect();
        Ok(Live { readers, publisher: Client::connect(address)?, commands, turns })
    }
}

/// A publisher, and consumers that ack.
struct Queued {
    consumers: Vec<Consumer>,
    publisher: Client,
    commands: Vec<String>,
}

impl Load for Queued {
    fn messages(&self) -> usize {
        self.commands.len()
    }

    fn run(&mut self) -> Result<()> {
        let left = AtomicUsize::new(self.commands.len());
        std::thread::scope(|scope| {
            let take = |consumer| take_all(consumer, &left);
            let taking: Vec<_> =
                self.consumers.iter_mut().map(|one| scope.spawn(move || take(one))).collect();
            call_all(&mut self.publisher, &self.commands)?;
            for thread in taking {
                thread.join().unwrap_or_else(|_| bail!("a consumer panicked"))?;
            }
            Ok(())
        })
    }
}

/// A publisher, and live subscribers.
struct Live {
    /// Each with the number of its subscriptions.
    readers: Vec<(Client, usize)>,
    publisher: Client,
    commands: Vec<String>,
    /// How often each subscription gets a message.
    turns: usize,
}

impl Load for Live {
    fn messages(&self) -> usize {
        self.commands.len()
    }

    fn run(&mut self) -> Result<()> {
        let taken = AtomicUsize::new(0);
        let (readers, turns) = (&mut self.readers, self.turns);
        std::thread::scope(|scope| {
            let taken = &taken;
            let reading = scope.spawn(move || -> Result<()> {
                for _ in 0..turns {
                    for (reader, count) in &mut *readers {
                        for _ in 0..*count {
                            reader.message()?;
                            taken.fetch_add(1, Ordering::SeqCst);
                        }
                    }
                }
                Ok(())
            });
            for (sent, part) in
                (0..).step_by(AHEAD_MAX / 2).zip(self.commands.chunks(AHEAD_MAX / 2))
            {
                let is_ahead = || taken.load(Ordering::SeqCst) + AHEAD_MAX / 2 < sent;
                while is_ahead() && !reading.is_finished() {
                    std::thread::sleep(Duration::from_micros(100));
                }
                call_all(&mut self.publisher, part)?;
            }
            reading.join().unwrap_or_else(|_| bail!("a reader panicked"))
        })
    }
}

/// Takes and acks until nothing is left for any of the consumers.
fn take_all(consumer: &mut Consumer, left: &AtomicUsize) -> Result<()> {
    while left.load(Ordering::SeqCst) > 0 {
        match consumer.take_within(Duration::from_millis(20)) {
            Ok(message) => {
                consumer.ack(message.handle.context("a delivery without msg_id")?)?;
                left.fetch_sub(1, Ordering::SeqCst);
            }
            Err(ClientError::Late(..)) => consumer.send_acks()?,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(consumer.finish()?)
}

/// Connections of which each publishes a message and takes one in every round.
struct RoundTrips {
    peers: Vec<Peer>,
    rounds: usize,
}

impl Load for RoundTrips {
    fn messages(&self) -> usize {
        self.rounds * self.peers.len()
    }

    fn run(&mut self) -> Result<()> {
        for _ in 0..self.rounds {
            for group in self.peers.chunks_mut(GROUP) {
                group.iter_mut().try_for_each(Peer::publish)?;
                group.iter_mut().try_for_each(Peer::take)?;
            }
        }
        Ok(())
    }
}

/// A connection that publishes to a queue and takes from it, one message at a time.
struct Peer {
    socket: TcpStream,
    input: Vec<u8>,
    /// The ACK of the last message, and the next PUB.
    output: Vec<u8>,
    publish: String,
}

impl Peer {
    fn new(address: SocketAddr, queue: &str) -> Result<Self> {
        let mut socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(ANSWER_WITHIN))?;
        socket.write_all(b"CONNECT {\"verbose\":false}\n")?;
        let subscribe = format!("SUB queue:{queue} sub_id:s req:s credit:1 visibility:3600000\n");
        socket.write_all(subscribe.as_bytes())?;
        let publish = format!("PUB queue:{queue} durable:no {}\n{BODY}\n", BODY.len());
        let mut peer = Self { socket, input: Vec::new(), output: Vec::new(), publish };
        let is_subscribed =
            |input: &[u8]| input.ends_with(b"\n") && input.windows(5).any(|part| part == b"req:s");
        while !is_subscribed(&peer.input) {
            peer.read()?;
        }
        peer.input.clear();
        Ok(peer)
    }

    fn read(&mut self) -> Result<()> {
        let mut buffer = [0; 1024];
        let count = self.socket.read(&mut buffer)?;
        ensure!(count > 0, "the broker closed it after {:?}", String::from_utf8_lossy(&self.input));
        self.input.extend_from_slice(&buffer[..count]);
        Ok(())
    }

    fn publish(&mut self) -> Result<()> {
        self.output.extend_from_slice(self.publish.as_bytes());
        self.socket.write_all(&self.output)?;
        self.output.clear();
        Ok(())
    }

    fn take(&mut self) -> Result<()> {
        loop {
            match decode_reply(&self.input, &Limits::DEFAULT) {
                DecodedReply::Incomplete { .. } => {}
                DecodedReply::Reply { reply: Reply::Msg { fields, .. }, consumed } => {
                    let handle = fields.handle().context("a delivery without msg_id")?;
                    writeln!(self.output, "ACK msg_id:{handle}")?;
                    self.input.drain(..consumed);
                    return Ok(());
                }
                other => bail!("{other:?} came instead of a message"),
            }
            self.read()?;
        }
    }

    /// Acks the last message, and takes no more; it stays connected.
    fn rest(&mut self) -> Result<()> {
        self.output.extend_from_slice(b"UNSUB sub_id:s\n");
        self.socket.write_all(&self.output)?;
        Ok(())
    }
}
