//! Starts, kills and restarts a database server, and administers it with the vendor's own client.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use tempfile::TempDir;

use super::process::{Port, Process, command, other_user, output};
use super::{Database, Kind, programs};

/// The limit for a start, including crash recovery, on a busy machine.
const READY_WITHIN: Duration = Duration::from_mins(2);

/// The settings of a server that has not started yet.
#[derive(Clone, Debug)]
pub struct Setup {
    kind: Kind,
    settings: Vec<String>,
    files: Vec<(String, Vec<u8>)>,
}

impl Setup {
    /// Uses the server's default settings, except for a higher connection limit.
    pub fn new(kind: Kind) -> Self {
        Self { kind, settings: Vec::new(), files: Vec::new() }
    }

    /// Adds a server setting, such as `fsync=off` or `innodb_flush_log_at_trx_commit=2`.
    #[must_use]
    pub fn set(mut self, setting: &str) -> Self {
        self.settings.push(setting.to_owned());
        self
    }

    /// Puts a private file into the data directory, where a setting can name it without a path.
    #[must_use]
    pub fn file(mut self, name: &str, contents: impl AsRef<[u8]>) -> Self {
        self.files.push((name.to_owned(), contents.as_ref().to_vec()));
        self
    }

    /// Starts the server, and waits until it accepts queries.
    pub fn start(self) -> Result<DbServer> {
        let kind = self.kind;
        self.start_from(|data| programs::initialize(kind, data))
    }

    fn start_from(self, initialize: impl FnOnce(&Path) -> Result<()>) -> Result<DbServer> {
        let Self { kind, settings, files } = self;
        let directory = tempfile::Builder::new().prefix("courant-db-").tempdir()?;
        let (user, data) = (other_user(kind), directory.path().join("data"));
        chown(directory.path(), user, user)?;
        initialize(&data)?;
        for (name, contents) in files {
            let path = data.join(name);
            fs::write(&path, contents)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
            chown(&path, user, user)?;
        }
        let (port, created) = (Port::reserve()?, AtomicU32::new(0));
        let server =
            DbServer { kind, settings, port, created, instances: Mutex::default(), directory };
        if kind.has_users() {
            let instance = Instance { file: data, port: None, process: None };
            server.instances().push(instance);
            server.restart()?;
        }
        Ok(server)
    }
}

/// One server process. Turso needs one for each database, with a port of its own.
#[derive(Debug)]
struct Instance {
    file: PathBuf,
    port: Option<Port>,
    process: Option<Process>,
}

/// A private database server, which threads can share.
#[derive(Debug)]
pub struct DbServer {
    kind: Kind,
    settings: Vec<String>,
    port: Port,
    created: AtomicU32,
    instances: Mutex<Vec<Instance>>,
    directory: TempDir,
}

impl DbServer {
    /// Starts a server with the default settings, and waits until it accepts queries.
    pub fn start(kind: Kind) -> Result<Self> {
        Setup::new(kind).start()
    }

    /// Starts a streaming replica of a PostgreSQL server.
    pub fn replica(&self) -> Result<Self> {
        Setup::new(self.kind).start_from(|data| {
            let program = programs::base_backup()?;
            let mut backup = command(self.kind, &program);
            backup.args(self.connect(&program)?.get_args());
            output(backup.args(["-R", "--no-sync", "--checkpoint=fast", "-D"]).arg(data)).map(drop)
        })
    }

    /// Returns the address of a server that has users.
    pub fn address(&self) -> SocketAddr {
        self.port.address
    }

    /// Stops every process of the server and leaves its sockets open, or lets them continue.
    pub fn set_frozen(&self, is_frozen: bool) {
        for process in self.instances().iter().filter_map(|it| it.process.as_ref()) {
            process.signal_all(if is_frozen { Signal::STOP } else { Signal::CONT });
        }
    }

    /// Shuts a PostgreSQL server down cleanly.
    pub fn stop(&self) {
        for process in self.instances().iter().filter_map(|it| it.process.as_ref()) {
            process.end(Signal::INT);
        }
    }

