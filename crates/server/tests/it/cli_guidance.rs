//! The errors, warnings and tables of the CLI lead to the right next step.

use courant_e2e::broker::Broker;
use courant_e2e::broker::site::{PASSWORD, Site, user};

#[test]
fn the_counts_of_queues_have_fixed_columns() {
    let broker = Broker::start();
    broker.done("declare a --max-length 5");
    broker.done("pub b x --declare --delay 1h");
    assert!(broker.done("ls queues").lines().next().unwrap().ends_with("Delayed"));
    let table = broker.done("ls queues --wide");
    let rows: Vec<Vec<_>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0][..6], ["Queue", "Ready", "Unacked", "Size", "Consumers", "Delayed"]);
    assert_eq!(rows[1], ["a", "0", "0", "0", "B", "0", "0", "5"]);
}

#[test]
fn a_suggested_command_reaches_the_same_broker() {
    let broker = Broker::start();
    broker.done("declare it's%20paused --paused");
    broker.done("pub it's%20paused x");
    let explain = format!("courant explain \"it's paused\" --addr {}", broker.address());
    let output = broker.shell(&format!("unset COURANT_ADDR; {explain}")).success().unwrap();
    let resume = output.lines().find(|line| line.contains("courant resume")).unwrap();
    assert!(resume.ends_with(&format!("%20paused' --addr {}", broker.address())), "{output}");
    assert_eq!(broker.shell(resume).stdout, "resumed queue:it's%20paused\n");
}

#[test]
fn a_plan_checks_what_it_refers_to() {
    let broker = Broker::start();
    let schedule = "[queues.a]\n[schedules.n]\ncron = '@yearly'\nto = 'b'\n";
    for file in [schedule, "[queues.a]\n[[bindings]]\nfrom = 'x'\nto = 'a'\n"] {
        for command in ["plan -", "apply -"] {
            let ended = broker.run_with(command, file);
            assert_eq!((ended.code(), ended.stdout.as_str()), (Some(1), ""), "{ended:?}");
            assert!(ended.stderr.contains("neither in the file nor on the broker"), "{ended:?}");
        }
    }
    broker.done("declare b");
    broker.run_with("apply -", schedule).success().unwrap();
    for file in [schedule, "[queues.a]\n"] {
        let ended = broker.run_with("plan - --delete", file);
        let warning = "schedule \"n\" needs queue \"b\", which --delete removes";
        assert!(ended.code() == Some(0) && ended.stderr.contains(warning), "{ended:?}");
    }
}

#[test]
fn a_closed_pipe_consumes_only_what_was_read() {
    let broker = Broker::start();
    broker.run_with("pub q --declare --lines", &"x\n".repeat(2000)).success().unwrap();
    assert_eq!(broker.shell("courant sub q | head -1").success().unwrap(), "x\n");
    let queue = &broker.json("show q --json")[0];
    assert_eq!(queue["ready"].as_u64().unwrap() + queue["open"].as_u64().unwrap(), 1999);
}

#[test]
fn a_missing_name_gets_advice_that_fits_the_command() {
    let broker = Broker::start();
    for object in ["emails", "topic:ev", "50%2525"] {
        broker.done(&["declare", object]);
    }
    for (line, advice) in [
        ("delete typo", "\"typo\" does not exist. To list the queues, run: courant ls queues\n"),
        ("explain emials", "Did you mean queue:emails?\n"),
        ("show 50%25", "Did you mean queue:50%2525?\n"),
        ("pub ev x", "Did you mean topic:ev? If not, declare it first"),
        ("sub ev", "Did you mean topic:ev?"),
        ("dlq ls typo/dead", "201 "),
    ] {
        broker.refused(line, advice);
    }
    assert_eq!(broker.done("dlq ls emails"), "no dead letters in queue:emails/dead\n");
    assert_eq!(broker.done("dlq redrive emails"), "redriven 0\n");
}

#[test]
fn a_conflicting_declaration_shows_both_values_and_a_command() {
    let broker = Broker::start();
    broker.done("declare q --max-attempts 3 --max-length 9");
    for (flags, values) in [
        ("--max-attempts 4", "max_attempts (current: 3, requested: 4)"),
        ("--max-attempts 4 --message-ttl 90s", "message_ttl (current: not set, requested: "),
    ] {
        let declare = format!("declare q {flags}");
        let error = broker.refused(&declare, values);
        broker.shell(error.split_once("change it: ").unwrap().1).success().unwrap();
        broker.done(&declare);
    }
    broker.done("declare exchange x");
    broker.refused("declare exchange x --type topic", "type (current: direct, requested: topic)");
}

#[test]
fn access_errors_name_the_user_the_command_and_the_flags() {
    let users = [user("app", "publish = ['#']"), user("far", "namespace = 'b'\ninspect = ['#']")];
    let site = Site::start(&users.concat());
    site.declare("DECLARE queue:q");
    let by = |user: &str, line: &str| format!("{line} --user {user} --password {PASSWORD}");
    site.refused("ls queues", "Pass --user (or set COURANT_USER)");
    site.refused(&by("far", "ls queues"), "user \"far\" has no role in namespace \"/\". Choose");
    site.refused(&by("app", "purge q"), "cannot run \"courant purge\" on queue \"q\"");
    site.refused(&by("app", "pause q"), "cannot run \"courant pause\"");
    for line in ["export", "ls queues"] {
        let ended = site.run(&by("app", line));
        assert!(ended.code() == Some(0) && ended.stderr.contains("incomplete"), "{ended:?}");
    }
    assert_eq!(site.run(&by("admin", "export")).stderr, "");
}

#[test]
fn a_change_names_the_permission_for_the_queue_before_that_for_its_dead_letters() {
    let site = Site::start(&user("viewer", "inspect = ['#']"));
    site.declare("DECLARE queue:q dead_letter:queue:other");
    let pause = format!("pause q --user viewer --password {PASSWORD}");
    site.refused(&pause, "lacks the configure permission");
}

#[test]
fn peek_tells_the_publisher_from_the_consumer() {
    let broker = Broker::start();
    broker.done("pub q x --declare");
    let mut client = broker.client();
    client.line("GET queue:q").unwrap();
    let details = broker.done("peek q -v");
    for text in ["unacked", "Delivered to", "Publisher client ID"] {
        assert!(details.contains(text), "{details}");
    }
    assert_eq!(broker.json("peek q --json")[0]["state"], "delivered");
}

#[test]
fn a_usage_error_lists_the_choices_and_ignores_the_environment() {
    let ended = Broker::start().shell("courant ls");
    assert_eq!(ended.code(), Some(2));
    for text in ["Usage: courant ls [OPTIONS] <WHAT> [DEST]", "queues, topics"] {
        assert!(ended.stderr.contains(text), "{ended:?}");
    }
}

#[test]
fn top_counts_a_new_queue_at_once() {
    let broker = Broker::start();
    broker.done("pub q hello --declare");
    let overview = broker.json("top --json").remove(0);
    assert_eq!([&overview["queues"], &overview["queues_shown"][0]["ready"]], [1, 1]);
}

#[test]
fn the_time_until_a_message_is_due_is_rounded() {
    let broker = Broker::start();
    broker.done("pub q hello --declare --delay 178m");
    assert!(broker.done("explain q").contains("3 hours"));
}
