//! Tests the image, the Compose files and the Helm chart, as far as possible without a registry or
//! Kubernetes. It installs the tools that `packaging/checks/containers.sh` needs, and runs it.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::packages::{self, Package};
use crate::process::{self, Outcome};
use crate::tools;

pub(super) const PACKAGES: &[Package] = &[
    ("curl", "curl", "asks as the probes do"),
    ("ip", "iproute2", "sets up a network for the check alone"),
    ("openssl", "openssl", "makes a certificate"),
    ("podman", "podman", "builds the image"),
    ("runc", "runc", "runs it"),
];
const CONDA: &[&str] = &["kubernetes-helm=4.2.0", "docker-compose=5.5.1"];

pub(crate) fn check(root: &Path) -> Result<Outcome> {
    if !process::may_unshare() {
        return Ok(Outcome::PassedWith(
            "image, Compose file and chart were NOT checked: that needs root, and namespaces"
                .into(),
        ));
    }
    packages::install_these(PACKAGES)?;
    let mut script = Command::new(root.join("packaging/checks/containers.sh"));
    script.arg(process::shipped_binary(root)?).arg("image");
    let Some(programs) = tools::conda(root, "containers", CONDA)? else {
        process::run(&mut script)?;
        return Ok(Outcome::PassedWith(
            "Compose file and chart were NOT checked: their tools come through micromamba".into(),
        ));
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths([programs].into_iter().chain(std::env::split_paths(&path)))?;
    script.args(["compose", "compose_cluster", "chart", "chart_cluster"]);
    process::run(script.env("PATH", path))?;
    Ok(Outcome::Passed)
}
