//! Runs shell commands in a temporary directory, where they can reach only the test's own broker
//! and webhook endpoint.
//!
//! The environment selects the addresses, `PATH` contains only [`PROGRAMS`], and a command that
//! names any other address or an absolute path fails the test before it runs.

use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use courant_e2e::binary;
use courant_e2e::cli::{self, Ended, Running};
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use fancy_regex::Regex;
use rustix::process::Signal;

/// The programs that a page can run, besides `courant` and the shell's built-in commands.
const PROGRAMS: [&str; 8] = ["bash", "cat", "chmod", "curl", "gzip", "mkdir", "openssl", "sed"];

/// The system directories that the pages use, and the parts of the sandbox that replace them.
const DIRECTORIES: [(&str, &str); 4] = [
    ("/etc/courant", ""),
    ("/etc/mosquitto", ""),
    ("/var/lib/courant", "/courant-data"),
    ("/backups", "/backups"),
];

/// A broker that listens on this address gets a free port. A client cannot connect to it.
const NO_PORT: &str = "127.0.0.1:0";

/// The host name in the pages' examples.
const HOST: &str = "broker.example.com";

/// The address of the webhook endpoint in the pages' examples.
const ENDPOINT: &str = "127.0.0.1:8080";

/// The password of every user, which is also its placeholder in the pages.
const PASSWORD: &str = "PASSWORD";

struct Broker {
    process: Running,
    native: SocketAddr,
    http: SocketAddr,
}

pub(super) struct Sandbox {
    broker: Option<Broker>,
    /// The `cd` and `export` commands so far, which are repeated before each later command.
    shell_state: Vec<String>,
    root: tempfile::TempDir,
    /// The test's own listener, which replaces [`ENDPOINT`].
    endpoint: Endpoint,
}

impl Sandbox {
    pub(super) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let bin = root.path().join("bin");
        std::fs::create_dir(&bin).unwrap();
        symlink(binary::path().unwrap(), bin.join("courant")).unwrap();
        let path = std::env::var_os("PATH").unwrap();
        for program in PROGRAMS {
            let mut candidates = std::env::split_paths(&path).map(|it| it.join(program));
            // Only the pages that run a missing program fail.
            if let Some(found) = candidates.find(|it| it.is_file()) {
                symlink(found, bin.join(program)).unwrap();
            }
        }
        let endpoint = Endpoint::start(|_| Response::status(204));
        Self { broker: None, shell_state: Vec::new(), root, endpoint }
    }

    /// Appends `text` to a file, or replaces its contents.
    pub(super) fn write(&self, file: &str, text: &str, append: bool) {
        assert!(!text.contains("[otel]"), "the broker would connect to a collector: {text}");
        let path = self.root.path().join(self.with_own_directories(file));
        assert!(path.starts_with(self.root.path()), "{file} is outside the sandbox");
        let old = if append { std::fs::read_to_string(&path).unwrap() } else { String::new() };
        let text = text.replace(ENDPOINT, &self.endpoint.address().to_string());
        std::fs::write(path, old + &self.with_own_directories(&text)).unwrap();
    }

    /// Stops the previous broker, runs a `courant serve` command, and waits until it is ready.
    pub(super) fn serve(&mut self, line: &str) {
        self.stop();
        let process = self.start(&line.replacen("courant serve", "exec courant serve", 1));
        let ready = |protocol: &str| loop {
            let Some(text) = process.line().unwrap() else { break None };
            if let Some(rest) = text.strip_prefix(&format!("{protocol} door ready on ")) {
                break rest.split(' ').next()?.trim_end_matches(':').parse().ok();
            }
        };
        let Some((native, http)) = ready("native").zip(ready("http")) else {
            panic!("the broker did not start: {:?}", process.end());
        };
        self.broker = Some(Broker { process, native, http });
    }

    pub(super) fn stop(&mut self) {
        if let Some(Broker { process, .. }) = self.broker.take() {
            process.signal(Signal::TERM).unwrap();
            process.end().and_then(Ended::success).unwrap();
        }
    }

    /// Runs a command until it exits.
    pub(super) fn run(&mut self, line: &str) -> Ended {
        let mut process = self.start(line);
        if line.starts_with("courant user hash") {
            process.feed(PASSWORD.as_bytes()).unwrap();
        }
        if line.starts_with("cd ") || line.starts_with("export ") {
            self.shell_state.push(line.to_owned());
        }
        process.end().unwrap()
    }

    fn start(&self, line: &str) -> Running {
        let (native, http) = match &self.broker {
            Some(broker) => (broker.native.to_string(), broker.http.to_string()),
            None => (NO_PORT.to_owned(), NO_PORT.to_owned()),
        };
        let lines = self.shell_state.iter().map(String::as_str).chain([line]);
        let script: Vec<_> = lines.map(|line| self.confine(line, &native)).collect();
        let root = self.root.path();
        // `connect-to` sends every request to this broker, whatever host and port its URL has.
        let curlrc = format!("connect-to = \"::{http}\"\nsilent\nshow-error\nfail-with-body\n");
        std::fs::write(root.join(".curlrc"), curlrc).unwrap();
        let mut command = Command::new(root.join("bin/bash"));
        command.args(["--norc", "-e", "-o", "pipefail", "-c", &script.join("\n")]);
        command.current_dir(root).env_clear().env("HOME", root).env("PATH", root.join("bin"));
        command.envs([
            ("COURANT_ADDR", native.as_str()),
            ("COURANT_NATIVE_ADDRESS", &native),
            ("COURANT_HTTP_ADDRESS", &http),
            ("COURANT_AMQP_ADDRESS", "off"),
            ("COURANT_MQTT_ADDRESS", "off"),
        ]);
        cli::start_command(command).unwrap()
    }

    /// Points a command at the sandbox and its broker, or panics if that is not possible.
    fn confine(&self, line: &str, native: &str) -> String {
        let mut line = self.with_own_directories(line);
        for prefix in ["--addr ", "COURANT_ADDR="] {
            line = line.replace(&format!("{prefix}{HOST}"), &format!("{prefix}{native}"));
        }
        let own_url = format!("--url {} ", self.endpoint.url());
        line = format!("{line} ").replace(&format!("--url http://{ENDPOINT}/hook "), &own_url);
        if let Some(reason) = escape(&line.replace(&own_url, ""), native, self.root.path()) {
            panic!("the command {reason}, so it must be skipped or replaced: {line}");
        }
        line
    }

    fn with_own_directories(&self, text: &str) -> String {
        let root = self.root.path().display();
        DIRECTORIES.iter().fold(text.to_owned(), |text, (system, own)| {
            text.replace(system, &format!("{root}{own}"))
        })
    }
}

