//! Backups of a running broker, and what is restored from them.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::cli::Running;
use courant_e2e::random::soak_seed;
use courant_e2e::scenario::backup::{self, Plan, numbers_in};
use courant_e2e::server::Server;
use courant_e2e::traffic::Publisher;
use indicatif::ProgressBar;
use rustix::process::Signal;
use serde_json::Value;

/// Some segments' worth.
const COUNT: u64 = 15_000;

fn filled() -> Broker {
    let broker = Broker::launched(|launch| launch.segments(1 << 20));
    broker.client().line("DECLARE queue:q").unwrap();
    publish(&broker, 0..COUNT);
    broker
}

fn publish(broker: &Broker, numbers: Range<u64>) {
    let publisher = Publisher::new(broker.address(), "queue:q", 256).unwrap();
    let mut publisher = publisher.starting_at(numbers.start);
    // In steps: one batch never spans segments.
    for _ in numbers.step_by(1000) {
        publisher.publish(1000, &mut |_, outcome| outcome.unwrap()).unwrap();
        publisher.finish(&mut |_, outcome| outcome.unwrap()).unwrap();
    }
}

fn done(broker: &Broker, line: &str) -> String {
    broker.shell(line).success().unwrap()
}

fn refused(broker: &Broker, line: &str, why: &str) {
    let ended = broker.shell(line);
    assert!(ended.code() == Some(1) && ended.stderr.contains(why), "{line}: {ended:?}");
}

/// Runs a line that fills the folder `new`, and reads the messages there.
fn restored(broker: &Broker, line: &str) -> Range<u64> {
    done(broker, &format!("rm -rf new && {line}"));
    numbers_in(&Server::start(&broker.folder().join("new")).unwrap(), "q").unwrap()
}

/// A backup to `b.tar` that is in the middle of its work.
fn under_way(broker: &Broker, rate: &str) -> Running {
    let folder = broker.folder().display();
    let line = format!("backup {folder}/b.tar --data {folder}/data --rate {rate}");
    let (running, part) = (broker.begin(&line), broker.folder().join("b.tar.part"));
    until("the backup grows", || part.metadata().is_ok_and(|file| file.len() > 0));
    running
}

fn flip(broker: &Broker, file: &str, offset: usize) {
    let path = broker.folder().join(file);
    let byte = fs::read(&path).unwrap()[offset];
    fs::File::options().write(true).open(path).unwrap().write_at(&[!byte], offset as u64).unwrap();
}

#[test]
fn under_load_it_has_what_was_confirmed_and_nothing_that_was_settled() {
    let (messages, rounds) = if soak_seed().is_some() { (COUNT, 4) } else { (COUNT / 3, 1) };
    let plan = Plan { messages, rounds, segment_bytes: 1 << 20, arguments: Vec::new() };
    // An error is a wrong message; times are not judged here.
    backup::run(&plan, tempfile::tempdir().unwrap().path(), &ProgressBar::hidden()).unwrap();
}

#[test]
fn half_a_backup_is_never_taken_for_a_whole_one() {
    let broker = filled();
    let running = under_way(&broker, "100kB");
    refused(&broker, "courant backup b.tar --data data", "another backup");
    running.signal(Signal::KILL).unwrap();
    running.end().unwrap();
    assert!(!broker.folder().join("b.tar").exists());
    refused(&broker, "courant check b.tar.part", "truncated");
    done(&broker, "courant backup b.tar --data data && courant check b.tar");
    let whole = fs::read(broker.folder().join("b.tar")).unwrap();
    let last = whole.windows(9).rposition(|name| name == b"manifest\0").unwrap();
    for cut in [600, whole.len() / 2, last, last + 520] {
        fs::write(broker.folder().join("half.tar"), &whole[..cut]).unwrap();
        refused(&broker, "courant restore half.tar --data new", "truncated");
        refused(&broker, "courant restore - --data new < half.tar", "truncated");
    }
    refused(&broker, "courant check .", "half.tar");
    // They left nothing in the way, and a folder's newest whole backup counts.
    let ended = broker.shell("courant restore . --data new");
    assert!(ended.stderr.contains("skipped an unusable backup: ./half.tar"), "{ended:?}");
    assert!(ended.success().unwrap().contains("1 queue"));
    refused(&broker, "courant restore b.tar --data new", "not empty");
    broker.shell("mkdir part && head -c 2000000 b.tar | tar -x -C part");
    assert!(Server::start(&broker.folder().join("part")).is_err(), "a broker starts on a part");
}

#[test]
fn it_is_of_the_moment_when_it_began_whatever_becomes_of_the_broker() {
    let mut broker = filled();
    let running = under_way(&broker, "2MB");
    running.signal(Signal::STOP).unwrap();
    broker.kill();
    numbers_in(broker.server(), "q").unwrap();
    publish(&broker, 0..1000);
    running.signal(Signal::CONT).unwrap();
    running.end().unwrap().success().unwrap();
    assert_eq!(restored(&broker, "courant restore b.tar --data new"), 0..COUNT);
    let piped = "courant backup - --data data | courant restore - --data new";
    assert_eq!(restored(&broker, piped), 0..1000);
    assert_eq!(restored(&broker, "mkdir new && tar -xf b.tar -C new"), 0..COUNT);
}

