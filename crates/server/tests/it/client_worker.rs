//! The parts of the Rust client that `sdk/scenarios.json` does not cover, and lists of addresses in
//! the CLI.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use courant_client::admin::{Answer, Backoff, Collection, ExchangeKind, List, Overflow, Request};
use courant_client::testing::TestBroker;
use courant_client::{
    BufferOptions, Bytes, Client, Data, Destination, Job, Json, Login, NewMessage, Options,
    QueueSettings, Reject, Transaction, WhenFull, WorkerError,
};
use courant_e2e::random::soak_seed;
use courant_e2e::server::Launch;
use courant_e2e::{binary, cli};
use rustix::process::Signal;
use tokio::sync::{Notify, mpsc};

fn start() -> TestBroker {
    TestBroker::start_program(binary::path().unwrap()).unwrap()
}

fn with_client(test: impl AsyncFnOnce(Client)) {
    let broker = start();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let test = test(broker.connect().await.unwrap());
        tokio::time::timeout(Duration::from_secs(30), test).await.unwrap();
    });
}

#[test]
fn a_panic_is_a_failed_attempt_with_its_message_as_the_reason() {
    with_client(async |client| {
        let jobs =
            client.declare_queue("jobs", QueueSettings::new().max_attempts(2)).await.unwrap();
        client.publish(&jobs, NewMessage::json(&7).unwrap()).await.unwrap();
        let soon = Duration::from_millis(1);
        let worker = client.worker(&jobs).backoff(soon, soon);
        let worker = tokio::spawn(worker.run(async |Json(number): Json<u32>, job: Job| {
            panic!("cannot handle {number} in attempt {}", job.attempt());
        }));
        let dead = Destination::queue("jobs/dead").unwrap();
        let mut dead = client.subscribe(courant_client::Subscribe::new(dead)).await.unwrap();
        let letter = dead.next().await.unwrap();
        let reason = "the handler panicked: cannot handle 7 in attempt 2";
        assert_eq!(letter.text_header("dead-letter-error"), Some(reason));

        client.delete(&jobs).await.unwrap();
        assert!(matches!(worker.await.unwrap(), Err(WorkerError::Ended(_))));
    });
}

#[test]
fn a_second_complete_recognizes_the_commit_of_an_abandoned_one() {
    with_client(async |client| {
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        client.publish(&jobs, "job").await.unwrap();
        let ((done, mut outcomes), observer) = (mpsc::channel(1), client.clone());
        tokio::spawn(client.worker(&jobs).run(async move |_: Bytes, job: Job| {
            let (id, mut first) = (job.id().unwrap(), Box::pin(job.complete("1")));
            while observer.job_status(id).await?.state != "acked" {
                if let Some(early) = futures_util::FutureExt::now_or_never(&mut first) {
                    return Ok(done.send((id, early.is_ok())).await?);
                }
            }
            drop(first);
            Ok(done.send((id, job.complete("2").await.is_ok())).await?)
        }));
        let (id, has_succeeded) = outcomes.recv().await.unwrap();
        assert!(has_succeeded);
        assert_eq!(client.result::<u8>(id, Duration::from_secs(20)).await.unwrap(), 1);
    });
}

#[test]
fn an_error_after_an_abandoned_complete_fails_the_job() {
    with_client(async |client| {
        let jobs =
            client.declare_queue("jobs", QueueSettings::new().max_attempts(1)).await.unwrap();
        client.command("DECLARE queue:jobs/results max_message_bytes:1").await.unwrap();
        client.publish(&jobs, "job").await.unwrap();
        let observer = client.clone();
        tokio::spawn(client.worker(&jobs).run(async move |_: Bytes, job: Job| {
            let mut complete = Box::pin(job.complete("too large"));
            // Its third request is the commit.
            for _ in 0..3 {
                futures_util::FutureExt::now_or_never(&mut complete).transpose()?;
                observer.queues().await?;
            }
            Err("gave up".into())
        }));
        let dead = courant_client::Subscribe::new(Destination::queue("jobs/dead").unwrap());
        let letter = client.subscribe(dead).await.unwrap().next().await.unwrap();
        assert!(letter.text_header("dead-letter-error").is_some());
    });
}

