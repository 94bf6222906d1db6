//! A broker with every listener, a configuration file and users, and a client for each protocol.
//!
//! Only tests use it, so anything that fails panics.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};

use base64::Engine as _;
use courant_wire::mqtt::Version;
use courant_wire::text::Login;
use rustix::process::Signal;

use crate::amqp::Amqp;
use crate::broker::{Broker, until};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::http::Http;
use crate::mqtt::{Hello, Mqtt};

/// The password of every user.
pub const PASSWORD: &str = "secret";
/// The user who may do everything.
pub const ADMIN: &str = "admin";
/// The four permissions.
pub const PERMISSIONS: [&str; 4] = ["publish", "consume", "configure", "inspect"];

/// A hash of [`PASSWORD`] that is quick to check.
const HASH: &str = "rabbitmq-sha256:73616c74\
                    bede90386d450cea8b77b822f8887065e4e5abf132c2f9dccfcc7fbd4cba5e35";

/// Returns the configuration of a user and its role. `grants` has the keys of the role.
#[must_use]
pub fn user(name: &str, grants: &str) -> String {
    format!(
        "[[users]]\nname = '{name}'\npassword_hash = '{HASH}'\nroles = ['{name}']\n\
         [[roles]]\nname = '{name}'\n{grants}\n"
    )
}

/// Returns grants of all permissions on these patterns, such as `'a.#', 'b'`.
#[must_use]
pub fn all_on(patterns: &str) -> String {
    PERMISSIONS.map(|permission| format!("{permission} = [{patterns}]\n")).concat()
}

/// A running broker. Its other methods are those of [`Broker`].
#[derive(Debug)]
pub struct Site {
    broker: Broker,
    directory: tempfile::TempDir,
    /// If the broker is a follower, the first node of this cluster is its leader.
    cluster: Option<Cluster>,
}

impl Deref for Site {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.broker
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Broker {
        &mut self.broker
    }
}

impl Site {
    /// Starts a broker with this configuration and the user [`ADMIN`].
    #[must_use]
    pub fn start(configuration: &str) -> Self {
        Self::launched(configuration, |launch| launch)
    }