#[test]
fn a_series_copies_what_is_new_and_is_restored_as_of_a_time() {
    let broker = filled();
    done(&broker, "echo 'data = \"data\"' > mine.toml");
    let back_up = |more: &str| {
        let line = format!("courant backup series/ --config mine.toml --json {more}");
        let said: Value = serde_json::from_str(&done(&broker, &line)).unwrap();
        (said["file"].as_str().unwrap().to_owned(), said["bytes"].as_u64().unwrap())
    };
    let (first, full_bytes) = back_up("");
    let between = jiff::Timestamp::now();
    publish(&broker, COUNT..COUNT + 1000);
    let (second, bytes) = back_up("");
    assert!(bytes < full_bytes / 2, "{bytes} of {full_bytes}");
    let restore = "courant restore series --data new";
    assert_eq!(restored(&broker, restore), 0..COUNT + 1000);
    assert_eq!(restored(&broker, &format!("{restore} --before {between}")), 0..COUNT);
    done(&broker, "cmp mine.toml new/courant.toml");
    assert!(done(&broker, "courant check series").contains("16000 messages"));
    refused(
        &broker,
        &format!("{restore} --before 2020-01-01"),
        "has no backup from before 2020-01-01",
    );
    // What is older than a full backup can go.
    back_up("--full");
    assert!(back_up("").1 < full_bytes / 2);
    refused(&broker, &format!("rm {first} && courant check {second}"), "earlier backups");
    assert_eq!(restored(&broker, &format!("rm {second} && {restore}")), 0..COUNT + 1000);
}

#[test]
fn a_restored_broker_does_not_repeat_message_ids() {
    let mut broker = Broker::start();
    broker.client().line("DECLARE queue:q").unwrap();
    let publish = |broker: &Broker| broker.client().publish("queue:q", b"body").unwrap();
    let kept = publish(&broker);
    done(&broker, "courant backup b.tar --data data");
    broker.kill();
    let mut ids = vec![kept, publish(&broker)];
    for restore in [
        "courant restore b.tar --data data",
        "courant restore - --data data < b.tar",
        "mkdir raw && tar -xf b.tar -C raw && courant copy raw data --restored",
    ] {
        broker.terminate(std::time::Duration::from_secs(30));
        done(&broker, &format!("rm -r data && {restore} && courant check data"));
        broker.start_again();
        let new = publish(&broker);
        assert!(ids.iter().all(|id| id.seq >> 32 != new.seq >> 32), "{restore}: {new} in {ids:?}");
        ids.push(new);
        let messages = broker.client().drain("q").unwrap();
        let delivered: Vec<_> = messages.iter().map(|it| it.handle.unwrap().id).collect();
        assert_eq!(delivered, [kept, new], "{restore}");
        assert!(messages[0].redelivered.is_some(), "{restore}");
    }
}

#[test]
fn the_first_format_is_restored_for_ever() {
    let mut broker = Broker::start();
    broker.terminate(std::time::Duration::from_secs(30));
    fs::write(broker.folder().join("b.tar"), include_bytes!("../fixtures/backup-6117a1b.tar"))
        .unwrap();
    done(&broker, "rm -r data && courant restore b.tar --data data && test -s data/courant.toml");
    broker.start_again();
    assert_eq!(bodies(&broker.client().drain("q").unwrap()), ["one", "two"]);
}

#[test]
fn damage_is_named_in_the_log_and_in_the_backup() {
    let mut broker = filled();
    broker.terminate(std::time::Duration::from_secs(30));
    let backup = "courant backup b.tar --data data --config mine.toml";
    done(&broker, &format!("echo '# my users' > mine.toml && {backup}"));
    let whole = fs::read(broker.folder().join("b.tar")).unwrap();
    let find = |bytes: &[u8]| whole.windows(bytes.len()).position(|it| it == bytes).unwrap();
    let mut body = Vec::new();
    courant_e2e::traffic::append_body(5000, 256, &mut body);
    for offset in [find(b"my users"), find(&body)] {
        flip(&broker, "b.tar", offset);
        refused(&broker, "courant check b.tar", "is corrupt");
        refused(&broker, "courant restore b.tar --data new", "is corrupt");
        flip(&broker, "b.tar", offset);
    }
    let segment = done(&broker, "cd data && ls *.segment | head -1").trim().to_owned();
    // Its header, that of its first batch, and the first frame.
    for offset in [20, 520, 590] {
        flip(&broker, &format!("data/{segment}"), offset);
        refused(&broker, backup, &segment);
        flip(&broker, &format!("data/{segment}"), offset);
    }
}
