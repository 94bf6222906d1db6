//! A broker and its outbox through the ordinary events of a database: restarts, failovers, changed
//! passwords, poolers, and the application's own use of it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::client::Client;
use courant_e2e::http::Http;
use courant_e2e::random::soak_seed;
use courant_e2e::sql::{Database, DbServer, Kind, Pooler};
use tempfile::NamedTempFile;

const WITHIN: Duration = Duration::from_secs(30);

fn start(kind: Kind) -> (DbServer, Database) {
    let server = DbServer::start(kind).unwrap();
    let database = server.database().unwrap();
    (server, database)
}

/// Returns a URL with two hosts.
fn url_of(database: &Database, [first, second]: [SocketAddr; 2]) -> String {
    database.url_via(second).replace('@', &format!("@{first},")) + "?connect_timeout=2"
}

fn numbers() -> Vec<String> {
    (0..20).map(|number| number.to_string()).collect()
}

/// A broker with the queues `orders` and `relayed`, whose cache holds only the last message.
struct Site {
    broker: Broker,
    _configuration: NamedTempFile,
}

impl Site {
    fn start(url: &str, has_outbox: bool) -> Self {
        let file = NamedTempFile::with_suffix(".toml").unwrap();
        let listen = url.starts_with("postgres");
        let outbox = format!("[[outboxes]]\nname = 'shop'\nurl = '{url}'\nlisten = {listen}\n");
        let outbox = if has_outbox { outbox.as_str() } else { "" };
        let storage = format!("[storage]\nurl = '{url}'\n[memory]\ncache_bytes = 1\n");
        std::fs::write(&file, storage + outbox).unwrap();
        let path = file.path().to_str().unwrap();
        let broker = Broker::launched(|it| it.http().arguments(&["--config", path]));
        broker.client().lines("DECLARE queue:orders\nDECLARE queue:relayed").unwrap();
        Self { broker, _configuration: file }
    }

    fn fill(&self) {
        let mut client = self.broker.client();
        for number in numbers() {
            client.publish("queue:orders", number.as_bytes()).unwrap();
        }
    }

    fn subscribe(&self) -> Client {
        let mut client = self.broker.client();
        client.line("SUB queue:orders ack:auto").unwrap();
        client
    }

    fn assert_receives_all(&self, mut client: Client) {
        for number in numbers() {
            let message = client.message_within(WITHIN);
            let message = message.unwrap_or_else(|error| panic!("{error}: {}", self.log()));
            assert_eq!((message.body, message.attempt), (number.into_bytes(), 1), "{}", self.log());
        }
        drop(client);
        until("the consumer has left", || !self.broker.done("ls consumers").contains("orders"));
    }

    fn assert_relays(&self, url: &str) {
        let mut app = App::new(url).unwrap();
        app.insert("queue:relayed", &numbers()).unwrap();
        until("the rows are relayed", || app.pending() == Some(0));
        assert_eq!(bodies(&self.broker.client().drain("relayed").unwrap()), numbers());
    }

    fn await_readiness(&self, part: &str) {
        let mut http = Http::connect(self.broker.server().http_address().unwrap()).unwrap();
        until(part, || http.call("GET /readyz", "").unwrap().body.contains(part));
    }

    fn await_relay(&self, state: &str) {
        let start = format!("Outbox shop {state}");
        until(&start, || self.broker.done("explain outbox/shop").contains(&start));
    }

    fn await_log(&self, part: &str) {
        until(part, || self.log().contains(part));
    }

    fn log(&self) -> String {
        self.broker.server().stderr()
    }
}

#[test]
fn a_replica_that_lags_after_a_restart_of_the_primary_is_not_read() {
    let (primary, database) = start(Kind::Postgres);
    let replica = primary.replica().unwrap();
    let site = Site::start(&url_of(&database, [primary.address(), replica.address()]), false);
    site.fill();
    primary.stop();
    let consumer = site.subscribe();
    site.await_readiness("the database is unavailable");
    primary.restart().unwrap();
    site.assert_receives_all(consumer);
    replica.admin("postgres", "SELECT pg_wal_replay_pause()").unwrap();
    site.fill();
    site.assert_receives_all(site.subscribe());
}

