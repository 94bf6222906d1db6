//! Installs the database servers for the tests, and runs the `sql` step of `soak`.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::packages::{self, Package};
use crate::process::{self, Outcome};
use crate::{campaigns, tools, workspace};

/// The tests start their own instances, so they need no running service.
const PACKAGES: &[Package] = &[
    ("/usr/bin/pg_ctlcluster", "postgresql", "is a database server for the SQL tests"),
    ("/usr/sbin/pgbouncer", "pgbouncer", "is a connection pooler for the SQL tests"),
    ("/usr/sbin/mariadbd", "mariadb-server-core", "is a database server for the SQL tests"),
    ("/usr/bin/mariadb-dump", "mariadb-client", "administers and dumps MariaDB"),
    ("npm", "npm", "installs Turso"),
    ("setpriv", "util-linux", "ends a database server when its test dies"),
];

const TURSO: &[&str] = &["turso@0.6.0"];
const MYSQL: &[&str] = &["mysql-server=9.6.0", "mysql-client=9.6.0"];

const CAMPAIGNS: &[&str] = &["sql", "outbox"];

/// Installs the servers that CI uses.
pub(crate) fn install(root: &Path) -> Result<()> {
    packages::install_these(PACKAGES)?;
    let directory = root.join("target/turso");
    tools::once(&directory, TURSO, || {
        workspace::empty_folder(&directory)?;
        let mut npm = Command::new("npm");
        npm.args(["install", "--silent", "--ignore-scripts", "--prefix"]);
        process::run(npm.arg(&directory).args(TURSO))
    })
}

/// Also installs `mysql-server`. Returns false if that is impossible without micromamba.
pub(crate) fn install_all(root: &Path) -> Result<bool> {
    install(root)?;
    Ok(tools::conda(root, "mysql", MYSQL)?.is_some())
}

/// Runs the campaigns at full size on every database.
pub(crate) fn soak(root: &Path) -> Result<Outcome> {
    let has_mysql = install_all(root)?;
    for name in CAMPAIGNS {
        campaigns::run(&[(*name).to_owned()])?.whole()?;
    }
    if has_mysql {
        return Ok(Outcome::Passed);
    }
    Ok(Outcome::PassedWith("MySQL was NOT tested: installing it needs micromamba".into()))
}