#[test]
fn one_worker_handles_several_topics_in_any_codec() {
    with_client(async |client| {
        let topics = ["a", "b"].map(|name| Destination::topic(name).unwrap());
        for topic in &topics {
            client.declare_topic(topic.name()).await.unwrap();
            client.declare_subscriber(topic.name(), "audit", QueueSettings::new()).await.unwrap();
        }
        client.publish(&topics[0], NewMessage::msgpack("packed").unwrap()).await.unwrap();
        client.publish(&topics[1], NewMessage::text("plain")).await.unwrap();
        client.publish(&topics[1], r#""untyped""#).await.unwrap();
        let (seen, mut received) = mpsc::channel(3);
        let stop = async move {
            let mut texts = Vec::new();
            for _ in 0..3 {
                texts.extend(received.recv().await);
            }
            texts.sort();
            assert_eq!(texts, ["packed", "plain", "untyped"]);
        };
        let worker = client.worker_for(topics).subscriber("audit").until(stop);
        let handler = async move |Data(text): Data<String>| Ok(seen.send(text).await?);
        worker.run(handler).await.unwrap();
        let queues = client.queues().await.unwrap();
        assert!(queues.len() == 2 && queues.iter().all(|it| it.ready + it.open == 0), "{queues:?}");

        let nothing = client.worker_for([]).run(async |_: Bytes| Ok(())).await;
        assert_eq!(nothing, Err(WorkerError::NoSource));
    });
}

#[test]
fn a_handler_that_blocks_past_its_timeout_keeps_no_job_from_other_workers() {
    let broker = start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // Dropping the sender ends the handler, also if the test fails.
    let (_release, released) = tokio::sync::watch::channel(());
    let test = async {
        let client = broker.connect().await.unwrap();
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        let (started, mut has_started) = mpsc::channel(2);
        let short = Duration::from_millis(600);
        let worker = client.worker(&jobs).buffer(1).lease(short).timeout(short);
        for body in ["hangs", "next"] {
            client.publish(&jobs, body).await.unwrap();
        }
        tokio::spawn(worker.run(async move |_: Bytes| {
            started.send(()).await?;
            tokio::task::block_in_place(|| {
                while released.has_changed().is_ok() {
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
            Ok(())
        }));
        has_started.recv().await.unwrap();
        let mut idle = client.subscribe(courant_client::Subscribe::new(jobs)).await.unwrap();
        while idle.next().await.unwrap().payload() != "next" {}
    };
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), test).await.unwrap() });
}

/// Runs a job while `disturb` runs, and checks that its handler starts once and its ack counts.
async fn assert_runs_once(client: Client, duration: Duration, disturb: impl AsyncFnOnce()) {
    let jobs = Destination::queue("jobs").unwrap();
    client.publish(&jobs, NewMessage::text("job").ordering_key(b"key")).await.unwrap();
    client.publish(&jobs, NewMessage::text("next").ordering_key(b"key")).await.unwrap();
    let (started, mut has_started) = mpsc::channel(8);
    let worker = client.worker(&jobs).concurrency(4).run(async move |text: String| {
        started.send(text).await?;
        tokio::time::sleep(duration).await;
        Ok(())
    });
    let test = async {
        assert_eq!(has_started.recv().await.unwrap(), "job");
        disturb().await;
        assert_eq!(has_started.recv().await.unwrap(), "next");
    };
    tokio::select! {
        stopped = worker => panic!("the worker stopped: {stopped:?}"),
        ended = tokio::time::timeout(duration + Duration::from_secs(30), test) => ended.unwrap(),
    }
}

#[test]
fn a_long_job_runs_once_through_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::new(data.path()).unwrap().start().unwrap();
    let address = server.address().unwrap().to_string();
    let duration = Duration::from_secs(if soak_seed().is_some() { 30 } else { 1 });
    let mut restarted = None;
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(Options::new(&address).declare_on_first_use()).await.unwrap();
        assert_runs_once(client, duration, async || {
            server.kill().unwrap();
            restarted = Some(Launch::new(data.path()).unwrap().native(&address).start().unwrap());
        })
        .await;
    });
}