/// One broker connects directly, and the others through a pooler on each host.
#[test]
fn the_replica_of_a_frozen_primary_takes_over() {
    let (primary, database) = start(Kind::Postgres);
    let replica = primary.replica().unwrap();
    primary.admin("postgres", "ALTER SYSTEM SET synchronous_standby_names = '*'").unwrap();
    primary.admin("postgres", "SELECT pg_reload_conf()").unwrap();
    until("the replica is synchronous", || {
        primary.admin("postgres", "SELECT sync_state FROM pg_stat_replication").unwrap() == "sync"
    });
    let mut poolers = Vec::new();
    let sites = [None, Some("session"), Some("transaction")].map(|mode| {
        let schema = format!("via_{}", mode.unwrap_or("nothing"));
        database.query(&format!("CREATE SCHEMA {schema}")).unwrap();
        let hosts = [primary.address(), replica.address()].map(|address| {
            let Some(mode) = mode else { return address };
            poolers.push(Pooler::start(&Database { address, ..database.clone() }, mode).unwrap());
            poolers.last().unwrap().address()
        });
        App::with_outbox(&format!("{}?search_path={schema}", database.url())).unwrap();
        let site = Site::start(&format!("{}&search_path={schema}", url_of(&database, hosts)), true);
        // This opens a connection for reading.
        site.fill();
        site.assert_receives_all(site.subscribe());
        site.fill();
        (site, format!("{}?search_path={schema}", database.url_via(replica.address())))
    });
    primary.set_frozen(true);
    let consumers = sites.each_ref().map(|(site, _)| site.subscribe());
    replica.admin("postgres", "SELECT pg_promote()").unwrap();
    for ((site, url), consumer) in sites.iter().zip(consumers) {
        site.assert_receives_all(consumer);
        site.fill();
        // The relay first waits for its query to time out.
        if soak_seed().is_some() {
            site.assert_relays(url);
        }
    }
}

fn change_password(server: &DbServer, database: &mut Database) {
    "Changed-7".clone_into(&mut database.password);
    let word = if server.kind() == Kind::Postgres { "PASSWORD" } else { "IDENTIFIED BY" };
    let Database { name, user, password, .. } = &*database;
    server.admin(name, &format!("ALTER USER {user} {word} '{password}'")).unwrap();
}

/// Ends the connections of the database's user.
fn disconnect(server: &DbServer, Database { name, user, .. }: &Database) {
    let sql = match server.kind() {
        Kind::Postgres => format!(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = '{user}'"
        ),
        _ => format!("KILL USER {user}"),
    };
    server.admin(name, &sql).unwrap();
}

fn check_changed_password(server: &DbServer, mode: Option<&str>) {
    let (mut database, file) = (server.database().unwrap(), NamedTempFile::new().unwrap());
    App::with_outbox(&database.url()).unwrap();
    let pooler = mode.map(|mode| Pooler::start(&database, mode).unwrap());
    let url = database.url_via(pooler.as_ref().map_or(database.address, Pooler::address));
    std::fs::write(&file, &database.password).unwrap();
    let site = Site::start(&format!("{url}?password_file={}", file.path().display()), true);
    site.fill();
    change_password(server, &mut database);
    pooler.iter().for_each(|pooler| pooler.reload(&database).unwrap());
    disconnect(server, &database);
    let consumer = site.subscribe();
    // In transaction mode, the pooler keeps the connections of its clients open.
    if mode != Some("transaction") {
        site.await_readiness("the database is unavailable");
    }
    std::fs::write(&file, format!("{}\n", database.password)).unwrap();
    site.assert_receives_all(consumer);
    site.fill();
    site.assert_relays(&database.url());
    site.await_readiness("\"ok\"");
}

/// These cases share a server, which takes seconds to start.
#[test]
fn passwords_privileges_and_policies_can_change() {
    let server = &DbServer::start(Kind::Postgres).unwrap();
    std::thread::scope(|scope| {
        for mode in [None, Some("session"), Some("transaction")] {
            scope.spawn(move || check_changed_password(server, mode));
        }
        scope.spawn(|| an_auto_ack_consumer_loses_nothing_while_logins_fail(server));
        scope.spawn(|| a_read_error_costs_no_attempt_and_no_position(server));
        scope.spawn(|| a_publication_of_all_tables_causes_a_warning(server));
        scope.spawn(|| row_security_that_hides_rows_fails_readiness(server));
        scope.spawn(|| a_policy_exempts_the_relay_only_if_it_holds_for_its_user(server));
        scope.spawn(|| a_policy_that_denies_marking_a_row_does_not_stop_the_relay(server));
        scope.spawn(|| invalid_text_does_not_stop_the_other_rows(server));
    });
}

