//! Schedules through the real binary, whose wall clock is set by the test: a year passes, with both
//! changes of summer time in three zones, a leap day, kills, and a clock that is set back.

use courant_e2e::broker::{Broker, until};
use courant_e2e::random::soak_seed;
use std::collections::BTreeMap;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// 2027-03-01 00:00 UTC.
const BEGIN: u64 = 20_878 * DAY;
/// 2028-03-01 00:00 UTC: a year with a leap day.
const END: u64 = BEGIN + 366 * DAY;

/// Schedules, their zones and lines. Where the clocks change, this time of day is skipped once a
/// year, and comes twice once a year.
const DAILY: [(&str, &str, &str); 3] = [
    ("berlin", "Europe/Berlin", "30 2 * * *"),
    ("new-york", "America/New_York", "30 1 * * *"),
    ("lord-howe", "Australia/Lord_Howe", "45 1 * * *"),
];

/// Some of the moments at which a schedule has to run, in milliseconds since 1970: those of the
/// changes, and the days beside them.
fn moments(name: &str) -> &'static [&'static str] {
    match name {
        // 02:30 is skipped on 28 March, and runs at 03:00; on 31 October it comes twice.
        "berlin" => &[
            "2027-03-27T01:30:00Z",
            "2027-03-28T01:00:00Z",
            "2027-03-29T00:30:00Z",
            "2027-10-30T00:30:00Z",
            "2027-10-31T00:30:00Z",
            "2027-11-01T01:30:00Z",
        ],
        // 01:30 comes twice on 7 November.
        "new-york" => &[
            "2027-03-13T06:30:00Z",
            "2027-03-14T06:30:00Z",
            "2027-03-15T05:30:00Z",
            "2027-11-07T05:30:00Z",
            "2027-11-08T06:30:00Z",
        ],
        // The clock goes back by half an hour at 02:00 on 4 April: 01:45 comes twice.
        _ => &["2027-04-02T14:45:00Z", "2027-04-03T14:45:00Z", "2027-04-04T15:15:00Z"],
    }
}

fn ready(broker: &Broker, queue: &str) -> u64 {
    let queues = broker.json("ls queues --json");
    let found = queues.iter().find(|item| item["queue"] == queue);
    found.and_then(|item| item["ready"].as_u64()).unwrap_or(0)
}

/// Milliseconds since 1970.
fn ms(moment: &str) -> u64 {
    let moment: jiff::Timestamp = moment.parse().expect("a moment");
    u64::try_from(moment.as_millisecond()).expect("after 1970")
}

#[test]
fn each_due_time_of_a_year_has_one_run() {
    let mut broker = Broker::at(BEGIN);
    broker.done("declare queue runs");
    for (name, zone, cron) in DAILY {
        let line = ["schedule", "set", name, "--cron", cron, "--zone", zone, "--to", "queue:runs"];
        broker.done(&[&line[..], &["--body", name, "--missed", "all"]].concat()[..]);
    }
    let leap = ["schedule", "set", "leap", "--cron", "0 12 29 2 *", "--to", "queue:runs"];
    broker.done(&[&leap[..], &["--body", "leap"]].concat()[..]);
    // Killed while it makes up for what was missed, each time somewhere else.
    let steps = 8;
    for step in 1..=steps {
        let now = BEGIN + (END - BEGIN) * step / steps;
        broker.set_clock(now);
        if soak_seed().is_some() {
            std::thread::sleep(std::time::Duration::from_millis(900 + 40 * step));
        } else {
            // A running scheduler needs up to a second to notice the new time. A new one does not.
            broker.kill();
            let due_before = (END - BEGIN) * (step - 1) / steps / DAY * 3;
            until("it is catching up", || ready(&broker, "runs") > due_before + 3);
        }
        broker.kill();
        // Somebody sets it back by an hour, and right again.
        broker.set_clock(now - HOUR);
        let expected = (now - BEGIN) / DAY * 3;
        until("all that was due has run", || ready(&broker, "runs") + 3 >= expected);
        broker.set_clock(now);
    }
    let all = 3 * 366 + 1;
    until("the whole year has run", || ready(&broker, "runs") >= all);
    broker.restart();
    let mut runs: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    let items = broker.json("ls messages queue:runs --json");
    assert_eq!(items.len() as u64, all);
    for item in items {
        let name = item["payload"].as_str().expect("text").to_owned();
        let due = item["timestamp"].as_str().and_then(|due| due.parse().ok());
        runs.entry(name).or_default().push(due.or(item["timestamp"].as_u64()).expect("a time"));
    }
    for (name, ..) in DAILY {
        let runs = &runs[name];
        assert_eq!(runs.len(), 366, "{name}");
        assert!(runs.is_sorted_by(|a, b| a < b), "{name}: a due time ran twice");
        for moment in moments(name) {
            assert!(runs.contains(&ms(moment)), "{name} has no run at {moment}");
        }
    }
    assert_eq!(runs["leap"], [ms("2028-02-29T12:00:00Z")]);
}