#[test]
fn a_handler_acks_in_a_transaction_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let server = Launch::new(data.path()).unwrap().start().unwrap();
    let address = server.address().unwrap().to_string();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(Options::new(&address).declare_on_first_use()).await.unwrap();
        let jobs = Destination::queue("jobs").unwrap();
        client.publish(&jobs, "job").await.unwrap();
        client.publish(&jobs, "next").await.unwrap();
        let (events, mut received) = mpsc::channel(8);
        let (own, redelivered) = (client.clone(), Arc::new(Notify::new()));
        let worker = client.worker(&jobs).concurrency(2).run(async move |job: Job| {
            if job.payload() == "next" {
                events.send("next".to_owned()).await?;
            } else if job.payload() == "last" {
                redelivered.notify_one();
            } else {
                redelivered.notified().await;
                let mut transaction = Transaction::new();
                transaction.ack(&job);
                let result = own.commit(transaction).await.map(drop);
                events.send(format!("{result:?}")).await?;
            }
            Ok(())
        });
        let test = async {
            assert_eq!(received.recv().await.unwrap(), "next");
            server.kill().unwrap();
            let _server = Launch::new(data.path()).unwrap().native(&address).start().unwrap();
            let other = Client::connect(Options::new(&address)).await.unwrap();
            other.publish(&jobs, "last").await.unwrap();
            while let Some(event) = received.recv().await.filter(|it| it != "Ok(())") {
                assert_eq!(event, "next");
            }
        };
        tokio::select! {
            stopped = worker => panic!("the worker stopped: {stopped:?}"),
            ended = tokio::time::timeout(Duration::from_secs(30), test) => ended.unwrap(),
        }
    });
}

#[test]
fn a_worker_outlasts_a_typo_in_its_role() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("courant.toml");
    let mut command = Command::new(binary::path().unwrap());
    command.args(["user", "token"]);
    let made = cli::start_command(command).unwrap().end().unwrap().success().unwrap();
    let [token, hash] = ["token:", "hash:"].map(|field| {
        made.lines().find_map(|line| line.strip_prefix(field)).unwrap().trim().to_owned()
    });
    let configure = |queue: &str| {
        let user = format!("name = 'app'\nroles = ['jobs']\ntoken_hashes = ['{hash}']");
        let role = format!("name = 'jobs'\nnamespace = '/'\nconsume = ['{queue}']");
        let others = "publish = ['#']\nconfigure = ['#']";
        std::fs::write(&file, format!("[[users]]\n{user}\n[[roles]]\n{role}\n{others}")).unwrap();
    };
    configure("jobs");
    let launch = Launch::new(&directory.path().join("data")).unwrap();
    let server = launch.arguments(&["--config", file.to_str().unwrap()]).start().unwrap();
    let options = Options::new(server.address().unwrap().to_string());
    let options = options.login(Login::Token(token)).declare_on_first_use();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(options).await.unwrap();
        assert_runs_once(client, Duration::from_secs(1), async || {
            for queue in ["typo", "jobs"] {
                configure(queue);
                server.signal(Signal::HUP).unwrap();
                // The typo lasts longer than the worker's first pause.
                tokio::time::sleep(Duration::from_millis(1500)).await;
            }
        })
        .await;
    });
}

#[test]
fn closing_the_client_flushes_its_buffered_publishers() {
    let broker = start();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = broker.connect().await.unwrap();
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        let publisher = client.buffered_publisher(BufferOptions::new().rate(500)).await.unwrap();
        for _ in 0..100 {
            publisher.publish(&jobs, "job").await.unwrap();
        }
        assert!(client.close().await);
        assert_eq!(broker.connect().await.unwrap().queue("jobs").await.unwrap().ready, 100);
    });
}