#[test]
fn mariadb_can_change_its_password_its_role_and_its_settings() {
    let (server, database) = start(Kind::Mariadb);
    check_changed_password(&server, None);
    let set = |setting: &str| server.admin("mysql", &format!("SET GLOBAL {setting}")).unwrap();
    App::with_outbox(&database.url()).unwrap();
    set("sql_select_limit = 2");
    set("sql_safe_updates = 1");
    set("completion_type = 1");
    let site = Site::start(&database.url(), true);
    site.fill();
    site.assert_receives_all(site.subscribe());
    site.await_relay("is relaying");

    set("read_only = 1");
    site.await_relay("is not relaying");
    assert!(database.query("SELECT 1").unwrap_err().to_string().contains("is read-only"));
    set("read_only = 0, GLOBAL innodb_flush_log_at_trx_commit = 2");
    site.await_log("innodb_flush_log_at_trx_commit = 2");
    site.await_readiness("the database is unavailable");
    set("innodb_flush_log_at_trx_commit = 1");
    site.assert_relays(&database.url());
}

fn an_auto_ack_consumer_loses_nothing_while_logins_fail(server: &DbServer) {
    let database = server.database().unwrap();
    let site = Site::start(&database.url(), false);
    site.fill();
    change_password(server, &mut database.clone());
    let impatient = site.subscribe();
    site.await_log("password authentication failed");
    site.await_readiness("the database is unavailable");
    drop(impatient);
    until("the consumer has left", || !site.broker.done("ls consumers").contains("orders"));
    let Database { name, user, password, .. } = &database;
    server.admin(name, &format!("ALTER USER {user} PASSWORD '{password}'")).unwrap();
    site.assert_receives_all(site.subscribe());
}

fn a_read_error_costs_no_attempt_and_no_position(server: &DbServer) {
    let database = server.database().unwrap();
    let site = Site::start(&database.url(), false);
    site.fill();
    database.query("REVOKE SELECT ON courant_wal_1 FROM CURRENT_USER").unwrap();
    let mut consumer = site.broker.client();
    consumer.line("SUB queue:orders").unwrap();
    site.await_log("permission denied");
    database.query("GRANT SELECT ON courant_wal_1 TO CURRENT_USER").unwrap();
    site.assert_receives_all(consumer);
}

#[test]
fn a_turso_server_that_does_not_sync_each_commit_causes_a_warning() {
    let (_server, database) = start(Kind::Turso);
    database.query("PRAGMA synchronous = NORMAL").unwrap();
    Site::start(&database.url(), false).await_log("durability_mode to strong");
}

/// Returns the state of a session as the application sees it.
fn session_state(url: &str) -> String {
    let sql = "SELECT name || '=' || setting FROM pg_settings WHERE source = 'session' \
               AND name NOT IN ('application_name', 'client_encoding', 'transaction_isolation') \
               UNION ALL SELECT name FROM pg_prepared_statements \
               UNION ALL SELECT pg_listening_channels() \
               UNION ALL SELECT current_setting('transaction_isolation')";
    let psql = std::process::Command::new("psql").args(["-XAt", "-c", sql, url]).output().unwrap();
    String::from_utf8([psql.stdout, psql.stderr].concat()).unwrap()
}