#[test]
fn what_can_never_run_is_refused_with_what_to_do() {
    let broker = Broker::start();
    broker.done("declare queue q");
    let set = |cron: &'static str, zone: &'static str, to: &'static str| {
        ["schedule", "set", "s", "--cron", cron, "--zone", zone, "--to", to]
    };
    let refused = broker.refused(&set("0 0 30 2 *", "UTC", "queue:q"), "220 bad-schedule");
    assert!(refused.contains("never due"), "{refused}");
    let refused = broker.refused(&set("0 0 * * *", "Europe/Atlantis", "queue:q"), "220 ");
    assert!(refused.contains("Use an IANA name such as Europe/Berlin"), "{refused}");
    let refused = broker.refused(&set("every day", "UTC", "queue:q"), "220 ");
    assert!(refused.contains("minute, hour, day, month and weekday"), "{refused}");
    broker.refused(&set("0 0 * * *", "UTC", "queue:nowhere"), "201 no-such-queue");
    broker.refused("schedule run s", "219 no-such-schedule");
    assert_eq!(broker.done("schedule ls"), "no schedules\n");
}

#[test]
fn a_schedule_is_changed_paused_run_and_ended() {
    let mut broker = Broker::at(BEGIN);
    broker.done("declare queue q");
    let first = ["schedule", "set", "s", "--cron", "0 6 * * *", "--to", "queue:q", "--body", "b"];
    assert_eq!(broker.done(&first), "scheduled s next 2027-03-01T06:00:00Z\n");
    let zone = "schedule set s --zone America/New_York";
    assert_eq!(broker.done(zone), "scheduled s next 2027-03-01T11:00:00Z\n");
    broker.done("schedule pause s");
    broker.kill();
    broker.set_clock(BEGIN + 3 * DAY);
    assert_eq!(broker.done("schedule run s"), "ran s\n");
    broker.done("schedule resume s");
    broker.kill();
    // What was due while it was paused is not made up for.
    broker.set_clock(BEGIN + 4 * DAY);
    until("it runs again", || ready(&broker, "q") == 2);
    let bodies: Vec<_> = broker.json("ls messages queue:q --json");
    assert!(bodies.iter().all(|item| item["payload"] == "b"), "{bodies:?}");
    assert_eq!(broker.done("schedule rm s"), "deleted s\n");
    broker.kill();
    assert_eq!(broker.done("schedule ls"), "no schedules\n");
}

#[test]
fn only_setting_the_message_or_the_destination_changes_the_owner() {
    use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, all_on, user};
    let site = Site::start(&user("ann", &all_on("'#'")));
    let declare = "DECLARE queue:q\nDECLARE schedule:s cron:0%200%201%201%20* to:queue:q";
    site.text("ann").lines(declare).unwrap();
    let mut http = site.http(ADMIN);
    for (change, owner) in [
        (r#"{"paused":true}"#, "ann"),
        (r#"{"paused":false,"cron":"0 0 2 1 *"}"#, "ann"),
        (r#"{"payload":"new"}"#, ADMIN),
    ] {
        assert_eq!(http.call("PUT /v1/schedules/s", change).unwrap().status, 204);
        assert_eq!(http.call("GET /v1/schedules", "").unwrap().json()["items"][0]["owner"], owner);
    }
    site.text("ann").line("DECLARE schedule:s to:queue:q").unwrap();
    let listed = site.done(&format!("schedule ls --user {ADMIN} --password {PASSWORD}"));
    assert!(listed.contains(" ann "), "{listed}");
}
