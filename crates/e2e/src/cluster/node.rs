//! One node of a cluster: its addresses, its data directory, and its process while it runs.
//!
//! The output of all runs is appended to one log file. The public fields take effect at the next
//! start.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::binary;
use crate::broker::site::{Addresses, PASSWORD, authorization};
use crate::curl::Answer;
use crate::http::Http;
use crate::watch::wait_until;

/// How long a node may take to start, stop or become ready on a busy machine.
pub const WITHIN: Duration = Duration::from_mins(1);

/// How long a node may take to respond to a request that it serves itself.
const LOCAL_WITHIN: Duration = Duration::from_secs(3);

/// The secret that all nodes share by default.
pub const SECRET: &str = "a-test-secret-of-at-least-32-characters-0123456789";

/// A node. Its process is killed when it is dropped.
#[derive(Debug)]
pub struct Node {
    /// The listeners for clients.
    pub addresses: Addresses,
    /// The value of `--cluster-address`.
    pub cluster_address: SocketAddr,
    /// The value of `--cluster-peers`. Without peers, the node starts standalone.
    pub peers: Vec<SocketAddr>,
    /// Returns the name under which the nodes know a cluster address. By default, it has none.
    pub name_of: fn(&SocketAddr) -> String,
    /// The contents of the secret file.
    pub secret: String,
    /// The data directory.
    pub data: PathBuf,
    /// The contents of the configuration file.
    pub configuration: String,
    /// The user that [`Node::call`] logs in as, with the password [`PASSWORD`].
    pub user: Option<String>,
    /// Further arguments of `courant serve`.
    pub arguments: Vec<String>,
    /// Further environment variables. The last value of a name wins.
    pub environment: Vec<(String, String)>,
    /// The binary to run.
    pub binary: PathBuf,
    /// A command that replaces itself with the binary, such as `nsenter` with its options.
    pub wrapper: Vec<String>,
    directory: PathBuf,
    child: Option<Child>,
    is_paused: bool,
}

impl Node {
    /// Prepares a node in `directory`. It listens on five consecutive ports from `port`.
    pub fn new(directory: &Path, ip: IpAddr, port: u16) -> Result<Self> {
        fs::create_dir_all(directory)?;
        let at = |offset: u16| SocketAddr::new(ip, port + offset);
        Ok(Self {
            addresses: Addresses { native: at(0), http: at(1), amqp: at(2), mqtt: at(4) },
            cluster_address: at(3),
            peers: Vec::new(),
            name_of: SocketAddr::to_string,
            secret: format!("{SECRET}\n"),
            data: directory.join("data"),
            configuration: String::new(),
            user: None,
            arguments: Vec::new(),
            environment: vec![("COURANT_DRAIN".to_owned(), "0ms".to_owned())],
            binary: binary::path()?,
            wrapper: Vec::new(),
            directory: directory.to_owned(),
            child: None,
            is_paused: false,
        })
    }

    /// Returns the cluster address as the status shows it.
    pub fn name(&self) -> String {
        (self.name_of)(&self.cluster_address)
    }

    /// Sets an environment variable for the following starts.
    pub fn set(&mut self, name: &str, value: &(impl ToString + ?Sized)) {
        self.unset(name);
        self.environment.push((name.to_owned(), value.to_string()));
    }

    /// Removes an environment variable that [`Node::set`] added.
    pub fn unset(&mut self, name: &str) {
        self.environment.retain(|(other, _)| other != name);
    }

    /// Makes the node forward its connections, as it does during an upgrade.
    pub fn forward_connections(&mut self) {
        self.set("COURANT_CLUSTER_KEEP_CONNECTIONS", "false");
    }

    /// Like [`Node::set`], for a variable that only a testing build reads.
    pub fn set_testing(&mut self, name: &str, value: &(impl ToString + ?Sized)) -> Result<()> {
        self.binary = binary::testing()?;
        self.set(name, value);
        Ok(())
    }

    /// Makes the next starts listen on an address other than the cluster address, and returns it.
    pub fn listen_elsewhere(&mut self) -> SocketAddr {
        let address = SocketAddr::new(self.cluster_address.ip(), self.cluster_address.port() + 2);
        self.set("COURANT_CLUSTER_LISTEN", &address);
        address
    }