#[test]
fn closing_the_client_does_not_wait_for_later_publishes() {
    with_client(async |client| {
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        let publisher = client.buffered_publisher(BufferOptions::new().rate(200)).await.unwrap();
        for _ in 0..20 {
            publisher.publish(&jobs, "job").await.unwrap();
        }
        tokio::spawn(async move {
            while publisher.publish(&jobs, "later").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        assert!(client.close().await);
    });
}

#[test]
fn the_typed_calls_reach_the_broker() {
    with_client(async |client| {
        let dead = client.declare_queue("", QueueSettings::new()).await.unwrap();
        let settings = QueueSettings::new()
            .overflow(Overflow::DropOldest)
            .retry_delay(Duration::from_secs(2))
            .retry_backoff(Backoff::Exponential)
            .dead_letter(&dead);
        let errors = client.declare_queue("errors", settings).await.unwrap();
        client.change_queue("errors", QueueSettings::new().max_length(1)).await.unwrap();
        let logs = client.declare_exchange("logs", ExchangeKind::Direct).await.unwrap();
        let logs = logs.with_key(b"error").unwrap();
        client.bind(&logs, &errors).await.unwrap();
        assert!(client.bindings().await.unwrap().iter().any(|it| it.to == "queue:errors"));
        assert!(client.exchanges().await.unwrap().iter().any(|it| it.name == "logs"));
        assert_eq!(client.publish(&logs, "a").await.unwrap().queues, 1);
        assert!(!client.explain(&logs).await.unwrap().is_empty());
        client.unbind(&logs, &errors).await.unwrap();
        assert_eq!(client.publish(&logs, "b").await.unwrap().queues, 0);
        assert_eq!(client.queue("errors").await.unwrap().ready, 1);
        assert!(client.stats().await.unwrap().get("published").is_some());
        let list = Request::List(List { what: Collection::Namespaces, ..List::default() });
        assert!(matches!(client.admin(list).await, Ok(Answer::Namespaces(_))));
    });
}

#[test]
fn the_cli_tries_each_address() {
    let broker = start();
    // A socket that is bound and does not listen rejects connections, and keeps its port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (down, up) = (socket.local_addr().unwrap(), broker.address());
    let run = |arguments: &str, url: &str| {
        let mut command = Command::new(binary::path().unwrap());
        command.args(arguments.split(' ')).env_remove("COURANT_ADDR").env("COURANT_URL", url);
        cli::start_command(command).unwrap().end().unwrap()
    };
    run(&format!("pub q one --declare --addr {down},{up}"), "not a URL").success().unwrap();
    let received = run("sub q -n 1", &format!("courant://{down},{up}/%2F")).success().unwrap();
    assert_eq!(received, "one\n");

    let failed = run("ls queues", &format!("{down},{down}")).stderr;
    assert!(failed.contains(&format!("cannot connect to any of {down}, {down}: no ")), "{failed}");
    let invalid = run("ls queues", "courant://app:secret@a,,b").stderr;
    assert!(invalid.contains("in COURANT_URL") && !invalid.contains("secret"), "{invalid}");
}

#[test]
fn failed_jobs_and_failed_buffered_messages_are_logged() {
    let log = tempfile::NamedTempFile::new().unwrap();
    // Other tests would disable these events for a subscriber that applies to only one thread.
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    subscriber.with_ansi(false).with_writer(log.reopen().unwrap()).init();
    let logged = async |text: &str, queue: &str| {
        let is_it = |line: &str| line.contains(text) && line.contains(queue);
        while !std::fs::read_to_string(log.path()).unwrap().lines().any(is_it) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    with_client(async |client| {
        let jobs = client.declare_queue("logged-jobs", QueueSettings::new()).await.unwrap();
        client.publish(&jobs, "not a number").await.unwrap();
        tokio::spawn(client.worker(&jobs).run(async |_: Json<u32>| Ok(())));
        logged("a job failed", "logged-jobs").await;
        let publisher = client.buffered_publisher(BufferOptions::new()).await.unwrap();
        publisher
            .publish(&Destination::exchange("undeclared", b"").unwrap(), "lost")
            .await
            .unwrap();
        logged("a buffered message was not published", "undeclared").await;
    });
}

#[test]
fn the_broker_excuses_a_nack_that_follows_a_commit_without_capacity() {
    with_client(async |client| {
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        let full = client.declare_queue("full", QueueSettings::new().max_length(1)).await.unwrap();
        client.publish(&full, "filler").await.unwrap();
        client.publish(&jobs, "job").await.unwrap();
        let ((started, mut attempts), own) = (mpsc::channel(1), client.clone());
        tokio::spawn(client.worker(&jobs).run(async move |job: Job| {
            started.send(job.attempt()).await?;
            let mut transaction = Transaction::new();
            transaction.publish(&full, "result")?;
            transaction.ack(&job);
            // In another task and without its error's type, the commit fails as in release 0.4.0.
            let result = tokio::spawn(async move { own.commit(transaction).await }).await?;
            Err(result.unwrap_err().to_string().into())
        }));
        assert_eq!([attempts.recv().await, attempts.recv().await], [Some(1); 2]);
    });
}

#[test]
fn output_does_not_wait_behind_a_producer_that_waits_for_its_job() {
    let broker = start();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (client, shared) = (broker.connect().await.unwrap(), broker.connect().await.unwrap());
        client.command("DECLARE queue:jobs max_length:1 overflow:block").await.unwrap();
        let out = client.declare_queue("out", QueueSettings::new()).await.unwrap();
        let jobs: Destination = "queue:jobs".parse().unwrap();
        shared.publish(&jobs, "first").await.unwrap();
        let blocked = shared.send(&jobs, "second").await.unwrap();
        tokio::spawn(client.worker(&jobs).run(async move |_: Job| {
            shared.publish(&out, "result").await?;
            Ok(())
        }));
        blocked.await.unwrap();
    });
}

#[test]
fn output_keeps_the_limit_of_a_queue_with_the_same_name_on_another_broker() {
    let other = start();
    with_client(async |client| {
        let remote = other.connect().await.unwrap();
        remote.command("DECLARE queue:jobs max_length:1 overflow:reject").await.unwrap();
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        remote.publish(&jobs, "first").await.unwrap();
        client.publish(&jobs, "job").await.unwrap();
        let ((done, mut outcomes), to) = (mpsc::channel(1), jobs.clone());
        tokio::spawn(client.worker(&jobs).run(async move |_: Job| {
            let is_rejected = remote.publish(&to, "copy").await.is_err();
            done.send(is_rejected).await.unwrap();
            Ok(())
        }));
        assert!(outcomes.recv().await.unwrap());
    });
}

#[test]
fn a_shared_publisher_fails_only_the_job_of_the_failed_message() {
    with_client(async |client| {
        let jobs =
            client.declare_queue("jobs", QueueSettings::new().max_attempts(1)).await.unwrap();
        client.command("DECLARE exchange:unbound kind:direct").await.unwrap();
        let options = courant_client::PublisherOptions::default();
        let publisher = client.publisher(&"exchange:unbound".parse().unwrap(), options);
        let publisher = Arc::new(tokio::sync::Mutex::new(publisher));
        tokio::spawn(client.worker(&jobs).run(async move |job: Job| {
            let message = NewMessage::new("output");
            let message = if job.payload().len() == 1 { message.mandatory() } else { message };
            publisher.lock().await.send(message).await?;
            job.complete("1").await
        }));
        for (payload, is_dead) in [("x", true), ("healthy", false)] {
            let id = client.publish(&jobs, payload).await.unwrap().id.unwrap();
            let result = client.result::<u8>(id, Duration::from_secs(20)).await;
            assert_eq!(result.is_err_and(|it| it.to_string().ends_with("dead")), is_dead);
        }
    });
}

#[test]
fn a_job_fails_with_a_message_that_its_handler_did_not_flush() {
    with_client(async |client| {
        let settings = QueueSettings::new().max_attempts(1);
        let jobs = client.declare_queue("jobs", settings).await.unwrap();
        let (id, own) = (client.publish(&jobs, "job").await.unwrap().id.unwrap(), client.clone());
        tokio::spawn(client.worker(&jobs).run(async move |_: Job| {
            let options = courant_client::PublisherOptions::default();
            own.publisher(&"exchange:missing".parse()?, options).send("result").await?;
            Ok(())
        }));
        let error = client.result::<u8>(id, Duration::from_secs(20)).await.unwrap_err();
        assert!(error.to_string().ends_with("dead"), "{error}");
    });
}

#[test]
fn a_rejected_job_waits_for_its_buffered_messages() {
    with_client(async |client| {
        let settings = QueueSettings::new().max_attempts(1);
        let jobs = client.declare_queue("jobs", settings).await.unwrap();
        let notices = client.declare_queue("notices", QueueSettings::new()).await.unwrap();
        let publisher = client.buffered_publisher(BufferOptions::new().rate(20)).await.unwrap();
        let (id, publisher) =
            (client.publish(&jobs, "job").await.unwrap().id.unwrap(), Arc::new(publisher));
        tokio::spawn(client.worker(&jobs).run(async move |_: Job| {
            for _ in 0..40 {
                publisher.publish(&notices, "failed").await?;
            }
            Err(Reject::new("invalid").into())
        }));
        let error = client.result::<u8>(id, Duration::from_secs(20)).await.unwrap_err();
        assert!(error.to_string().ends_with("dead"), "{error}");
        assert_eq!(client.queue("notices").await.unwrap().ready, 40);
    });
}

#[test]
fn a_buffer_that_an_outage_has_filled_costs_no_attempt() {
    with_client(async |client| {
        let other = start();
        let remote = other.connect().await.unwrap();
        let results = remote.declare_queue("results", QueueSettings::new()).await.unwrap();
        let options = BufferOptions::new().queue_size(1).when_full(WhenFull::Fail);
        let publisher = Arc::new(remote.buffered_publisher(options).await.unwrap());
        drop(other);
        let ping = async || tokio::time::timeout(Duration::from_secs(1), remote.ping()).await;
        while let Ok(Ok(())) = ping().await {}
        publisher.publish(&results, "filler").await.unwrap();
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        client.publish(&jobs, "job").await.unwrap();
        let (started, mut attempts) = mpsc::channel(1);
        tokio::spawn(client.worker(&jobs).run(async move |job: Job| {
            started.send(job.attempt()).await?;
            Ok(publisher.publish(&results, "result").await?)
        }));
        assert_eq!([attempts.recv().await, attempts.recv().await], [Some(1); 2]);
    });
}

#[test]
fn a_permanent_error_of_one_message_does_not_hide_a_temporary_one() {
    std::thread::scope(|scope| {
        for is_buffered in [true, false] {
            scope.spawn(move || reject_after_two_failed_messages(is_buffered));
        }
    });
}

fn reject_after_two_failed_messages(is_buffered: bool) {
    with_client(async |client| {
        let jobs = client.declare_queue("jobs", QueueSettings::new()).await.unwrap();
        let full = client.declare_queue("full", QueueSettings::new().max_length(1)).await.unwrap();
        client.publish(&full, "filler").await.unwrap();
        client.publish(&jobs, "job").await.unwrap();
        let publisher = Arc::new(client.buffered_publisher(BufferOptions::new()).await.unwrap());
        let ((started, mut attempts), own) = (mpsc::channel(1), client.clone());
        tokio::spawn(client.worker(&jobs).run(async move |job: Job| {
            started.send(job.attempt()).await?;
            for to in ["exchange:missing".parse()?, full] {
                if is_buffered {
                    publisher.publish(&to, "notice").await?;
                } else {
                    let options = courant_client::PublisherOptions::default();
                    own.publisher(&to, options).send("notice").await?;
                }
            }
            Err(Reject::new("invalid").into())
        }));
        assert_eq!([attempts.recv().await, attempts.recv().await], [Some(1); 2]);
    });
}