    /// Like [`Self::start`], with other launch options.
    pub fn launched(
        configuration: &str,
        change: impl FnOnce(crate::server::Launch) -> crate::server::Launch,
    ) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("courant.toml");
        std::fs::write(&file, format!("{configuration}\n{}", user(ADMIN, &all_on("'#'"))))
            .expect("a file");
        let arguments = ["--config", file.to_str().expect("a path")];
        let broker =
            Broker::launched(|launch| change(launch).http().amqp().mqtt().arguments(&arguments));
        Self { broker, directory, cluster: None }
    }

    /// Like [`Self::start`], as the follower in a cluster of two nodes. It cannot reload.
    #[must_use]
    pub fn at_follower(configuration: &str) -> Self {
        let mut cluster = Cluster::new(2);
        let [leader, own] = [0, 1].map(|node| cluster[node].cluster_address);
        cluster[0].configuration = format!("{configuration}\n{}", user(ADMIN, &all_on("'#'")));
        cluster[0].user = Some(ADMIN.to_owned());
        cluster[0].spawn().expect("the leader starts");
        let site = Self::launched(configuration, |launch| {
            launch
                .with("COURANT_CLUSTER_PEERS", &format!("{leader},{own}"))
                .with("COURANT_CLUSTER_ADDRESS", &own)
                .with(
                    "COURANT_CLUSTER_SECRET_FILE",
                    &cluster[0].data.with_file_name("secret").display(),
                )
        });
        cluster[0].wait_ready().expect("the cluster forms");
        cluster.lead(0);
        Self { cluster: Some(cluster), ..site }
    }

    /// Replaces the configuration, and waits until the broker has applied that.
    pub fn reload(&self, configuration: &str) {
        let reloads = || self.server().stderr().matches("configuration: reloaded").count();
        let before = reloads();
        self.reload_without_waiting(configuration);
        until("the configuration is reloaded", || reloads() > before);
    }

    /// Replaces the configuration, and sends SIGHUP.
    pub fn reload_without_waiting(&self, configuration: &str) {
        let text = format!("{configuration}\n{}", user(ADMIN, &all_on("'#'")));
        std::fs::write(self.directory.path().join("courant.toml"), text).expect("a file");
        self.server().signal(Signal::HUP).expect("a signal");
    }

    /// Returns the addresses of the native, AMQP, MQTT and HTTP listeners.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        let server = self.server();
        Addresses {
            native: self.address(),
            amqp: server.amqp_address().expect("a listener"),
            mqtt: server.mqtt_address().expect("a listener"),
            http: server.http_address().expect("a listener"),
        }
    }

    /// Connects over the text protocol.
    #[must_use]
    pub fn text(&self, user: &str) -> Client {
        self.addresses().text(user).expect("a login")
    }

    /// Runs text commands as the administrator, one per line.
    pub fn declare(&self, commands: &str) {
        self.text(ADMIN).lines(commands).unwrap_or_else(|error| panic!("{commands}: {error}"));
    }

    /// Connects over AMQP.
    #[must_use]
    pub fn amqp(&self, user: &str) -> Amqp {
        self.addresses().amqp(user).expect("a login")
    }

    /// Connects over MQTT 5. The session is clean if it has no expiry.
    #[must_use]
    pub fn mqtt(&self, user: &str, id: &str, expiry_s: u32) -> Mqtt {
        let hello = Hello { id, is_clean: expiry_s == 0, will: None, expiry_s };
        self.addresses().mqtt(user, Version::V5, &hello).expect("a login")
    }

    /// Connects over HTTP.
    #[must_use]
    pub fn http(&self, user: &str) -> Http {
        self.addresses().http(user).expect("a connection")
    }

    /// Returns the sum of the samples in `/metrics` whose line begins like this.
    #[must_use]
    pub fn metric(&self, prefix: &str) -> f64 {
        let addresses =
            self.cluster.as_ref().map_or_else(|| self.addresses(), |it| it[0].addresses);
        let page = addresses.http(ADMIN).and_then(|mut it| it.call("GET /metrics", ""));
        let page = page.expect("the metrics").body;
        let samples = page.lines().filter(|line| line.starts_with(prefix));
        samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// Like [`Self::metric`], for whole numbers.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a count")]
    pub fn count(&self, prefix: &str) -> u64 {
        self.metric(prefix) as u64
    }

    /// Waits for a log line that contains all of these.
    pub fn await_log(&self, parts: &[&str]) {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        let of_leader = || self.cluster.as_ref().map_or_default(|it| it[0].log());
        let log = || self.server().stderr() + &of_leader();
        until(&format!("a log line has {parts:?}"), || log().lines().any(has_all));
    }
}

/// The addresses of the listeners, for clients that may fail.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "each field is named for its listener")]
pub struct Addresses {
    pub native: SocketAddr,
    pub amqp: SocketAddr,
    pub mqtt: SocketAddr,
    pub http: SocketAddr,
}

impl Addresses {
    /// Connects over the text protocol.
    pub fn text(&self, user: &str) -> anyhow::Result<Client> {
        let login = Login {
            user: Some(user.to_owned()),
            password: Some(PASSWORD.to_owned()),
            ..Login::default()
        };
        Ok(Client::login(self.native, &login)?)
    }

    /// Connects over AMQP.
    pub fn amqp(&self, user: &str) -> anyhow::Result<Amqp> {
        Amqp::raw(self.amqp)?.open_as(user, PASSWORD)
    }

    /// Connects over MQTT.
    pub fn mqtt(&self, user: &str, version: Version, hello: &Hello<'_>) -> anyhow::Result<Mqtt> {
        let mut client = Mqtt::raw(self.mqtt, version)?;
        let (reason, _) = client.log_in(hello, user, PASSWORD)?;
        anyhow::ensure!(reason == 0, "CONNACK {reason:#x}");
        Ok(client)
    }

    /// Connects over HTTP.
    pub fn http(&self, user: &str) -> anyhow::Result<Http> {
        let mut client = Http::connect(self.http)?;
        client.headers += &authorization(user, PASSWORD);
        Ok(client)
    }
}

/// Returns the header line for HTTP basic authentication.
#[must_use]
pub fn authorization(user: &str, password: &str) -> String {
    let credentials =
        base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
    format!("Authorization: Basic {credentials}\r\n")
}
