//! Runs the commands and the Rust program in the README exactly as they are written there.
//!
//! The lines that install and start the broker are only compared, because the test starts its own.

use std::path::Path;
use std::process::Command;

use courant_e2e::server::Server;
use courant_e2e::{binary, cli, markdown};

const PUBLISH: &str = r"printf 'one\ntwo\nthree\n' | courant pub queue:orders --declare --lines";
const SUBSCRIBE: &str = "courant sub queue:orders -n 3";

fn run(server: &Server, folder: &Path, line: &str) -> String {
    let address = server.address().expect("ready");
    let ended = cli::shell(address, line, folder).and_then(cli::Running::end);
    ended.and_then(cli::Ended::success).unwrap_or_else(|error| panic!("{line}: {error:#}"))
}

#[test]
fn the_first_commands_of_a_newcomer() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder.path().join("data")).unwrap();
    assert_eq!(run(&server, folder.path(), PUBLISH), "");
    assert_eq!(run(&server, folder.path(), SUBSCRIBE), "one\ntwo\nthree\n");
    server.stop().unwrap();
}

#[test]
fn the_readme_says_what_works() {
    let root = binary::workspace();
    let page = std::fs::read_to_string(root.join("README.md")).expect("README.md exists");
    let commands: Vec<String> =
        markdown::fenced(&page, "sh").iter().flat_map(|block| commands_of(block)).collect();
    let (set_up, typed): (Vec<_>, Vec<_>) = commands.iter().partition(|line| sets_up(line));
    println!("set-up, not run here: {set_up:#?}");
    assert_eq!(set_up, ["cargo install --locked --path crates/server", "courant serve"]);
    assert!(typed.iter().any(|line| line.contains("courant pub")), "{typed:#?}");

    let folder = tempfile::tempdir().unwrap();
    link_binary(folder.path());
    let server = Server::start(&folder.path().join("data")).unwrap();
    let mut output = String::new();
    for line in &typed {
        println!("$ {line}");
        output += &run(&server, folder.path(), line);
    }
    print!("{output}");
    assert_eq!(output, "hello\n");
    server.stop().unwrap();
}

/// Each line of `curl` that the guide to HTTP shows, one after the other.
#[test]
fn the_lines_of_curl_work_as_they_stand_there() {
    let broker = courant_e2e::curl::Broker::start();
    let mut last = String::new();
    let page =
        std::fs::read_to_string(binary::workspace().join("docs/reference/protocols/http.md"));
    let blocks = markdown::fenced(&page.expect("the guide"), "sh");
    for line in blocks.iter().flat_map(|block| commands_of(block)) {
        let id = last.split("\"id\":\"").nth(1).and_then(|rest| rest.split('"').next());
        let typed = line.replace("localhost:7531", &broker.address().to_string());
        let typed = typed.replace("/ID", &format!("/{}", id.unwrap_or_default()));
        let typed = typed.replacen("curl", "curl --silent --show-error --fail-with-body", 1);
        let output = Command::new("sh").args(["-c", &typed]).output().expect("a shell");
        assert!(output.status.success(), "{line}: {output:?}");
        last = String::from_utf8(output.stdout).expect("text");
    }
    assert_eq!(broker.curl(&["/v1/queues/orders"]).is(200)["open"], 0);
}

/// The lines of the README in Rust, but for the address.
#[expect(clippy::print_stdout, reason = "the README prints")]
async fn program(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    use courant_client::{Client, Destination, Options, Subscribe};
    let client = Client::connect(Options::new(address)).await?;
    client.command("DECLARE queue:orders").await?;
    let orders = Destination::queue("orders")?;
    client.publish(&orders, "from Rust").await?; // returns once it is on disk
    let mut subscription = client.subscribe(Subscribe::new(orders)).await?;
    let message = subscription.next().await?;
    println!("{:?}", message.payload());
    message.ack().await?;
    client.close().await;
    Ok(())
}

#[test]
fn the_program_in_rust_works_as_it_stands_there() {
    let root = binary::workspace();
    let page = std::fs::read_to_string(root.join("README.md")).expect("README.md exists");
    let shown = markdown::fenced(&page, "rust").concat().replace("\"127.0.0.1:7530\"", "address");
    let played = include_str!("readme.rs").lines();
    let played = played.skip_while(|line| !line.starts_with("async fn program")).skip(1);
    let played: Vec<&str> = played.map(str::trim).take_while(|line| *line != "Ok(())").collect();
    assert_eq!(shown.lines().collect::<Vec<_>>(), played);

    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder.path().join("data")).unwrap();
    let address = server.address().expect("ready").to_string();
    tokio::runtime::Runtime::new().unwrap().block_on(program(&address)).unwrap();
    server.stop().unwrap();
}

/// Lines that end in a backslash go on in the next one; comments and prompts are not typed.
fn commands_of(block: &str) -> Vec<String> {
    let joined = block.replace("\\\n", " ");
    joined
        .lines()
        .map(|line| line.trim().trim_start_matches("$ ").to_owned())
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect()
}

fn sets_up(line: &str) -> bool {
    let first = line.split_whitespace().next().unwrap_or_default();
    let is_foreign = ["cargo", "git", "cd", "sudo", "apt-get", "curl"].contains(&first);
    // `cargo run -- pub` is a client; it is run as one.
    is_foreign || line.contains("courant serve")
}

/// So that `target/release/courant` works as well as `courant`.
fn link_binary(folder: &Path) {
    let release = folder.join("target").join("release");
    std::fs::create_dir_all(&release).expect("a folder");
    let binary = binary::path().expect("the binary");
    std::os::unix::fs::symlink(binary, release.join("courant")).expect("a link");
}

#[test]
fn continued_lines_comments_and_prompts() {
    let block = "# a comment\n$ courant pub queue:a \\\n  body\n\ncourant serve\n";
    assert_eq!(commands_of(block), ["courant pub queue:a    body", "courant serve"]);
    assert!(sets_up("courant serve") && sets_up("cargo test") && !sets_up("courant sub x"));
}