    /// Returns the product.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Creates an empty database and its user.
    pub fn database(&self) -> Result<Database> {
        let number = self.created.fetch_add(1, Ordering::Relaxed);
        let (name, user) = (format!("db{number}"), format!("user{number}"));
        let password = format!("Secret-{number}-q7Zk");
        let (file, mut address) = (self.data().join(format!("{name}.db")), self.port.address);
        match self.kind {
            Kind::Sqlite => {}
            Kind::Postgres => {
                self.admin("postgres", &format!("CREATE USER {user} PASSWORD '{password}'"))?;
                self.admin("postgres", &format!("CREATE DATABASE {name} OWNER {user}"))?;
            }
            Kind::Mariadb | Kind::Mysql => {
                let sql = format!(
                    "CREATE DATABASE {name}; CREATE USER {user} IDENTIFIED BY '{password}'; \
                     GRANT ALL ON {name}.* TO {user}"
                );
                self.admin("mysql", &sql)?;
            }
            Kind::Turso => {
                let port = Port::reserve()?;
                address = port.address;
                let mut instance = Instance { file: file.clone(), port: Some(port), process: None };
                let launched = self.launch(&mut instance);
                self.instances().push(instance);
                launched?;
            }
        }
        Ok(Database { kind: self.kind, name, user, password, address, file })
    }

    /// Runs SQL as the superuser in the named database, and returns the rows as lines of
    /// tab-separated values. This needs [`Kind::has_users`].
    pub fn admin(&self, database: &str, sql: &str) -> Result<String> {
        let flag = if self.kind == Kind::Postgres { "-c" } else { "-e" };
        output(self.client(database)?.args([flag, sql]))
    }

    /// Writes a consistent dump of a database with the vendor's dump program.
    pub fn dump(&self, database: &Database, file: &Path) -> Result<()> {
        let mut dump = self.connect(&programs::dump(self.kind)?)?;
        match self.kind {
            Kind::Postgres => dump.args(["--no-owner", "--no-privileges"]),
            Kind::Mysql => dump.args(["--single-transaction", "--set-gtid-purged=OFF"]),
            _ => dump.arg("--single-transaction"),
        };
        output(dump.arg(&database.name).stdout(File::create(file)?)).map(drop)
    }

    /// Loads a file that [`Self::dump`] wrote into an empty database.
    pub fn restore(&self, file: &Path, database: &Database) -> Result<()> {
        let mut client = self.client(&database.name)?;
        if self.kind == Kind::Postgres {
            client.args(["-c", &format!("SET ROLE {}", database.user), "-f", "-"]);
        }
        output(client.stdin(File::open(file)?)).map(drop)
    }

    /// Returns the bytes that the files of a database occupy, without the server's own log.
    pub fn size(&self, database: &Database) -> Result<u64> {
        if self.kind == Kind::Postgres {
            let sql = "SELECT pg_database_size(current_database())";
            return Ok(self.admin(&database.name, sql)?.parse()?);
        }
        if self.kind == Kind::Turso {
            // `tursodb --sync-server` keeps every change in its own log, and never checkpoints it.
            let pragma = |name: &str| -> Result<u64> {
                let rows = database.query(&format!("PRAGMA {name}"))?;
                Ok(rows.first().context("no result")?.int(0)?.try_into()?)
            };
            return Ok(pragma("page_count")? * pragma("page_size")?);
        }
        let (directory, prefix) = if self.kind.has_users() {
            (self.data().join(&database.name), String::new())
        } else {
            (self.data(), format!("{}.db", database.name))
        };
        let files = fs::read_dir(directory)?.flatten();
        let files = files.filter(|file| file.file_name().to_string_lossy().starts_with(&prefix));
        Ok(files.filter_map(|file| Some(file.metadata().ok()?.len())).sum())
    }

    /// Sends SIGKILL to every process of the server, and waits until all have ended. This does
    /// nothing for [`Kind::Sqlite`].
    pub fn kill(&self) {
        for process in self.instances().iter_mut().filter_map(|instance| instance.process.take()) {
            process.kill();
        }
    }