    /// Returns true if the status lists a problem with this text.
    pub fn reports(&self, text: &str) -> bool {
        self.status().is_ok_and(|status| status["problems"].to_string().contains(text))
    }

    /// Starts the process without waiting for it.
    pub fn spawn(&mut self) -> Result<()> {
        ensure!(!self.is_alive(), "node {} is already running", self.cluster_address);
        let mut command = match self.wrapper.split_first() {
            Some((program, options)) => {
                let mut command = Command::new(program);
                command.args(options).arg(&self.binary);
                command
            }
            None => Command::new(&self.binary),
        };
        command.arg("serve").arg("--data").arg(&self.data);
        let Addresses { native, amqp, mqtt, http } = self.addresses;
        let listeners =
            [("--native", native), ("--amqp", amqp), ("--mqtt", mqtt), ("--http", http)];
        for (flag, address) in listeners {
            if !self.arguments.iter().any(|it| it == flag) {
                command.arg(flag).arg(address.to_string());
            }
        }
        if !self.configuration.is_empty() {
            command.arg("--config").arg(self.private_file("courant.toml", &self.configuration)?);
        }
        if !self.peers.is_empty() {
            let peers: Vec<_> = self.peers.iter().map(self.name_of).collect();
            command.arg("--cluster-peers").arg(peers.join(","));
            command.arg("--cluster-address").arg(self.name());
            command.arg("--cluster-secret-file").arg(self.private_file("secret", &self.secret)?);
        }
        command.args(&self.arguments).envs(self.environment.iter().cloned());
        self.note("start");
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().with_context(|| format!("cannot start {command:?}"))?);
        self.is_paused = false;
        Ok(())
    }

    /// Replaces the configuration, and waits until the running node has reloaded it.
    pub fn reload(&mut self, configuration: String) -> Result<()> {
        self.private_file("courant.toml", &configuration)?;
        self.configuration = configuration;
        let reloads = || self.log().matches("configuration: reloaded").count();
        let before = reloads();
        self.signal(Signal::HUP)?;
        let reloaded = super::poll(WITHIN, || (reloads() > before).then_some(()));
        reloaded.context("the node did not reload its configuration")
    }

    /// Starts the process, and waits until it serves `/livez`.
    pub fn start(&mut self) -> Result<()> {
        self.spawn()?;
        self.wait_for("/livez")
    }

    /// Waits until the node is a voter that has caught up and reaches a serving leader.
    pub fn wait_ready(&mut self) -> Result<()> {
        self.wait_for("/readyz/cluster")
    }

    /// Returns true if `/readyz/cluster` returns 200.
    pub fn is_ready(&self) -> bool {
        self.is_ok("/readyz/cluster")
    }

    /// Sends SIGKILL, and waits until the process is gone. It does nothing if none is running.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
            self.note("killed");
        }
    }

    /// Sends SIGTERM, and waits for exit status 0.
    pub fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let status = self.wait_exit()?;
        ensure!(status.success(), "SIGTERM ended the node with {status}\n{}", self.log_tail());
        Ok(())
    }

    /// Waits until the process exits by itself.
    pub fn wait_exit(&mut self) -> Result<ExitStatus> {
        wait_until(WITHIN, &mut || !self.is_alive());
        let status = self.exit_status();
        status.with_context(|| format!("the node did not exit\n{}", self.log_tail()))
    }

    /// Returns the exit status of a process that has exited, unless [`Node::kill`] ended it.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok()?
    }

    /// Freezes the process with SIGSTOP.
    pub fn pause(&mut self) -> Result<()> {
        self.is_paused = true;
        self.signal(Signal::STOP)
    }

    /// Continues a frozen process.
    pub fn resume(&mut self) -> Result<()> {
        self.is_paused = false;
        self.signal(Signal::CONT)
    }

    /// Sends a signal without waiting.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.pid().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        self.note(&format!("signal {}", signal.as_raw()));
        Ok(kill_process(pid.context("the node is not running")?, signal)?)
    }

    /// Kills the process, and empties the data directory.
    pub fn wipe(&mut self) -> Result<()> {
        self.kill();
        self.note("wiped");
        let entries = match fs::read_dir(&self.data) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        // The directory itself stays, because it may be a mount point.
        for entry in entries.collect::<Result<Vec<_>, _>>()? {
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(fs::File::open(&self.data)?.sync_all()?)
    }

    /// Returns true if the process exists, even if it is frozen.
    pub fn is_alive(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Returns true if the process exists and is not frozen.
    pub fn is_running(&mut self) -> bool {
        !self.is_paused && self.is_alive()
    }

    /// Returns the ID of the last process, unless it was killed.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the largest resident size that the process has had, in bytes.
    pub fn peak_resident_bytes(&self) -> Result<u64> {
        let pid = self.pid().context("the node is not running")?;
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = line.and_then(|line| line.split_whitespace().next()).context("no VmHWM")?;
        Ok(kib.parse::<u64>()? * 1024)
    }

    /// Returns the user and system time of the process, including threads that have ended.
    pub fn cpu_time(&self) -> Result<Duration> {
        let pid = self.pid().context("the node is not running")?;
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let fields = stat.rsplit_once(')').context("no process name")?.1.split_whitespace();
        let ticks: u64 = fields.skip(11).take(2).map(str::parse::<u64>).sum::<Result<_, _>>()?;
        // Linux reports these times in hundredths of a second.
        Ok(Duration::from_millis(ticks * 10))
    }

    /// Opens an HTTP connection that logs in as [`Node::user`].
    pub fn http(&self) -> Result<Http> {
        let mut http = Http::connect(self.addresses.http)?;
        if let Some(user) = &self.user {
            http.headers += &authorization(user, PASSWORD);
        }
        Ok(http)
    }

    /// Sends one HTTP request, such as `GET /v1/queues`.
    pub fn call(&self, request: &str, body: &str) -> Result<Answer> {
        self.http()?.call(request, body)
    }

    /// Returns the JSON of `GET /v1/cluster`.
    pub fn status(&self) -> Result<Value> {
        let answer = self.get_local("/v1/cluster")?;
        ensure!(answer.status == 200, "/v1/cluster returned {}: {}", answer.status, answer.body);
        Ok(serde_json::from_str(&answer.body)?)
    }

    /// Returns true if the node reports itself as the leader, and is ready.
    pub fn is_leader(&self) -> bool {
        let address = self.name();
        self.status().is_ok_and(|status| status["leader"] == address.as_str()) && self.is_ready()
    }

    /// Returns the path of the file with the output of all runs.
    pub fn log_path(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// Returns the output of all runs.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// Returns the last lines of the output, under a heading.
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(30)..].join("\n");
        format!("--- node {} ({})\n{tail}", self.cluster_address, self.log_path().display())
    }

    /// Appends a line about the harness's own action to the log file.
    pub fn note(&self, action: &str) {
        if let Ok(mut log) = OpenOptions::new().create(true).append(true).open(self.log_path()) {
            let _ = log.write_all(format!("--- {action}\n").as_bytes());
        }
    }

    fn private_file(&self, name: &str, text: &str) -> Result<PathBuf> {
        use std::os::unix::fs::OpenOptionsExt as _;
        let path = self.directory.join(name);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&path)?.write_all(text.as_bytes())?;
        Ok(path)
    }

    fn get_local(&self, path: &str) -> Result<Answer> {
        let mut http = self.http()?;
        http.set_timeout(LOCAL_WITHIN)?;
        http.call(&format!("GET {path}"), "")
    }

    fn is_ok(&self, path: &str) -> bool {
        self.get_local(path).is_ok_and(|answer| answer.status == 200)
    }

    pub(crate) fn wait_for(&mut self, path: &str) -> Result<()> {
        let is_done = super::poll(WITHIN, || (!self.is_alive() || self.is_ok(path)).then_some(()));
        if !self.is_alive() {
            bail!("the node exited with {:?}\n{}", self.exit_status(), self.log_tail());
        }
        is_done.with_context(|| {
            let status = self.status().map_or_else(|error| error.to_string(), |it| it.to_string());
            format!("{path} did not return 200 in {WITHIN:?}: {status}\n{}", self.log_tail())
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
