//! Blocked publishers keep their messages, and leave room for workers.

use super::*;

/// This is longer than a blocked publisher keeps a place that another client needs.
const EVICTION: Duration = Duration::from_millis(2500);

#[test]
fn blocked_publishers_leave_a_place_for_a_worker() {
    for stay_connected in [false, true] {
        let site = Site::start(&format!("native.connections_max = 4\n{}", ALARMS[0]));
        site.declare("DECLARE queue:jobs");
        until("the alarm is on", || site.count("courant_alarm{") == 1);
        let _publishers = [(); 4].map(|()| {
            let mut publisher = site.amqp(ADMIN);
            publisher.publish(("", "jobs"), Basic::default(), b"job").unwrap();
            stay_connected.then_some(publisher)
        });
        let worker = poll(PROMPTLY, || Protocol::Amqp.connect(site.addresses(), "jobs").ok());
        assert!(worker.is_some());
    }
}

#[test]
fn closed_subscribers_with_blocked_publishes_leave_a_place_for_a_worker() {
    let site = Site::start(&format!("native.connections_max = 4\n{}", ALARMS[0]));
    site.declare("DECLARE queue:jobs");
    until("the alarm is on", || site.count("courant_alarm{") == 1);
    for _ in 0..4 {
        let mut device = site.mqtt(ADMIN, "", 0);
        device.subscribe("commands", 0).unwrap();
        device.publish(("$queue/jobs", "job"), 0, 0).unwrap();
        device.send(&[0xe0, 0]).unwrap();
    }
    let worker = poll(PROMPTLY, || Protocol::Mqtt.connect(site.addresses(), "jobs").ok());
    assert!(worker.is_some());
}

#[test]
fn a_publisher_that_closes_during_an_alarm_is_released_if_it_expected_a_confirm() {
    let site = Site::start(ALARMS[0]);
    site.declare("DECLARE queue:jobs");
    until("the alarm is on", || site.count("courant_alarm{") == 1);
    site.amqp(ADMIN).publish(("", "jobs"), Basic::default(), b"job").unwrap();
    site.mqtt(ADMIN, "", 0).publish(("$queue/jobs", "job"), 0, 0).unwrap();
    sleep(GRACE);
    let mut confirming = site.amqp(ADMIN);
    confirming.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    confirming.publish(("", "jobs"), Basic::default(), b"job").unwrap();
    drop(confirming);
    site.mqtt(ADMIN, "", 0).publish(("$queue/jobs", "job"), 1, 1).unwrap();
    let released = || site.server().stderr().matches("dropped the blocked publishes").count();
    assert!(poll(PROMPTLY * 3, || (released() >= 2).then_some(())).is_some());
    set_alarm(&site, "");
    await_length(&mut site.text(ADMIN), "jobs", 2);
}

#[test]
fn closed_publishers_free_the_limits_of_their_source_and_user() {
    for limit in ["native.connections_per_source_max = 4", "limits.sessions_per_user_max = 4"] {
        for start in [Site::start, Site::at_follower] {
            let site = start(limit);
            let mut admin = site.text(ADMIN);
            declare(&mut admin, "jobs", "max_length:1 overflow:block");
            for _ in 0..6 {
                let mut publisher =
                    poll(PROMPTLY, || site.addresses().amqp(ADMIN).ok()).expect(limit);
                publisher.publish(("", "jobs"), Basic::default(), b"job").unwrap();
            }
            admin.line("DECLARE queue:jobs change:yes max_length:10").unwrap();
            await_length(&mut admin, "jobs", 7);
        }
    }
}

#[test]
fn connected_publishers_stay_while_a_place_is_free() {
    let site = Site::start("native.connections_max = 20");
    let mut admin = site.text(ADMIN);
    declare(&mut admin, "jobs", "max_length:1 overflow:block");
    let mut publishers = [(); 19].map(|()| site.amqp(ADMIN));
    for publisher in &mut publishers {
        publisher.publish(("", "jobs"), Basic::default(), b"job").unwrap();
    }
    sleep(EVICTION);
    admin.line("DECLARE queue:jobs change:yes max_length:100").unwrap();
    await_length(&mut admin, "jobs", 20);
}

#[test]
fn a_result_that_follows_its_ack_outlives_the_worker() {
    for site in [Site::start(""), Site::at_follower("")] {
        let mut admin = site.text(ADMIN);
        let jobs = declare_jobs(&mut admin);
        declare(&mut admin, "results", "max_length:1 overflow:block");
        for (protocol, queue) in Protocol::ALL.into_iter().zip(jobs) {
            let mut worker = protocol.connect(site.addresses(), &queue).unwrap();
            worker.take().unwrap();
            worker.ack().unwrap();
            sleep(GRACE);
            worker.publish("results", &"x".repeat(100_000)).unwrap();
            sleep(GRACE);
        }
        sleep(EVICTION);
        admin.line("DECLARE queue:results change:yes max_length:10").unwrap();
        await_length(&mut admin, "results", 6);
    }
}

#[test]
fn the_ack_of_its_previous_job_does_not_delay_the_job_of_a_lost_worker() {
    let site = Site::start("");
    let mut admin = site.text(ADMIN);
    declare(&mut admin, "results", "max_length:2 overflow:block");
    declare(&mut admin, "jobs", "");
    admin.publish("queue:jobs", b"second").unwrap();
    let mut worker = Protocol::Amqp.connect(site.addresses(), "jobs").unwrap();
    worker.forward("results").unwrap();
    worker.take().unwrap();
    worker.publish("results", "blocked").unwrap();
    drop(worker);
    admin.line("SUB queue:jobs").unwrap();
    assert_eq!(admin.message_within(PROMPTLY).unwrap().body, b"second");
}
