//! Runs the Rust client's outbox and inbox statements on a database, with the broker's relay.

use std::process::Command;
use std::time::{Duration, SystemTime};

use courant_client::sql::{Dialect, Inbox, Outbox, Parameter, Statement};
use courant_client::{
    Client, Destination, Header, Mode, NewMessage, Options, Property, QueueSettings, Subscribe,
    Value,
};
use courant_e2e::broker::Broker;
use courant_e2e::sql::{DbServer, Kind};
use courant_e2e::{binary, random};
use courant_sql::{Connection, Url};

async fn execute(connection: &mut Connection, statement: Statement) -> u64 {
    let values = statement.parameters.into_iter().map(|parameter| match parameter {
        Parameter::Text(text) => courant_sql::Value::Text(text),
        Parameter::Bytes(bytes) => courant_sql::Value::Blob(bytes),
        Parameter::Integer(number) => courant_sql::Value::Int(number),
    });
    connection.execute(&statement.sql, &values.collect::<Vec<_>>()).await.unwrap()
}

async fn check(url: String, dialect: Dialect) {
    let mut database = Connection::connect(&Url::parse(&url).unwrap()).await.unwrap();
    for table in ["--outbox", "--inbox"] {
        let mut command = Command::new(binary::path().unwrap());
        let schema = command.args(["sql", "schema", &url, table]).output().unwrap();
        assert!(schema.status.success(), "{schema:?}");
        database.script(std::str::from_utf8(&schema.stdout).unwrap()).await.unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("courant.toml");
    std::fs::write(&file, format!("[[outboxes]]\nname = 'shop'\nurl = '{url}'\n")).unwrap();
    let broker = Broker::launched(|launch| launch.arguments(&["--config", file.to_str().unwrap()]));
    let client = Client::connect(Options::new(broker.address().to_string())).await.unwrap();
    let paid = client.declare_topic("paid").await.unwrap();
    client.declare_subscriber("paid", "audit", QueueSettings::new()).await.unwrap();
    let queue = Destination::queue("paid/audit").unwrap();

    let outbox = Outbox::new(dialect);
    database.begin().await.unwrap();
    execute(&mut database, outbox.publish(&paid, "rolled back").unwrap()).await;
    database.rollback().await.unwrap();
    let hour = Duration::from_hours(1);
    let message = NewMessage::new(&b"\0\xff'"[..])
        .content_type("image/png")
        .with(Property::Header(Header { name: "raw", value: Value::Bytes(b"\xfe") }))
        .ordering_key("ké".as_bytes())
        .dedup_key(b"once")
        .priority(3)
        .time_to_live(hour)
        .deliver_at(SystemTime::now() - Duration::from_mins(1));
    database.begin().await.unwrap();
    for message in [NewMessage::new("later").delay(hour), message] {
        execute(&mut database, outbox.publish(&paid, message).unwrap()).await;
    }
    database.commit().await.unwrap();

    let subscribe = Subscribe::new(paid).mode(Mode::Durable("audit".to_owned()));
    let mut subscription = client.subscribe(subscribe).await.unwrap();
    let received = subscription.next().await.unwrap();
    assert_eq!(received.payload(), &b"\0\xff'"[..]);
    assert_eq!(received.content_type(), Some("image/png"));
    assert_eq!(received.header("raw"), Some(Value::Bytes(b"\xfe")));
    assert!(received.properties().iter().any(|it| it == Property::OrderingKey("ké".as_bytes())));
    assert_eq!(received.queue(), Some(queue.name()));
    let counts = client.queue(queue.name()).await.unwrap();
    assert_eq!((counts.ready, counts.delayed), (0, 1));

    let inbox = Inbox::new(dialect);
    for expected in [1, 0] {
        assert_eq!(execute(&mut database, inbox.record(&received).unwrap()).await, expected);
    }
    let elsewhere = inbox.record_id("other", &received.id().unwrap().to_string()).unwrap();
    assert_eq!(execute(&mut database, elsewhere).await, 1);
}

#[test]
fn a_committed_message_arrives_and_the_inbox_accepts_it_once() {
    let kinds = if random::soak_seed().is_some() { Kind::installed() } else { vec![Kind::Sqlite] };
    for kind in kinds {
        let dialect = match kind {
            Kind::Sqlite => Dialect::Sqlite,
            Kind::Postgres => Dialect::Postgres,
            Kind::Mariadb | Kind::Mysql => Dialect::MySql,
            // It does not report the affected rows.
            Kind::Turso => continue,
        };
        println!("{kind}");
        let server = DbServer::start(kind).unwrap();
        let checked = check(server.database().unwrap().url(), dialect);
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            tokio::time::timeout(Duration::from_secs(30), Box::pin(checked)).await.unwrap();
        });
    }
}