#[test]
fn a_pooler_works_through_a_restart_and_passes_no_setting_to_the_application() {
    let server = DbServer::start(Kind::Postgres).unwrap();
    let sites = ["session", "transaction"].map(|mode| {
        let database = server.database().unwrap();
        let setup = "CREATE SCHEMA mq; \
                     ALTER ROLE CURRENT_USER SET default_transaction_isolation = serializable";
        App::new(&database.url()).unwrap().run(setup).unwrap();
        let direct = format!("{}?search_path=mq", database.url());
        App::with_outbox(&direct).unwrap();
        let pooler = Pooler::start(&database, mode).unwrap();
        let pooled = database.url_via(pooler.address());
        let site = Site::start(&format!("{pooled}?search_path=mq"), true);
        site.await_log("is relaying");
        assert_eq!(session_state(&pooled), "serializable\n");
        assert_eq!(site.log().contains("polls instead"), mode == "transaction");
        site.fill();
        (site, direct, pooled, pooler)
    });
    server.stop();
    server.restart().unwrap();
    for (site, direct, pooled, _) in &sites {
        site.assert_receives_all(site.subscribe());
        site.assert_relays(direct);
        assert_eq!(session_state(pooled), "serializable\n");
    }
}

#[test]
fn a_slow_poll_lengthens_the_pause_behind_a_pooler() {
    let (_server, database) = start(Kind::Postgres);
    let mut app = App::with_outbox(&database.url()).unwrap();
    let pooler = Pooler::start(&database, "transaction").unwrap();
    let site = Site::start(&database.url_via(pooler.address()), true);
    site.await_log("is relaying");
    // Each poll reads this table, and so does a check that runs at most once per poll.
    app.run(
        "CREATE SEQUENCE reads; CREATE FUNCTION slow() RETURNS bool LANGUAGE sql AS \
         'SELECT pg_sleep(0.1); SELECT nextval(''reads'') > 0'; \
         ALTER TABLE courant_relays ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
         CREATE POLICY slow ON courant_relays USING (slow())",
    )
    .unwrap();
    let started = Instant::now();
    until("the relay has polled", || {
        app.rows("SELECT count(*) FROM reads WHERE last_value >= 8").unwrap() == ["1"]
    });
    assert!(started.elapsed() > Duration::from_secs(3), "{:?}", started.elapsed());
}

#[test]
fn a_policy_can_exempt_sessions_that_lack_a_setting() {
    let (_server, database) = start(Kind::Postgres);
    let mut app = App::with_outbox(&database.url()).unwrap();
    app.run(
        "ALTER TABLE courant_outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
         CREATE POLICY tenant ON courant_outbox USING (current_setting('app.tenant', true) IS NULL \
         OR routing_key = current_setting('app.tenant', true))",
    )
    .unwrap();
    let site = Site::start(&database.url(), true);
    site.await_relay("is relaying");
    site.assert_relays(&database.url());
    let hiding = "current_setting('app.tenant', true) IS NULL AND routing_key IS NULL";
    app.run(&format!("ALTER POLICY tenant ON courant_outbox USING ({hiding})")).unwrap();
    site.await_readiness("an outbox is not relaying");
}

#[test]
fn a_locked_child_row_does_not_stop_the_relay() {
    let kinds = Kind::under_test().into_iter();
    kinds.filter(|kind| kind.has_users()).for_each(|kind| {
        let (_server, database) = start(kind);
        let url = database.url();
        let (mut app, mut slow) = (App::with_outbox(&url).unwrap(), App::new(&url).unwrap());
        let mut site = Site::start(&url, true);
        site.broker.terminate(WITHIN);
        app.insert("queue:orders", &["parent"]).unwrap();
        app.run(
            "CREATE TABLE child (id BIGINT PRIMARY KEY, note INT, \
             FOREIGN KEY (id) REFERENCES courant_outbox (id) ON DELETE CASCADE); \
             INSERT INTO child SELECT id, 0 FROM courant_outbox",
        )
        .unwrap();
        slow.with(async |db| db.begin().await).unwrap();
        slow.run("UPDATE child SET note = 1").unwrap();
        let started = Instant::now();
        site.broker.start_again();
        site.await_log("did not remove it");
        assert!(started.elapsed() < Duration::from_secs(20), "{kind:?}");
        app.insert("queue:orders", &["later"]).unwrap();
        until("the later row is relayed", || app.pending() == Some(1));
        slow.with(async |db| db.commit().await).unwrap();
        until("the parent is deleted", || app.pending() == Some(0));
        assert_eq!(bodies(&site.broker.client().drain("orders").unwrap()), ["parent", "later"]);
    });
}

