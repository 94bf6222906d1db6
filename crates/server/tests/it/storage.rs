//! What is done to the data folder, and to the process's open files, while the broker runs.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use courant_e2e::broker::{Broker, until};
use courant_e2e::client::Client;
use courant_e2e::server::{Launch, Server};
use courant_e2e::{binary, cli};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// Starts a broker with a message, does something to its folder, and waits until it has ended with
/// an error that names what is gone.
fn ends_after(data: &Path, act: impl FnOnce(), named: &str) {
    let mut server = Server::start(data).unwrap();
    let mut client = Client::connect(server.address().unwrap()).unwrap();
    client.line("DECLARE queue:q").unwrap();
    client.publish("queue:q", b"before").unwrap();
    act();
    assert!(server.wait_end(ENDS_WITHIN), "it goes on though {named} is gone");
    assert!(client.publish("queue:q", b"after").is_err());
    let ended = format!("{:#}", server.terminate(ENDS_WITHIN).unwrap_err());
    assert!(ended.contains("exit status: 1"), "{ended}");
    for told in [&format!("{named} was removed, renamed, replaced or unmounted"), "ERROR"] {
        assert!(ended.contains(told), "{told}: {ended}");
    }
}

#[test]
fn a_broker_ends_when_its_folder_is_gone() {
    let folder = tempfile::tempdir().unwrap();
    let (data, other) = (folder.path().join("data"), folder.path().join("other"));
    let named = data.display().to_string();
    ends_after(&data, || fs::remove_dir_all(&data).unwrap(), &named);
    ends_after(&data, || fs::rename(&data, &other).unwrap(), &named);
    // What was confirmed is where the folder is now.
    let server = Server::start(&other).unwrap();
    let messages = Client::connect(server.address().unwrap()).unwrap().drain("q").unwrap();
    assert_eq!(messages.len(), 1);
    server.stop().unwrap();
    fs::remove_dir_all(&other).unwrap();
    let replace = || {
        fs::rename(&data, &other).unwrap();
        fs::create_dir(&data).unwrap();
    };
    ends_after(&data, replace, &named);
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0, "it wrote to a folder that is not its own");
}

#[test]
fn a_broker_ends_when_a_file_that_it_needs_is_gone() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let lock = data.join("lock");
    ends_after(&data, || fs::remove_file(&lock).unwrap(), &lock.display().to_string());
    for name in ["checkpoint", "0000000000000001-00000001.segment"] {
        ends_after(&data, || fs::remove_file(data.join(name)).unwrap(), name);
        fs::remove_dir_all(&data).unwrap();
    }
}

/// Publishes enough for several segments of a megabyte.
fn fill_segments(client: &mut Client) {
    for _ in 0..40 {
        client.publish("queue:q", &vec![b'x'; 100_000]).unwrap();
    }
}

#[test]
fn connections_leave_open_files_for_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -n 400 && exec "$0" "$@""#]).arg(binary::path().unwrap());
    command
        .args(["serve", "--amqp", "off", "--mqtt", "off", "--native", "127.0.0.1:0", "--data"])
        .arg(folder.path().join("data"));
    command.env("COURANT_STORAGE_SEGMENT_BYTES", "1048576");
    let broker = cli::start_command(command).unwrap();
    let ready = broker.line().unwrap().unwrap();
    let address = ready.split(' ').nth(4).unwrap().parse().unwrap();
    let mut client = Client::connect(address).unwrap();
    client.line("DECLARE queue:q").unwrap();
    let mut others = Vec::new();
    while let Ok(other) = Client::connect(address) {
        others.push(other);
    }
    assert!((100..400).contains(&others.len()), "{} connections", others.len());
    fill_segments(&mut client);
    drop(others);
    fill_segments(&mut client);
}

fn limit_open_files(server: &Server, files: u64) {
    let pid = Pid::from_raw(server.pid().try_into().unwrap());
    let limit = Rlimit { current: Some(files), maximum: Some(4_096) };
    prlimit(pid, Resource::Nofile, limit).unwrap();
}

#[test]
fn a_log_that_finds_no_open_file_waits_and_goes_on() {
    let broker = Broker::launched(|launch: Launch| launch.segments(1 << 20));
    let mut client = broker.client();
    client.line("DECLARE queue:q").unwrap();
    limit_open_files(broker.server(), 3);
    let publisher = std::thread::spawn(move || fill_segments(&mut client));
    until("the log waits", || broker.server().stderr().contains("Too many open files"));
    limit_open_files(broker.server(), 4_096);
    publisher.join().unwrap();
    fill_segments(&mut broker.client());
}

#[test]
fn a_panic_under_the_shard_lock_ends_the_process_and_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::testing(directory.path()).unwrap();
    let mut server = launch.clone().with("COURANT_FAIL_POINT", &"panic").start().unwrap();
    let mut client = Client::connect(server.address().unwrap()).unwrap();
    client.lines("DECLARE queue:kept\nDECLARE queue:trigger").unwrap();
    client.publish("queue:kept", b"confirmed").unwrap();
    client.publish("queue:trigger", b"x").unwrap();
    client.line("SUB queue:trigger").unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    client.send(format!("ACK msg_id:{handle}\n").as_bytes()).unwrap();
    until("the broker exits", || !server.is_alive());
    until("it names the cause", || server.stderr().contains("courant: the shutdown was not clean"));
    assert!(server.stderr().contains("a panic under the shard lock"), "{}", server.stderr());

    let server = launch.start().unwrap();
    let received = cli::run(server.address().unwrap(), &["get", "queue:kept"]).unwrap();
    assert_eq!(received.success().unwrap(), "confirmed\n");
}

#[test]
fn a_new_volume_is_accepted_and_its_data_is_private() {
    use std::os::unix::fs::MetadataExt as _;
    let volume = tempfile::tempdir().unwrap();
    fs::create_dir(volume.path().join("lost+found")).unwrap();
    Server::start(volume.path()).unwrap().stop().unwrap();

    let broker = Broker::start();
    let files = fs::read_dir(broker.data()).unwrap().map(|entry| entry.unwrap().path());
    for path in files.chain([broker.data()]) {
        // A temporary file may be gone by now.
        let mode = path.metadata().map_or(0, |metadata| metadata.mode());
        assert_eq!(mode & 0o027, 0, "{} has mode {mode:o}", path.display());
    }
}
