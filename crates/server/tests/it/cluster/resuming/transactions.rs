//! AMQP transactions that span shards.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};

use super::{SetOnDrop, all_grow, amqp, cluster_with, counts};

/// Each transaction replaces the number in the queue of every shard with the next one.
#[test]
fn each_part_is_committed_once() {
    let mut cluster = cluster_with(3);
    let (mut client, is_over, commits) =
        (amqp(&cluster[0]), AtomicBool::new(false), [AtomicU64::new(0)]);
    let queues = [0, 1, 2].map(|shard| cluster.name_on("q", shard));
    let basic = Basic { delivery_mode: Some(2), ..Basic::default() };
    for queue in &queues {
        client.declare(queue, 2, |_| {}).unwrap();
        cluster.client(0).publish(&format!("queue:{queue}"), b"0").unwrap();
    }
    client.call(1, MethodId(90, 10), |it| it).unwrap();
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| {
            for number in (0..u64::MAX).take_while(|_| !is_over.load(SeqCst)) {
                for queue in &queues {
                    let got = client.get(queue).unwrap().unwrap();
                    assert_eq!(got.body(), number.to_string());
                    client
                        .publish(("", queue), basic, (number + 1).to_string().as_bytes())
                        .unwrap();
                    client.say(1, id::ACK, |it| it.u64(got.tag()).u8(0)).unwrap();
                }
                client.say(1, MethodId(90, 20), |it| it).unwrap();
                client.expect(id::TX_COMMIT_OK).unwrap();
                commits[0].fetch_add(1, SeqCst);
            }
        });
        cluster.change_leaders(20, |_| all_grow(&commits, 2));
    });
    for queue in &queues {
        assert_eq!(counts(&mut cluster.client(0), queue), ["1", "0"]);
    }
}
