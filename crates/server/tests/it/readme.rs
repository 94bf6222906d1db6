//! Runs the Rust example of the README and the `curl` examples of the HTTP reference.
//!
//! The README's shell commands are run by `guides`.

use std::process::Command;

use courant_e2e::server::Server;
use courant_e2e::{binary, markdown};

fn page(path: &str) -> String {
    std::fs::read_to_string(binary::workspace().join(path)).expect(path)
}

#[test]
#[ignore = "needs curl"]
fn the_curl_examples_of_the_http_reference_succeed() {
    let broker = courant_e2e::curl::Broker::start();
    let mut response = String::new();
    let examples = markdown::fenced(&page("docs/reference/protocols/http.md"), "sh").concat();
    for line in examples.replace("\\\n", " ").lines() {
        assert!(line.contains("localhost:7531"), "cannot redirect to the test's broker: {line}");
        // `ID` stands for the message ID in the previous response.
        let id = response.split("\"id\":\"").nth(1).and_then(|rest| rest.split('"').next());
        let command = line
            .replace("localhost:7531", &broker.address().to_string())
            .replace("/ID", &format!("/{}", id.unwrap_or_default()))
            .replacen("curl", "curl --silent --show-error --fail-with-body", 1);
        let output = Command::new("sh").args(["-c", &command]).output().expect("sh starts");
        assert!(output.status.success(), "{line}: {output:?}");
        response = String::from_utf8(output.stdout).expect("the response is UTF-8");
    }
    assert_eq!(broker.curl(&["/v1/queues/orders"]).is(200)["open"], 0);
}

/// A copy of the README's Rust example, with the address as a parameter.
#[expect(clippy::print_stdout, reason = "the example prints")]
async fn program(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    use courant_client::{Client, Options, QueueSettings, Subscribe};
    let client = Client::connect(Options::new(address)).await?;
    let orders = client.declare_queue("orders", QueueSettings::new()).await?;
    client.publish(&orders, "from Rust").await?; // returns once it is on disk
    let mut subscription = client.subscribe(Subscribe::new(orders)).await?;
    let message = subscription.next().await?;
    println!("{:?}", message.payload());
    message.ack().await?;
    client.close().await;
    Ok(())
}

#[test]
fn the_rust_example_of_the_readme_runs() {
    let shown = markdown::fenced(&page("README.md"), "rust").concat();
    let shown = shown.replace("\"127.0.0.1:7530\"", "address");
    let copy = include_str!("readme.rs").lines();
    let copy = copy.skip_while(|line| !line.starts_with("async fn program")).skip(1);
    let copy: Vec<&str> = copy.map(str::trim).take_while(|line| *line != "Ok(())").collect();
    assert_eq!(shown.lines().collect::<Vec<_>>(), copy);

    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("data")).unwrap();
    let address = server.address().unwrap().to_string();
    tokio::runtime::Runtime::new().unwrap().block_on(program(&address)).unwrap();
    server.stop().unwrap();
}