    /// Kills the server if it is running, starts it on the same port with the same data, and waits
    /// until it accepts queries.
    pub fn restart(&self) -> Result<()> {
        self.kill();
        self.instances().iter_mut().try_for_each(|instance| self.launch(instance))
    }

    /// Returns everything that the server has logged.
    pub fn log(&self) -> String {
        let bytes = fs::read(self.directory.path().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn instances(&self) -> MutexGuard<'_, Vec<Instance>> {
        self.instances.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn socket(&self) -> String {
        format!("--socket={}/socket", self.directory.path().display())
    }

    /// Returns a command that connects as the superuser, through the server's Unix socket.
    fn connect(&self, program: &Path) -> Result<Command> {
        ensure!(self.kind.has_users(), "{} has no administration client", self.kind);
        let mut command = Command::new(program);
        if self.kind == Kind::Postgres {
            command.args(["-U", "postgres", "-p", &self.port.address.port().to_string(), "-h"]);
            command.arg(self.directory.path());
        } else {
            command.args(["--no-defaults", "-uroot", "--max-allowed-packet=1G", &self.socket()]);
        }
        Ok(command)
    }

    fn client(&self, database: &str) -> Result<Command> {
        let mut client = self.connect(&programs::client(self.kind)?)?;
        match self.kind {
            Kind::Postgres => client.args(["-XqAt", "-F\t", "-vON_ERROR_STOP=1", "-d", database]),
            _ => client.args(["-NB", "-D", database]),
        };
        Ok(client)
    }

    fn server_command(&self, file: &Path, address: SocketAddr) -> Result<Command> {
        let mut server = command(self.kind, &programs::server(self.kind)?);
        let (directory, port) = (self.directory.path().display(), address.port());
        match self.kind {
            Kind::Sqlite | Kind::Turso => {
                server.arg(file).args(["--sync-server", &address.to_string()]);
            }
            Kind::Postgres => {
                server.arg("-D").arg(file).arg(format!("--unix_socket_directories={directory}"));
                server.args(["--listen_addresses=127.0.0.1", "--dynamic_shared_memory_type=mmap"]);
            }
            Kind::Mariadb | Kind::Mysql => {
                server.arg("--no-defaults").arg(format!("--datadir={}", file.display()));
                server.args([self.socket(), format!("--tmpdir={directory}")]);
                server.args(["--bind-address=127.0.0.1", "--skip-name-resolve"]);
                server.args(rustix::process::geteuid().is_root().then_some("--user=root"));
                server.args((self.kind == Kind::Mysql).then_some("--mysqlx=OFF"));
            }
        }
        if self.kind.has_users() {
            server.arg(format!("--port={port}")).arg("--max_connections=300");
        }
        server.args(self.settings.iter().map(|setting| format!("--{setting}")));
        let log = File::options().create(true).append(true).open(format!("{directory}/log"))?;
        server.stdout(log.try_clone()?).stderr(log);
        Ok(server)
    }

    fn launch(&self, instance: &mut Instance) -> Result<()> {
        let address = instance.port.as_ref().unwrap_or(&self.port).address;
        let command = self.server_command(&instance.file, address)?;
        let process = instance.process.insert(Process::spawn(command)?);
        let system = if self.kind == Kind::Postgres { "postgres" } else { "mysql" };
        let started = Instant::now();
        loop {
            let ready = TcpStream::connect(address).context("cannot connect").and_then(|_| {
                if self.kind.has_users() {
                    self.admin(system, "SELECT 1").map(drop)
                } else {
                    Ok(())
                }
            });
            let Err(error) = ready else { return Ok(()) };
            if !process.is_running() || started.elapsed() > READY_WITHIN {
                bail!("{} did not start: {error:#}\n{}", self.kind, self.log());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for DbServer {
    fn drop(&mut self) {
        if self.kind == Kind::Postgres {
            self.set_frozen(false);
            // Unlike SIGKILL, this frees the server's shared memory segment.
            for process in self.instances().iter().filter_map(|it| it.process.as_ref()) {
                process.end(Signal::QUIT);
            }
        }
        self.kill();
    }
}
