//! A restore drill changes nothing outside itself, and any other restore gives a working broker.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::cli::{self, Ended};
use courant_e2e::client::Client;
use courant_e2e::cluster::Cluster;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use courant_e2e::server::{Launch, Server};
use rustix::process::Signal;

/// A stopped broker with a webhook and an outbox that has one pending row, and its backup.
struct Production {
    broker: Broker,
    app: App,
    hook: Endpoint,
}

impl Production {
    fn new() -> Self {
        let mut broker = Broker::launched(|it| it.with("COURANT_PUSH_ALLOW", &"127.0.0.1"));
        let hook = Endpoint::start(|_| Response::status(204));
        broker.client().lines("DECLARE queue:orders\nDECLARE queue:hooks").unwrap();
        broker.client().publish("queue:orders", b"old").unwrap();
        broker.done(&format!("push set hook --from queue:hooks --url {}", hook.url()));
        broker.terminate(Duration::from_secs(30));
        let url = format!("sqlite:{}/shop.db", broker.folder().display());
        let mut app = App::with_outbox(&url).unwrap();
        app.insert("queue:orders", &["new"]).unwrap();
        let config =
            format!("push.allow = ['127.0.0.1']\n[[outboxes]]\nname = 'shop'\nurl = '{url}'\n");
        fs::write(broker.folder().join("c.toml"), config).unwrap();
        broker.shell("courant backup b.tar --data data --config c.toml").success().unwrap();
        Self { broker, app, hook }
    }

    fn done(&self, line: &str) -> String {
        self.broker.shell(line).success().unwrap()
    }

    fn fails(&self, line: &str, why: &str) {
        let ended = self.broker.shell(line);
        assert!(ended.code() == Some(1) && ended.stderr.contains(why), "{line}: {ended:?}");
    }

    fn is_drill(&self, data: &str) -> bool {
        self.broker.folder().join(data).join("restore-drill").exists()
    }

    /// Starts the directory `copy`, and publishes a message for the webhook.
    fn start(&self, config: &str) -> Server {
        let [data, config] = ["copy", config].map(|it| self.broker.folder().join(it));
        let launch = Launch::new(&data).unwrap().with("COURANT_CONFIG", &config.display());
        let server = launch.start().unwrap();
        connect(&server).publish("queue:hooks", b"event").unwrap();
        server
    }

    fn assert_copy_works(&mut self) {
        let _server = self.start("c.toml");
        self.hook.wait_for(1);
        until("the row is relayed", || self.app.pending() == Some(0));
    }
}

fn connect(server: &Server) -> Client {
    Client::connect(server.address().unwrap()).unwrap()
}

fn run(server: &Server, line: &str) -> Ended {
    cli::run(server.address().unwrap(), &line.split(' ').collect::<Vec<_>>()).unwrap()
}

#[test]
fn a_drill_changes_nothing_outside_itself_until_it_is_activated() {
    let mut site = Production::new();
    assert!(site.done("courant restore b.tar --drill --data copy").contains("is a drill"));
    let outside = TcpListener::bind("127.0.0.1:0").unwrap();
    outside.set_nonblocking(true).unwrap();
    let (address, root) = (outside.local_addr().unwrap(), site.broker.folder().to_owned());
    let shared = format!(
        "storage.url = 'sqlite:{0}/store.db'\naudit.file = '{0}/audit.log'\n\
         otel.endpoint = 'http://{address}'\ncluster.peers = ['{address}']\n{1}",
        root.display(),
        site.done("cat c.toml")
    );
    fs::write(root.join("shared.toml"), shared).unwrap();

    let server = site.start("shared.toml");
    run(&server, &format!("push set back --url tcp://{address}")).success().unwrap();
    server.signal(Signal::HUP).unwrap();
    until("the reload", || server.stderr().contains("configuration: reloaded"));
    assert!(
        server.stderr().contains("restore drill") && !server.stderr().contains("needs a restart")
    );
    for line in ["push test hook", "push show hook --json", "top --json"] {
        let ended = run(&server, line);
        assert!(format!("{ended:?}").contains("restore drill"), "{line}: {ended:?}");
    }
    assert_eq!(bodies(&connect(&server).drain("orders").unwrap()), ["old"]);
    site.fails("courant activate --data copy", "Stop it first");
    for to in ["series/", "drill.tar", "-"] {
        site.fails(&format!("courant backup {to} --data copy"), "it is a drill");
    }
    run(&server, "health").success().unwrap();
    server.stop().unwrap();
    assert_eq!((site.app.pending(), site.hook.count()), (Some(1), 0));
    assert!(outside.accept().is_err());
    assert!(!root.join("store.db").exists() && !root.join("audit.log").exists());
    site.fails("COURANT_DATA=copy courant serve --config shared.toml", "pass it with --data");

    assert!(site.done("courant activate --data copy").contains("if storage.url is set"));
    assert!(site.done("courant activate --data copy").contains("already active"));
    site.assert_copy_works();
}