#[test]
fn brokers_wait_for_a_database_that_is_down_at_startup() {
    let server = DbServer::start(Kind::Postgres).unwrap();
    let launches = [("5m", false), ("1s", true), ("3s", false)].map(|(outage_max, standby)| {
        let launch = server.database().unwrap().launch().unwrap();
        launch
            .with("COURANT_STORAGE_OUTAGE_MAX", &outage_max)
            .with("COURANT_STORAGE_STANDBY", &standby)
    });
    server.stop();
    let [mut patient, mut standby, impatient] = launches.map(|launch| launch.spawn().unwrap());
    assert!(impatient.wait_exit(WITHIN).unwrap().stderr.contains("cannot connect"));
    server.restart().unwrap();
    patient.wait_ready().unwrap();
    standby.wait_ready().unwrap();
}

fn a_publication_of_all_tables_causes_a_warning(server: &DbServer) {
    let database = server.database().unwrap();
    server.admin(&database.name, "CREATE PUBLICATION everything FOR ALL TABLES").unwrap();
    Site::start(&database.url(), false).await_log("includes the broker's tables");
}

fn row_security_that_hides_rows_fails_readiness(server: &DbServer) {
    let database = server.database().unwrap();
    let mut app = App::with_outbox(&database.url()).unwrap();
    let site = Site::start(&database.url(), true);
    app.run(
        "ALTER TABLE courant_outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
         CREATE POLICY tenant ON courant_outbox USING (routing_key = 'tenant')",
    )
    .unwrap();
    site.await_readiness("an outbox is not relaying");
    site.await_log("USING (true)");
    let log = site.log();
    app.run(log.split("and run: ").nth(1).unwrap().lines().next().unwrap()).unwrap();
    site.await_readiness("\"ok\"");
    site.assert_relays(&database.url());
}

fn a_policy_exempts_the_relay_only_if_it_holds_for_its_user(server: &DbServer) {
    let database = server.database().unwrap();
    let mut app = App::with_outbox(&database.url()).unwrap();
    app.run(
        "ALTER TABLE courant_outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
         CREATE POLICY allow ON courant_outbox USING (true); \
         CREATE POLICY limits ON courant_outbox AS RESTRICTIVE USING (true)",
    )
    .unwrap();
    let site = Site::start(&database.url(), true);
    site.await_relay("is relaying");
    let user = &database.user;
    for (policy, exemption, state) in [
        ("allow", "pg_has_role('postgres', 'MEMBER')".to_owned(), "is not relaying"),
        ("allow", format!("current_user = '{user}'"), "is relaying"),
        ("limits", "routing_key IS NULL".to_owned(), "is not relaying"),
        ("limits", format!("pg_has_role('{user}', 'MEMBER')"), "is relaying"),
    ] {
        let condition = format!("routing_key = 'tenant' OR {exemption}");
        app.run(&format!("ALTER POLICY {policy} ON courant_outbox USING ({condition})")).unwrap();
        site.await_relay(state);
    }
    site.assert_relays(&database.url());
}

fn a_policy_that_denies_marking_a_row_does_not_stop_the_relay(server: &DbServer) {
    let database = server.database().unwrap();
    let mut app = App::with_outbox(&database.url()).unwrap();
    app.run(
        "ALTER TABLE courant_outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
         CREATE POLICY fresh ON courant_outbox USING (true) WITH CHECK (error IS NULL)",
    )
    .unwrap();
    app.insert("queue:missing", &["rejected"]).unwrap();
    let site = Site::start(&database.url(), true);
    site.await_log("continues with other rows");
    site.await_relay("is relaying");
}

fn invalid_text_does_not_stop_the_other_rows(server: &DbServer) {
    let database = Database { name: "ascii".to_owned(), ..server.database().unwrap() };
    let options = format!("OWNER {} ENCODING SQL_ASCII TEMPLATE template0", database.user);
    server.admin("postgres", &format!("CREATE DATABASE ascii {options}")).unwrap();
    let mut app = App::with_outbox(&database.url()).unwrap();
    app.run("INSERT INTO courant_outbox (destination) VALUES (E'queue:caf\\351')").unwrap();
    Site::start(&database.url(), true).assert_relays(&database.url());
    let errors = app.rows("SELECT error FROM courant_outbox").unwrap();
    assert_eq!(errors, ["destination is not valid UTF-8"]);
}
