//! What `docs/reference/protocols/text.md` says of the ranges of options is what the broker takes.

use courant::{Broker, Options, POLICIES, Policy};
use courant_protocols::{NativeOptions, native};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/reference/protocols/text.md");

/// Options with a range, and a command for each: `@` is the value, `#` a new number, `HANDLE` that
/// of an open delivery.
const RANGES: [(&str, &str); 11] = [
    ("ms", "EXTEND msg_id:HANDLE ms:@"),
    ("ttl", "PUB queue:q ttl:@ 0\n"),
    ("credit", "SUB queue:q sub_id:s# credit:@"),
    ("visibility", "SUB queue:q sub_id:s# visibility:@"),
    ("visibility", "DECLARE queue:q# visibility:@"),
    ("max_length", "DECLARE queue:q# max_length:@"),
    ("max_bytes", "DECLARE queue:q# max_bytes:@"),
    ("max_message_bytes", "DECLARE queue:q# max_message_bytes:@"),
    ("message_ttl", "DECLARE queue:q# message_ttl:@"),
    ("expires", "DECLARE queue:q# expires:@"),
    ("max_attempts", "DECLARE queue:q# max_attempts:@"),
];

/// The range that the page gives an option.
fn range(option: &str) -> (u64, u64) {
    let row = PAGE.lines().find(|line| line.starts_with(&format!("| `{option}:` |"))).unwrap();
    let (_, range) = row.split_once(" from ").unwrap_or_else(|| panic!("no range: {row}"));
    let numbers: Vec<u64> = range.split(' ').filter_map(|word| word.parse().ok()).collect();
    (numbers[0], numbers[1])
}

#[test]
fn the_page_has_the_table_of_policies() {
    let row =
        |policy: &Policy| format!("| `{}:` | {} | {} |", policy.name, policy.about, policy.takes);
    let rows = POLICIES.iter().map(row).collect::<Vec<_>>().join("\n");
    assert!(PAGE.contains(&rows), "the table should be:\n{rows}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_has_the_ranges_of_the_broker() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let options = NativeOptions { address, ..NativeOptions::default() };
    let door = native::listen(broker, options).await.unwrap();
    let address = door.local_addr();
    let checked = tokio::task::spawn_blocking(move || {
        let mut client = BufReader::new(TcpStream::connect(address).unwrap());
        client.get_ref().set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let mut ask = |command: &str| {
            client.get_mut().write_all(format!("{command}\n").as_bytes()).unwrap();
            let mut said = String::new();
            loop {
                let before = said.len();
                assert_ne!(client.read_line(&mut said).unwrap(), 0, "it was closed");
                if said[before..].starts_with("OK") || said[before..].starts_with("ERR") {
                    return said;
                }
            }
        };
        assert_eq!(ask("CONNECT"), "OK\n");
        assert_eq!(ask("DECLARE queue:q"), "OK\n");
        ask("PUB queue:q 0\n");
        let message = ask("GET queue:q");
        let handle = message.split(' ').find_map(|word| word.strip_prefix("msg_id:")).unwrap();
        let mut number = 0;
        for (option, command) in RANGES {
            let (min, max) = range(option);
            let below = min.checked_sub(1).map(|value| (value, false));
            for (value, is_taken) in
                [(max, true), (min, true), (max + 1, false)].into_iter().chain(below)
            {
                number += 1;
                let command = command.replace('@', &value.to_string()).replace("HANDLE", handle);
                let said = ask(&command.replace('#', &number.to_string()));
                assert_eq!(!said.contains("ERR "), is_taken, "{command}: {said}");
            }
        }
    });
    checked.await.unwrap();
}