#[test]
fn a_script_gets_a_working_broker_and_a_list_of_what_will_start() {
    let mut site = Production::new();
    let ended = site.broker.shell("courant restore b.tar --data copy");
    site.assert_copy_works();
    for part in [r#"outbox relay "shop""#, r#"push subscription "hook""#, "--drill"] {
        assert!(ended.stderr.contains(part), "{ended:?}");
    }
    // An interrupted drill has left its mark.
    site.done("mkdir other && touch other/restore-drill");
    assert_eq!(site.broker.shell("courant restore b.tar --no-drill --data other").stderr, "");
    assert!(!site.is_drill("other"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_terminal_is_asked() {
    let site = Production::new();
    for (answer, is_drill) in [("y", true), ("n", false)] {
        let restore = format!("courant restore b.tar --data {answer}");
        let shown =
            site.done(&format!("printf '?\\n{answer}\\n' | script -qec '{restore}' /dev/null"));
        assert_eq!(shown.matches("Is this a drill").count(), 2, "{shown}");
        assert_eq!(site.is_drill(answer), is_drill);
    }
    let pasted = "read first; courant restore b.tar --data pasted; read next; echo got $next";
    let shown =
        site.done(&format!("printf '\\nnext command\\n' | script -qec '{pasted}' /dev/null"));
    assert!(shown.contains("got next command") && !shown.contains("Is this"), "{shown}");
}

#[test]
fn copies_stay_drills_and_active_data_never_becomes_one() {
    let site = Production::new();
    site.done(
        "courant copy data sqlite:dump.db && courant copy sqlite:dump.db one --restored --drill",
    );
    site.done("courant copy one two && courant restore - --drill --data piped < b.tar");
    site.fails("courant copy two sqlite:new.db", "a drill must be a directory");
    site.fails("courant restore b.tar --data two", "not empty");
    site.fails("courant restore b.tar --drill --data data", "it has other data");
    site.fails("courant restore b.tar --drill --data .", "not empty");
    site.fails("courant activate --data missing", "no readable broker data");
    assert!(["one", "two", "piped"].iter().all(|it| site.is_drill(it)));
    assert!(!site.is_drill("data") && !site.is_drill("."));
}

/// Runs the command that a restore has printed, and returns the broker's native address.
fn run_printed(printed: &str, unused: SocketAddr, directory: &Path) -> (cli::Running, SocketAddr) {
    let command = format!("COURANT_LISTEN=127.0.0.1 exec {}", printed.lines().last().unwrap());
    let running = cli::shell(unused, &command, directory).unwrap();
    let ready = running.line().unwrap().expect("a ready line");
    (running, ready.split(' ').find_map(|word| word.parse().ok()).unwrap())
}

#[test]
fn a_drill_of_several_shards_runs_beside_their_cluster_and_can_replace_it() {
    let mut cluster = Cluster::sharded(1, 2);
    let (name, root) = (cluster.name_on("q", 1), cluster.directory().to_owned());
    let (queue, native) = (format!("queue:{name}"), cluster[0].addresses.native);
    cluster.client(0).line(&format!("DECLARE {queue}")).unwrap();
    cluster.client(0).publish(&queue, b"old").unwrap();
    let (peer, data) =
        (cluster[0].cluster_address.to_string(), cluster[0].data.display().to_string());
    let config =
        format!("native.address = '{native}'\n[cluster]\naddress = '{peer}'\npeers = ['{peer}']");
    fs::write(root.join("c.toml"), config).unwrap();
    let done =
        |line: &str| cli::shell(native, line, &root).unwrap().end().unwrap().success().unwrap();
    done(&format!("courant backup b/ --data {data} --config c.toml"));
    done("courant restore b --drill --shard 1 --data copy");
    let printed = done("courant restore b --shard 0 --data copy");
    for body in ["first", "second"] {
        let (running, address) = run_printed(&printed, native, &root);
        let stats = format!("STATS {queue}");
        until("the drill serves", || {
            Client::connect(address).is_ok_and(|mut it| it.line(&stats).is_ok())
        });
        Client::connect(address).unwrap().publish(&queue, body.as_bytes()).unwrap();
        running.signal(Signal::TERM).unwrap();
        running.end().unwrap().success().unwrap();
    }
    assert_eq!(bodies(&cluster.client(0).drain(&name).unwrap()), ["old"]);

    cluster[0].stop().unwrap();
    done(&format!("courant activate --data copy && mv {data} former && mv copy {data}"));
    cluster.start_all();
    cluster.wait_balanced();
    assert_eq!(bodies(&cluster.client(0).drain(&name).unwrap()), ["old", "first", "second"]);
}
