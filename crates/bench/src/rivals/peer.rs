//! Starts the other brokers that are installed, to measure them with the same load in the same run.
//! Each listens on a free loopback port and has its own data directory.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::rivals::amqp::{RABBITMQ, RABBITMQ_DURABLE};
use crate::rivals::durable::Durable;
use crate::rivals::jetstream::JETSTREAM;
use crate::rivals::mqtt::{MOSQUITTO, MOSQUITTO_DURABLE};
use crate::rivals::protocol::{NATS, Protocol, REDIS};
use crate::rivals::redis_stream::REDIS_STREAM;
use crate::rivals::relay::{self, RELAY};
use crate::rivals::server::{Server, binary, free_port};

/// What one is started for.
#[derive(Debug, Clone, Copy)]
pub struct Place<'a> {
    /// Where it is to listen.
    pub port: u16,
    /// Its own, and empty.
    pub folder: &'a Path,
    /// Whether messages are to be kept.
    pub is_durable: bool,
}

/// A broker that may be installed.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    /// What it speaks.
    pub protocol: Protocol,
    /// How it keeps messages, if it does.
    pub durable: Option<Durable>,
    /// Its program: on the PATH if it is only a name.
    program: &'static str,
    /// What makes it tell its version, in its first line.
    version: &'static [&'static str],
    /// The programs to start, the broker last.
    pub(crate) commands: fn(&Place<'_>) -> Result<Vec<Command>>,
}

/// All that are known.
pub const PEERS: &[Peer] = &[
    // Ourselves, as clients of RabbitMQ find us.
    Peer {
        protocol: Protocol { name: "courant amqp", ..RABBITMQ },
        durable: Some(RABBITMQ_DURABLE),
        program: OURSELVES,
        version: &[OURSELVES, "--version"],
        commands: |place| Ok(vec![courant(place, "--amqp")?]),
    },
    // And those of Mosquitto.
    Peer {
        protocol: Protocol { name: "courant mqtt", ..MOSQUITTO },
        durable: Some(MOSQUITTO_DURABLE),
        program: OURSELVES,
        version: &[OURSELVES, "--version"],
        commands: |place| Ok(vec![courant(place, "--mqtt")?]),
    },
    Peer {
        protocol: RELAY,
        durable: None,
        program: OURSELVES,
        version: &["echo", "part of rivals"],
        commands: |place| {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([relay::ARGUMENT, &place.port.to_string()]);
            Ok(vec![command])
        },
    },
    Peer {
        protocol: NATS,
        durable: Some(JETSTREAM),
        program: "nats-server",
        version: &["nats-server", "--version"],
        commands: |place| Ok(vec![nats(place)]),
    },
    Peer {
        protocol: REDIS,
        durable: Some(REDIS_STREAM),
        program: "redis-server",
        version: &["redis-server", "--version"],
        commands: |place| Ok(vec![redis(place)]),
    },
    Peer {
        protocol: RABBITMQ,
        durable: Some(RABBITMQ_DURABLE),
        program: RABBITMQ_PROGRAM,
        version: &["dpkg-query", "-W", "rabbitmq-server"],
        commands: rabbitmq,
    },
    Peer {
        protocol: MOSQUITTO,
        durable: Some(MOSQUITTO_DURABLE),
        program: "mosquitto",
        version: &["mosquitto", "-h"],
        commands: mosquitto,
    },
];

/// Debian's; the one on the PATH changes to another user first.
const RABBITMQ_PROGRAM: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";

/// Returns the `rabbitmq-server` script that `RABBITMQ_SERVER` names instead of Debian's.
fn other_rabbitmq() -> Option<PathBuf> {
    std::env::var_os("RABBITMQ_SERVER").map(PathBuf::from)
}

/// Stands for the binary that is measured.
const OURSELVES: &str = "";

pub(crate) fn courant(place: &Place<'_>, door: &str) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command.args(["serve", "--http", "off", "--log", "warn"]);
    if door != "--native" {
        command.args(["--native", &format!("127.0.0.1:{}", free_port()?)]);
    }
    for other in ["--amqp", "--mqtt"].iter().filter(|other| **other != door) {
        command.args([other, "off"]);
    }
    command.arg(door).arg(format!("127.0.0.1:{}", place.port));
    command.arg("--data").arg(place.folder.join("data"));
    Ok(command)
}

fn nats(place: &Place<'_>) -> Command {
    let mut command = Command::new("nats-server");
    command.args(["--addr", "127.0.0.1", "--port", &place.port.to_string()]);
    if place.is_durable {
        command.arg("--jetstream").arg("--store_dir").arg(place.folder);
    }
    command
}

