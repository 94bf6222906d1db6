//! The transcript of the specification, typed into a real `nc`.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use courant_e2e::cli::{self, Running};
use courant_e2e::server::Server;
use courant_e2e::transcript::replay;

fn netcat(server: &Server) -> Result<Running> {
    let address = server.address()?;
    let mut command = Command::new("nc");
    command.arg(address.ip().to_string()).arg(address.port().to_string());
    cli::start_command(command).context("nc is missing: install netcat-openbsd")
}

fn typed_into_netcat() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Server::start(folder.path())?;
    let typing = std::cell::RefCell::new(netcat(&server)?);
    replay(
        &server,
        |line| typing.borrow_mut().feed(format!("{line}\n").as_bytes()),
        || match typing.borrow().line()? {
            Some(line) => Ok(line),
            None => bail!("nc ended"),
        },
    )?;
    let mut typing = typing.into_inner();
    typing.feed(b"QUIT\n")?;
    ensure!(typing.line()?.as_deref() == Some("OK"), "QUIT gets OK");
    // It stays until its own input ends, whatever the server does.
    typing.end()?.success()?;
    server.stop()?;
    Ok(())
}

#[test]
fn typed_by_hand_into_nc() {
    typed_into_netcat().unwrap();
}
