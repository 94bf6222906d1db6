//! What the HTTP door does with clients that are slow, too long or not honest: over bare sockets.

use courant_e2e::broker::until;
use courant_e2e::curl::Broker;
use courant_e2e::random::soak_seed;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

/// Longer than the door waits for anybody.
const PATIENCE: Duration = Duration::from_mins(1);

fn connect(broker: &Broker) -> TcpStream {
    let stream = TcpStream::connect(broker.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// What comes back until the broker closes.
fn answer(mut stream: TcpStream) -> String {
    let mut answer = Vec::new();
    // A reset is an end too.
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8(answer).unwrap()
}

/// The answer to these bytes, behind which nothing comes.
fn say(broker: &Broker, text: &str) -> String {
    let mut stream = connect(broker);
    // The broker may have heard enough before the end.
    let _ = stream.write_all(text.as_bytes());
    let _ = stream.shutdown(std::net::Shutdown::Write);
    answer(stream)
}

fn publish(headers: &str, body: &str) -> String {
    format!("POST /v1/queues/q/messages HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n{body}")
}

fn ready(broker: &Broker) -> u64 {
    broker.curl(&["/v1/queues/q"]).is(200)["ready"].as_u64().unwrap()
}

/// The HTTP timeouts are fixed at 30 s, so only a soak run waits for them.
#[test]
#[ignore = "needs curl"]
fn slow_heads_and_slow_bodies_are_given_up() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/q"]).is(204);
    let drip = |begin: String| {
        let mut stream = connect(&broker);
        stream.write_all(begin.as_bytes()).unwrap();
        let mut writer = stream.try_clone().unwrap();
        std::thread::spawn(move || {
            // Ends when the broker has closed.
            while writer.write_all(b"x").is_ok() {
                std::thread::sleep(Duration::from_millis(500));
            }
        });
        stream
    };
    let head = drip("GET /livez HTTP/1.1\r\nHost: localhost\r\nX: ".to_owned());
    let body = drip(publish("Content-Length: 10000", ""));
    let silent = connect(&broker);
    // Other clients are served in the meantime.
    assert_eq!(ready(&broker), 0);
    if soak_seed().is_some() {
        assert_eq!(answer(head), "");
        assert_eq!(answer(silent), "");
        let body = answer(body);
        assert!(body.starts_with("HTTP/1.1 408 "), "{body}");
    }
    assert_eq!(ready(&broker), 0);
}

#[test]
#[ignore = "needs curl"]
fn bodies_that_lie_about_their_length_publish_nothing() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/q"]).is(204);
    let half = say(&broker, &publish("Content-Length: 100", "half of it"));
    assert!(half.is_empty() || half.starts_with("HTTP/1.1 400 "), "{half}");
    let two = say(&broker, &publish("Content-Length: 1\r\nContent-Length: 2", "ab"));
    assert!(two.starts_with("HTTP/1.1 400 "), "{two}");
    let none = say(&broker, &publish("Content-Length: -5", "ab"));
    assert!(none.starts_with("HTTP/1.1 400 "), "{none}");
    let cut = say(&broker, &publish("Transfer-Encoding: chunked", "5\r\nab"));
    assert!(cut.is_empty() || cut.starts_with("HTTP/1.1 400 "), "{cut}");
    assert_eq!(ready(&broker), 0);
    // What is behind the length that was said is no part of the message.
    let more = say(&broker, &publish("Content-Length: 2", "abcdef"));
    assert!(more.starts_with("HTTP/1.1 200 "), "{more}");
    let claimed = broker.curl(&["-X", "POST", "/v1/queues/q/claim"]).is(200);
    assert_eq!(claimed["messages"][0]["payload"], "ab");
}

#[test]
#[ignore = "needs curl"]
fn too_many_requests_a_second_are_refused() {
    let broker = Broker::with(&["--http-requests-per-second", "5"]);
    // One command of curl sends all of them over one connection.
    let many = broker.curl(&["--output", "/dev/null", "/v1/queues?count=[1-60]"]);
    assert!(many.body.contains("429") && many.body.contains("200"), "{many:?}");
    broker.curl(&["/livez"]).is(200);
    until("the limit resets", || broker.curl(&["/v1/queues"]).status == 200);
}

#[test]
#[ignore = "needs curl"]
fn too_much_is_refused_before_it_is_read() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/q"]).is(204);
    // Nobody waits for what was announced.
    let mut stream = connect(&broker);
    stream.write_all(publish("Content-Length: 999999999999", "").as_bytes()).unwrap();
    let long = answer(stream);
    assert!(long.starts_with("HTTP/1.1 413 ") && long.contains("\"number\":"), "{long}");
    let head = format!("X: {}", "x".repeat(1 << 20));
    let long = say(&broker, &publish(&head, ""));
    // The answer is lost where the end of the connection overtakes it.
    assert!(long.is_empty() || long.starts_with("HTTP/1.1 431 "), "{long}");
    // Small on its way, and long when it is unpacked.
    let packed = broker.folder().join("long.gz");
    let bytes = if soak_seed().is_some() { 200_000_000 } else { 40_000_000 };
    let script = format!("head -c {bytes} /dev/zero | gzip -1 > \"$0\"");
    assert!(Command::new("sh").args(["-c", &script]).arg(&packed).status().unwrap().success());
    let data = format!("@{}", packed.display());
    let gzip = ["-H", "Content-Encoding: gzip", "--data-binary", &data, "/v1/publish"];
    broker.curl(&gzip).is(413);
    assert_eq!(ready(&broker), 0);
}

#[test]
fn http_1_uploads_wait_for_memory_without_a_limit_on_their_number() {
    let broker = courant_e2e::broker::Broker::launched(|launch| {
        launch.http().with("COURANT_LIMITS_MEMORY_MAX_BYTES", &(256 << 20))
    });
    let address = broker.server().http_address().unwrap();
    let mut uploads: Vec<_> = (0..200).map(|_| TcpStream::connect(address).unwrap()).collect();
    // The broker asks for a body once it has the memory for it.
    let head = "POST /v1/publish HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n\
                Content-Type: application/json\r\nContent-Length: 2000000\r\n\r\n";
    for upload in &mut uploads {
        upload.write_all(head.as_bytes()).unwrap();
        upload.set_read_timeout(Some(PATIENCE)).unwrap();
    }
    courant_e2e::http::Http::connect(address).unwrap().call("GET /v1/queues", "").unwrap().is(200);
    std::thread::scope(|scope| {
        for mut upload in uploads {
            scope.spawn(move || {
                let mut status = [0; 12];
                upload.read_exact(&mut status).unwrap();
                assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 100");
            });
        }
    });
}
