//! Finds the non-Rust programs that the tests need, and installs any that are missing.

use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::process;

/// (program, Debian package, what needs it)
pub(crate) type Package = (&'static str, &'static str, &'static str);

/// A file that shows whether the library is installed.
const GO_CLIENT: &str = "/usr/share/gocode/src/github.com/rabbitmq/amqp091-go/connection.go";
const PERL_CLIENT: &str = "/usr/share/perl5/AnyEvent/RabbitMQ.pm";

pub(crate) const SHELLCHECK: Package = ("shellcheck", "shellcheck", "lints shell scripts");

const PACKAGES: &[Package] = &[
    SHELLCHECK,
    ("chromium", "chromium", "opens the dashboard and the API reference"),
    ("chromium-headless-shell", "chromium-headless-shell", "runs the dashboard's tests"),
    ("curl", "curl", "calls the HTTP API"),
    ("git", "git", "lists the files of the tree"),
    ("go", "golang-go", "runs the Go programs of the worker tutorial"),
    (GO_CLIENT, "golang-github-rabbitmq-amqp091-go-dev", "is the AMQP client for Go"),
    ("/usr/sbin/haproxy", "haproxy", "balances clients over the nodes of a cluster"),
    ("ip", "iproute2", "sets up a network namespace"),
    ("/usr/sbin/mosquitto", "mosquitto", "bridges to the broker"),
    ("mosquitto_sub", "mosquitto-clients", "is an MQTT client"),
    ("/usr/sbin/nginx", "nginx-light", "is the reverse proxy of the dashboard guide"),
    ("npm", "npm", "installs client libraries"),
    ("php", "php-cli", "runs the workers of the PHP SDK"),
    ("nc", "netcat-openbsd", "is a client of the text protocol"),
    ("openssl", "openssl", "creates certificates, and is a TLS client"),
    (PERL_CLIENT, "libanyevent-rabbitmq-perl", "is an AMQP client for Perl"),
    ("perlcritic", "libperl-critic-perl", "lints the Perl client"),
    ("pip3", "python3-pip", "installs client libraries and the OpenTelemetry schema"),
    ("promtool", "prometheus", "checks the metrics and alert rules"),
    ("python3", "python3", "runs independent clients"),
];

/// Installs the programs that the checks need.
pub(crate) fn install() -> Result<()> {
    install_these(PACKAGES)
}

/// Installs what is missing through apt-get, as root or through sudo without a question.
pub(crate) fn install_these(packages: &[Package]) -> Result<()> {
    let missing: Vec<_> =
        packages.iter().filter(|(program, ..)| !process::is_installed(program)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    for (program, package, need) in &missing {
        eprintln!("`{program}` is missing (package {package}): {need}");
    }
    let names: Vec<_> = missing.iter().map(|(_, package, _)| *package).collect();
    let by_hand = format!("install it by hand: apt-get install {}", names.join(" "));
    if !process::is_installed("apt-get") {
        bail!("this machine has no apt-get; {by_hand}");
    }
    update().with_context(|| by_hand.clone())?;
    let mut install = apt_get(&["install", "-q", "-y", "--no-install-recommends"]);
    process::run(install.args(&names)).context(by_hand)?;
    Ok(())
}

/// Updates the package lists.
pub(crate) fn update() -> Result<()> {
    process::run(&mut apt_get(&["update", "-q"]))
}

fn apt_get(arguments: &[&str]) -> Command {
    let is_root = process::output(Command::new("id").arg("-u")).is_ok_and(|id| id.trim() == "0");
    let mut command = if is_root {
        Command::new("apt-get")
    } else {
        let mut sudo = Command::new("sudo");
        sudo.args(["-n", "apt-get"]);
        sudo
    };
    command.args(arguments).env("DEBIAN_FRONTEND", "noninteractive");
    command
}
