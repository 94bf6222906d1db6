//! The output of AMQP workers: notifications, transactions and delivery limits.

use courant_e2e::amqp::Amqp;
use courant_wire::amqp::Field;

use super::*;

/// Returns a connection that holds the job of the queue `jobs` on channel 1.
fn worker_with_job(site: &Site) -> Amqp {
    let mut worker = site.amqp(ADMIN);
    worker.call(1, MethodId(60, 10), |it| it.u32(0).u16(1).u8(0)).unwrap();
    worker
        .call(1, MethodId(60, 20), |it| it.u16(0).short(b"jobs").short(b"").u8(0).u32(0))
        .unwrap();
    worker.expect(id::DELIVER).unwrap();
    worker
}

/// Raises a disk alarm whose margin admits the output of jobs.
fn set_mild_alarm(site: &Site) {
    until("the disk is measured", || site.count("courant_disk_free_bytes") > 0);
    let threshold = site.count("courant_disk_free_bytes") * 2;
    set_alarm(site, &format!("limits.disk_free_min_bytes = {threshold}"));
}

#[test]
fn a_worker_is_told_of_an_alarm_only_once_a_publish_waits() {
    let site = Site::start("");
    let mut admin = site.text(ADMIN);
    declare(&mut admin, "jobs", "");
    declare(&mut admin, "results", "");
    let mut worker = worker_with_job(&site);
    set_mild_alarm(&site);
    worker.publish(("", "results"), Basic::default(), b"result").unwrap();
    await_length(&mut admin, "results", 2);
    worker.say(1, id::ACK, |it| it.u64(1).u8(0)).unwrap();
    let reply = worker.declare("results", 1, |_| {}).unwrap();
    assert_eq!(reply.id, id::QUEUE_DECLARE_OK);
    worker.publish(("", "results"), Basic::default(), b"no job").unwrap();
    worker.expect(id::BLOCKED).unwrap();
    set_alarm(&site, "");
    worker.expect(id::UNBLOCKED).unwrap();
}

#[test]
fn a_worker_is_told_of_the_alarm_of_another_shard() {
    let cluster = Cluster::sharded_with_users(1, 3, ALARMS[0]);
    let (at, queue) = (cluster[0].addresses, cluster.name_on("results", 2));
    at.text(ADMIN).unwrap().line(&format!("DECLARE queue:{queue}")).unwrap();
    let is_rejected = || at.text(ADMIN).unwrap().put(&format!("queue:{queue}"), b"x").is_err();
    until("the alarm is on", is_rejected);
    let mut worker = at.amqp(ADMIN).unwrap();
    worker.declare("jobs", 2, |_| {}).unwrap();
    worker
        .call(1, MethodId(60, 20), |it| it.u16(0).short(b"jobs").short(b"").u8(0).u32(0))
        .unwrap();
    worker.publish(("", &queue), Basic::default(), b"no job").unwrap();
    worker.expect(id::BLOCKED).unwrap();
}

#[test]
fn a_transaction_without_an_ack_is_the_output_of_a_job() {
    let site = Site::start("");
    let mut admin = site.text(ADMIN);
    declare(&mut admin, "jobs", "");
    declare(&mut admin, "results", "");
    let mut worker = worker_with_job(&site);
    set_mild_alarm(&site);
    worker.call(1, MethodId(90, 10), |it| it).unwrap();
    worker.publish(("", "results"), Basic::default(), b"result").unwrap();
    worker.say(1, MethodId(90, 20), |it| it).unwrap();
    await_length(&mut admin, "results", 2);
}

#[test]
fn a_job_whose_output_exceeds_a_quota_keeps_its_delivery_limit() {
    let site = Site::start("limits.memory_per_namespace_max_bytes = '1MiB'");
    let mut admin = site.text(ADMIN);
    let declared = site.amqp(ADMIN).declare("jobs", 2, |it| {
        it.add("x-queue-type", Field::Text(b"quorum")).add("x-delivery-limit", Field::Int(b'I', 1));
    });
    assert_eq!(declared.unwrap().id, id::QUEUE_DECLARE_OK);
    admin.publish("queue:jobs", b"job").unwrap();
    admin.line("DECLARE queue:results durable:no").unwrap();
    let body = vec![0; 64 << 10];
    until("the quota is used up", || admin.put("queue:results", &body).is_err());
    for _ in 0..3 {
        let mut worker = worker_with_job(&site);
        worker.publish(("", "results"), Basic::default(), &body).unwrap();
        assert!(worker.hear().unwrap().text().contains("requeued"));
    }
}
