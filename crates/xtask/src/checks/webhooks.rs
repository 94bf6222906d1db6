//! Installs the tools that the tests and the benchmark of webhooks need.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::{packages, process, tools, workspace};

/// The reference library of the Standard Webhooks specification.
const VERIFIER: &[&str] = &["standardwebhooks==1.4.2"];

/// Fills `target/webhooks-python`, which the receiver of the tests has on its path.
pub(crate) fn install(root: &Path) -> Result<()> {
    let directory = root.join("target/webhooks-python");
    tools::once(&directory, VERIFIER, || {
        workspace::empty_folder(&directory)?;
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "-q", "--target"]).arg(&directory).args(VERIFIER);
        process::run(&mut pip)
    })
}

/// Installs the programs of `cargo xtask webhook-bench`.
pub(crate) fn install_for_benchmark() -> Result<()> {
    packages::install_these(&[
        ("/usr/sbin/nginx", "nginx-light", "is the endpoint of the webhook benchmark"),
        ("wrk", "wrk", "sends the requests that webhooks are compared with"),
    ])
}
