//! The transcript of the specification, replayed over a socket with both kinds of line ending.

use anyhow::{Context, Result};
use courant_e2e::client::Client;
use courant_e2e::server::Server;
use courant_e2e::transcript::{Ids, Step, TRANSCRIPT, replay};

fn over_a_socket(line_end: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Server::start(folder.path())?;
    let client = std::cell::RefCell::new(Client::raw(server.address()?)?);
    replay(
        &server,
        |line| Ok(client.borrow_mut().send(format!("{line}{line_end}").as_bytes())?),
        || {
            let line = String::from_utf8(client.borrow_mut().raw_line()?)?;
            let line = line.strip_suffix('\n').context("a line end")?;
            Ok(line.to_owned())
        },
    )?;
    server.stop()?;
    Ok(())
}

#[test]
fn over_a_socket_with_plain_line_ends() {
    over_a_socket("\n").unwrap();
}

#[test]
fn over_a_socket_with_carriage_returns() {
    over_a_socket("\r\n").unwrap();
}

#[test]
fn in_one_write() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let mut client = Client::raw(server.address().unwrap()).unwrap();
    let typed: String = TRANSCRIPT
        .iter()
        .filter_map(
            |step| if let Step::Client(line) = step { Some(format!("{line}\n")) } else { None },
        )
        .filter(|line| !line.starts_with("ACK"))
        .collect();
    client.send(typed.as_bytes()).unwrap();
    let mut ids = Ids::default();
    for expected in ["OK", "OK", "OK msg_id:abc123", "OK", "OK"] {
        let line = String::from_utf8(client.raw_line().unwrap()).unwrap();
        ids.check(expected, line.trim_end()).unwrap();
    }
}