fn redis(place: &Place<'_>) -> Command {
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--port", &place.port.to_string(), "--save", ""]);
    command.arg("--dir").arg(place.folder);
    let kept = ["--appendonly", "yes", "--appendfsync", "always"];
    command.args(if place.is_durable { &kept[..] } else { &["--appendonly", "no"] });
    command
}

fn rabbitmq(place: &Place<'_>) -> Result<Vec<Command>> {
    let mapper_port = free_port()?;
    let broker = rabbitmq_node(place, "peer@localhost", mapper_port, "")?;
    Ok(vec![port_mapper(mapper_port), broker])
}

/// Returns the path of the `rabbitmq-server` script.
pub(crate) fn rabbitmq_script() -> PathBuf {
    other_rabbitmq().unwrap_or_else(|| RABBITMQ_PROGRAM.into())
}

/// Returns the command for Erlang's port mapper. Without it, a node would start a mapper that
/// outlives the node.
pub(crate) fn port_mapper(port: u16) -> Command {
    let mut mapper = Command::new("epmd");
    mapper.env("ERL_EPMD_ADDRESS", "127.0.0.1").env("ERL_EPMD_PORT", port.to_string());
    mapper
}

/// Writes a node's configuration, which ends with `settings`, and returns the command to start it.
pub(crate) fn rabbitmq_node(
    place: &Place<'_>,
    name: &str,
    mapper_port: u16,
    settings: &str,
) -> Result<Command> {
    let folder = place.folder;
    let settings = format!("listeners.tcp.1 = 127.0.0.1:{}\n{settings}", place.port);
    std::fs::write(folder.join("rabbitmq.conf"), settings)?;
    std::fs::write(folder.join("plugins"), "")?;
    let mut broker = Command::new(rabbitmq_script());
    broker
        // Else a shell stays between the broker and us.
        .env("RUNNING_UNDER_SYSTEMD", "true")
        .env("ERL_EPMD_PORT", mapper_port.to_string())
        .env("ERL_EPMD_ADDRESS", "127.0.0.1")
        .env("HOME", folder)
        .env("RABBITMQ_NODENAME", name)
        .env("RABBITMQ_DIST_PORT", free_port()?.to_string())
        .env("RABBITMQ_CONFIG_FILE", folder.join("rabbitmq.conf"))
        .env("RABBITMQ_ENABLED_PLUGINS_FILE", folder.join("plugins"))
        .env("RABBITMQ_MNESIA_BASE", folder.join("data"))
        .env("RABBITMQ_LOG_BASE", folder.join("log"))
        .env("RABBITMQ_PID_FILE", folder.join("pid"))
        .env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}");
    Ok(broker)
}

fn mosquitto(place: &Place<'_>) -> Result<Vec<Command>> {
    let settings = place.folder.join("mosquitto.conf");
    // Without a limit of its own it drops what a fast publisher sends.
    let text = format!(
        "listener {} 127.0.0.1\nallow_anonymous true\npersistence {}\nlog_dest none\n\
         set_tcp_nodelay true\nmax_queued_messages 0\nmax_inflight_messages 0\n\
         persistence_location {}/\n",
        place.port,
        place.is_durable,
        place.folder.display()
    );
    std::fs::write(&settings, text)?;
    let mut command = Command::new("mosquitto");
    command.arg("-c").arg(settings);
    Ok(vec![command])
}

impl Peer {
    /// Returns true if this is Courant, measured over the protocol of another broker.
    pub fn is_courant(&self) -> bool {
        self.version.first() == Some(&OURSELVES)
    }

    /// Returns true if it is installed.
    #[must_use]
    pub fn is_installed(&self) -> bool {
        if self.program == OURSELVES {
            return true;
        }
        if let Some(script) = self.replacement() {
            return script.is_file();
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        // An absolute path replaces the folder.
        std::env::split_paths(&path).any(|folder| folder.join(self.program).is_file())
    }

    fn replacement(&self) -> Option<PathBuf> {
        other_rabbitmq().filter(|_| self.program == RABBITMQ_PROGRAM)
    }

    /// Returns its version, or the path of a program that is not the packaged one.
    pub fn version(&self) -> Result<String> {
        if let Some(script) = self.replacement() {
            return Ok(script.display().to_string());
        }
        let (program, arguments) = self.version.split_first().context("no program")?;
        let ourselves = binary()?;
        let program = if *program == OURSELVES { ourselves.as_path() } else { Path::new(program) };
        let output = Command::new(program).args(arguments).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text
            .lines()
            .next()
            .unwrap_or_default()
            .split_whitespace()
            .take(3)
            .collect::<Vec<_>>()
            .join(" "))
    }

    /// Starts it with its data inside `folder`.
    pub fn start(&self, folder: &Path, is_durable: bool) -> Result<Server> {
        Server::peer(folder, |port, folder| (self.commands)(&Place { port, folder, is_durable }))
            .with_context(|| format!("starting {}", self.protocol.name))
    }
}
