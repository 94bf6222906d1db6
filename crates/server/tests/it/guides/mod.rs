//! Runs the commands of the README, the quick start, the guides and the operations pages in order,
//! and compares their output with the output that the pages show.
//!
//! `steps.rs` defines which parts of a page are run. Each test lists the commands that its page
//! cannot run here, and supplies what the page leaves to the reader. The programs of
//! the worker tutorials need client libraries, so `cargo xtask external clients sdk` runs them.
//! `cluster.md` and `sharding.md` need a network namespace: see `tests/external/cluster_guide.rs`.

mod page;
mod sandbox;
mod steps;

use courant_e2e::{binary, markdown};
use page::{Page, STOP};

#[test]
fn every_guide_has_a_test() {
    for entry in std::fs::read_dir(binary::workspace().join("docs/guides")).unwrap() {
        let path = entry.unwrap().path();
        // The external tests run the first two, and `identity::recipes` runs the third.
        let elsewhere = ["cluster.md", "sharding.md", "identity-providers.md"];
        let is_elsewhere = elsewhere.iter().any(|name| path.ends_with(name));
        if path.extension().is_some_and(|extension| extension == "md") && !is_elsewhere {
            let call =
                format!("Page::read(\"docs/guides/{}\")", path.file_name().unwrap().display());
            assert!(include_str!("mod.rs").contains(&call), "add a test that calls {call}");
        }
    }
}

#[test]
fn readme() {
    let page = Page::read("README.md").skip("cargo test --workspace");
    page.replace("cargo run -- demo", "courant demo --free-ports --duration 1s").run();
}

#[test]
#[ignore = "needs curl"]
fn quickstart() {
    Page::read("docs/getting-started/quickstart.md").run();
}

#[test]
fn dashboard() {
    Page::read("docs/guides/dashboard.md").run();
}

#[test]
fn following_messages() {
    let publish = "courant pub orders 1234 --header tenant=acme --dedup-key reminder-17 \
                   --delay 1h --declare";
    Page::read("docs/guides/following-messages.md")
        .before("courant find 1234", &[publish])
        .replace("4000002", "$(courant find 1234 | { read; read id _; echo $id; })")
        .run();
}

/// The Python SDK's tests run the Python programs of this page.
#[test]
#[ignore = "needs curl"]
fn testing() {
    Page::read("docs/guides/testing.md")
        .before("courant test advance", &["courant serve --test-mode --data test-data"])
        .run();
}

#[test]
fn single_sign_on() {
    Page::read("docs/guides/single-sign-on.md").run();
}

#[test]
fn embedding() {
    Page::read("docs/guides/embedding.md")
        .skip("cargo add --git URL courant")
        .skip("cargo add tokio --features full")
        .run();
}

/// The guide's program is not compiled, but the example that it is adapted from is.
#[test]
fn the_program_of_the_embedding_guide_matches_the_example() {
    let read = |path| std::fs::read_to_string(binary::workspace().join(path)).expect(path);
    let example = read("crates/broker/examples/embedded.rs");
    let program = markdown::fenced(&read("docs/guides/embedding.md"), "rust").concat();
    for line in program.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        let code = line.trim_start_matches("println!(").trim_end_matches(';');
        let code = code.rsplit("\"./courant-data\"").next().unwrap();
        assert!(example.contains(code), "the example does not contain this line: {line}");
    }
}