/// Returns how a command could reach something outside the sandbox, if it could.
fn escape(line: &str, native: &str, root: &Path) -> Option<&'static str> {
    let mut rest = line.replace(&root.display().to_string(), "ROOT");
    for prefix in ["--addr ", "COURANT_ADDR="] {
        rest = rest.replace(&format!("{prefix}{native}"), "");
    }
    if rest.starts_with("curl ") {
        let url = Regex::new(r"(https?://)?(localhost|broker\.example\.com):7531/").unwrap();
        if !url.is_match(&rest).unwrap() {
            return Some("does not use the default HTTP port");
        }
        rest = url.replace(&rest, "").into_owned();
    }
    let rules = [
        (r"--(addr|url|native|http|amqp|mqtt|otel|proxy|connect)\b", "sets an address"),
        (r"COURANT_\w*(ADDR|ENDPOINT)", "sets an address"),
        (r"://|\b(753[01]|567[12]|[18]883)\b", "contains a URL or a default port"),
        (r"[ =<>](/\w|~|\.\./)", "uses a path outside the sandbox"),
    ];
    let matches = |pattern| Regex::new(pattern).unwrap().is_match(&rest).unwrap();
    rules.into_iter().find(|(pattern, _)| matches(pattern)).map(|(_, reason)| reason)
}

#[test]
fn commands_that_could_leave_the_sandbox_are_detected() {
    let is_confined = |line| escape(line, "127.0.0.1:9", Path::new("/sandbox")).is_none();
    assert!(is_confined("courant ls queues --addr 127.0.0.1:9 --ca /sandbox/ca.pem"));
    assert!(is_confined("curl https://broker.example.com:7531/readyz"));
    for line in [
        "courant ls queues --addr other.example",
        "export COURANT_ADDR=other.example",
        "courant serve --http-address localhost:80",
        "courant bench amqp://other.example",
        "curl other.example/readyz",
        "courant check /srv/data",
    ] {
        assert!(!is_confined(line), "{line}");
    }
}