#[test]
#[ignore = "needs curl"]
fn replacing_small_brokers() {
    Page::read("docs/guides/replacing-small-brokers.md")
        .replace("--addr localhost:24353", "")
        .replace("localhost:8060", "localhost:7531")
        .replace("localhost:8090", "localhost:7531")
        .skip(r"printf 'CONNECT\nPUB queue:prints 6\nposter\nQUIT\n' | nc localhost 7530")
        .before("courant pub queue:prints ticket", &["courant pub queue:prints poster"])
        .replace("MSG_ID", r#"$(sed -E 's/.*"id":"([^"]*)".*/\1/' read.json)"#)
        .run();
}

#[test]
fn migrate_from_mosquitto() {
    let files = [
        r"printf 'listener 2000 127.0.0.1\npassword_file passwd\nacl_file acl\n' > mosquitto.conf",
        r"printf 'user ann\ntopic read a/#\n' > acl",
        r"printf 'ann:$6$%016d$%085dA==\n' 0 0 > passwd",
    ];
    Page::read("docs/guides/migrate-from-mosquitto.md").before("courant import", &files).run();
}

#[test]
fn migrate_from_rabbitmq() {
    let export = r#"echo '{
        "vhosts": [{"name": "shop"}],
        "queues": [{"vhost": "shop", "name": "orders", "durable": true}],
        "users": [{"name": "shop", "password": "PASSWORD"}],
        "permissions": [
            {"user": "shop", "vhost": "shop", "configure": ".*", "write": ".*", "read": ".*"}
        ]
    }' > definitions.json"#;
    let login = "export COURANT_USER=shop COURANT_PASSWORD=PASSWORD";
    let without_users = ["export COURANT_USER= COURANT_PASSWORD=", "courant serve"];
    Page::read("docs/guides/migrate-from-rabbitmq.md")
        .skip("rabbitmqctl export_definitions definitions.json")
        .skip("rabbitmqctl list_queues -p shop name messages_ready messages_unacknowledged")
        .before("courant import", &[export])
        .before("courant config check", &["cat users.toml >> courant.toml"])
        .before("courant ls queues --namespace", &[login])
        .before("courant health", &without_users)
        .before("courant purge", &["courant declare queue NAME"])
        .replace("JSON", r#"'{"max-length": 1000}'"#)
        .run();
}

/// `tests/it/outbox.rs` runs the SQL of this page.
#[test]
fn outbox() {
    Page::read("docs/guides/outbox.md").replace("sqlite3 shop.db", "cat").run();
}

/// `tests/it/dump.rs` runs the SQL of this page.
#[test]
fn queues_in_sql() {
    Page::read("docs/guides/queues-in-sql.md").run();
}

#[test]
fn replay() {
    let subscriber = ["courant declare topic events", "courant declare subscriber events audit"];
    Page::read("docs/guides/replay.md").before("courant set events/audit", &subscriber).run();
}

#[test]
#[ignore = "needs curl"]
fn retries() {
    let reject_a_job = [
        "courant pub queue:jobs report",
        "curl -X POST localhost:7531/v1/queues/jobs/claim > claim.json",
        r#"sed -E 's/.*"id":("[^"]*").*/{"reject": [\1], "reason": "timeout"}/' claim.json > body"#,
        "curl -d @body localhost:7531/v1/queues/jobs/settle",
    ];
    Page::read("docs/guides/retries.md")
        .before("courant dlq ls", &reject_a_job)
        .replace("MSG_ID", "$(courant dlq ls queue:jobs | sed -n '2s/ .*//p')")
        .run();
}

#[test]
fn sql_storage() {
    Page::read("docs/guides/sql-storage.md")
        .before("courant copy ./courant-data", &["courant pub queue:orders old --declare", STOP])
        .before("courant copy sqlite:", &[STOP])
        .run();
}

#[test]
#[ignore = "needs curl and openssl"]
fn tls() {
    Page::read("docs/guides/tls.md")
        .skip(
            "mosquitto_pub -h broker.example.com -p 8883 --cafile ca.pem   --cert device-7.pem \
             --key device-7-key.pem -q 1 -t sensors/device-7/temperature -m 21.5",
        )
        .run();
}

#[test]
fn topology() {
    Page::read("docs/guides/topology.md")
        .replace("ID", r"$(courant plan topology.toml | sed -nE 's/.*--plan (\w+).*/\1/p')")
        .run();
}

#[test]
fn users() {
    Page::read("docs/guides/users.md")
        .replace("HASH", "$(courant user token | sed -n 's/^hash: *//p')")
        .run();
}

#[test]
fn webhooks() {
    // `push/requests.rs` tests this with a second broker.
    let copy = "courant push set copy --from queue:invoices --header @headers.txt   \
                --url https://other.example:7531/v1/queues/invoices/messages";
    Page::read("docs/guides/webhooks.md").skip(copy).run();
}

#[test]
fn backup() {
    let site = [
        "mkdir /backups",
        r#"echo 'data = "/var/lib/courant"' > /etc/courant/courant.toml"#,
        "courant pub queue:orders hello --declare",
    ];
    // `shards/backups.rs` tests that section on a cluster.
    Page::read_without("docs/operations/backup.md", "## Clusters with several shards")
        .before("courant backup", &site)
        .replace("DIR", "$(echo restored-$$)")
        .replace("FILE", "orders.tar")
        .replace("2026-12-20 14:00", "0s")
        .replace("zstd", "gzip")
        .run();
}

#[test]
fn data_recovery() {
    Page::read("docs/operations/data-recovery.md")
        .before("courant check", &["courant pub queue:orders hello --declare", STOP])
        .replace("DIR", "courant-data")
        .replace("less", "cat")
        .run();
}

#[test]
#[ignore = "needs openssl"]
fn production() {
    Page::read("docs/operations/production.md")
        .skip("chown root:courant cert.pem key.pem *.hash")
        .replace("systemctl restart courant", "courant serve --config /etc/courant/courant.toml")
        // The outcome must not depend on the free space of this machine.
        .replace("2 GiB", "2 MiB")
        .run();
}

#[test]
fn troubleshooting() {
    let site = ["courant pub QUEUE hello --declare", r#"echo 'drain = "1s"' > courant.toml"#];
    Page::read("docs/operations/troubleshooting.md")
        .before("courant top", &site)
        .replace("FILE", "courant.toml")
        .run();
}
