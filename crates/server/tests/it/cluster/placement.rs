//! One conversation has the same results wherever the broker runs it.

use std::collections::BTreeMap;

use courant_e2e::broker::Broker;
use courant_e2e::client::Client;
use courant_e2e::cluster::Cluster;

/// The format of the table is described in the file.
const TABLE: &str = include_str!("placement.txt");
const PREFIXES: [&str; 3] = ["one/", "two/", "six/"];
/// The starts of the fields whose values differ between any two runs.
const VARYING: [&str; 4] = ["msg_id:", "bytes:", "h:dead-letter-time=", "h:dead-letter-hops="];

/// The two clients of the table, and what they have learned.
struct Conversation {
    clients: [Client; 2],
    /// The real prefix for each of [`PREFIXES`].
    prefixes: [String; 3],
    handles: BTreeMap<String, String>,
}

impl Conversation {
    /// Runs a line without its expected words, and returns the result with the table's names.
    fn run(&mut self, line: &str) -> String {
        let (who, command) = line.split_once(' ').unwrap_or((line, ""));
        let client = usize::from(who == "b");
        let mut command = command.to_owned();
        for (prefix, real) in PREFIXES.iter().zip(&self.prefixes) {
            command = command.replace(prefix, real);
        }
        for (body, handle) in &self.handles {
            command = command.replace(&format!("${body}"), handle);
        }
        let bytes = match command.rsplit_once(' ').filter(|_| command.starts_with("PUB")) {
            Some((start, body)) => format!("{start} {}\n{body}\n", body.len()),
            None if command.is_empty() => String::new(),
            None => format!("{command}\n"),
        };
        self.clients[client].send(bytes.as_bytes()).unwrap();
        let mut result = self.read(client);
        while !command.is_empty() && !result.lines().any(is_reply) {
            result = format!("{result}\n{}", self.read(client));
        }
        for (prefix, real) in PREFIXES.iter().zip(&self.prefixes) {
            result = result.replace(real, prefix);
        }
        result.split_whitespace().map(mask).collect::<Vec<_>>().join(" ")
    }

    /// Reads a line, and the body that follows a MSG.
    fn read(&mut self, client: usize) -> String {
        let mut next = || String::from_utf8(self.clients[client].raw_line().unwrap()).unwrap();
        let line = next().trim_end().to_owned();
        if !line.starts_with("MSG") {
            return line;
        }
        let body = next().trim_end().to_owned();
        let handle = line.split(' ').find_map(|it| it.strip_prefix("msg_id:"));
        self.handles.extend(handle.map(|it| (body.clone(), it.to_owned())));
        format!("{line} {body}")
    }
}

fn is_reply(line: &str) -> bool {
    line.starts_with("OK") || line.starts_with("ERR")
}

/// Removes the value of a varying field, and a handle in the text of an error.
fn mask(word: &str) -> &str {
    let is_id = word.len() > 6 && word.contains("000") && !word.contains(':');
    VARYING.into_iter().find(|it| word.starts_with(it)).unwrap_or(if is_id { "ID" } else { word })
}

fn has_words(result: &str, words: &str) -> bool {
    words.split(' ').all(|word| result.split(' ').any(|it| it == word))
}

/// Runs the table on a standalone broker, and through two clients of another placement.
fn compare(placement: &str, clients: [Client; 2], prefixes: [String; 3]) {
    let broker = Broker::launched(|it| it.with("COURANT_NATIVE_PING_INTERVAL", &"1h"));
    let [mut standalone, mut placed] =
        [([broker.client(), broker.client()], PREFIXES.map(str::to_owned)), (clients, prefixes)]
            .map(|(clients, prefixes)| Conversation {
                clients,
                prefixes,
                handles: BTreeMap::new(),
            });
    let mut lines = TABLE.lines().filter(|it| !it.is_empty() && !it.starts_with('#')).peekable();
    let mut problems = Vec::new();
    while let Some(line) = lines.next() {
        let (command, words) = line.split_once(" < ").unwrap();
        let (expected, result) = (standalone.run(command), placed.run(command));
        let exception = lines.next_if(|it| it.starts_with("except ")).and_then(|it| {
            let (places, rest) = it.split_once(" < ").unwrap();
            has_words(places, placement).then(|| rest.split_once(" # ").unwrap().0)
        });
        if !has_words(&expected, words) {
            problems.push(format!("{line}\n  standalone: {expected}"));
        } else if !exception.map_or(result == expected, |words| has_words(&result, words)) {
            problems.push(format!("{line}\n  standalone: {expected}\n  {placement}: {result}"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

fn compare_one_shard(placement: &str, keeps_connections: bool) {
    let mut cluster = Cluster::launched(3, |node| {
        node.set("COURANT_CLUSTER_KEEP_CONNECTIONS", &keeps_connections);
        node.set("COURANT_NATIVE_PING_INTERVAL", "1h");
    });
    let follower = cluster.follower();
    let mut probe = cluster.client(follower);
    let clients = [follower, cluster.leader()].map(|it| cluster.client(it));
    compare(placement, clients, PREFIXES.map(str::to_owned));
    // Only a connection on a home survives a leader change.
    cluster.lead(follower);
    assert_eq!(probe.line("STATS queue:one/jobs").is_ok(), keeps_connections);
}

#[test]
fn a_home_gives_the_results_of_a_standalone_broker() {
    compare_one_shard("home", true);
}

#[test]
fn a_forwarded_connection_gives_the_results_of_a_standalone_broker() {
    compare_one_shard("forwarded", false);
}

#[test]
fn three_shards_give_the_results_of_a_standalone_broker() {
    let cluster = Cluster::sharded_with(3, 3, |it| it.set("COURANT_NATIVE_PING_INTERVAL", "1h"));
    let prefixes = [0, 1, 2].map(|shard| {
        let stem = PREFIXES[usize::from(shard)].trim_end_matches('/');
        format!("{}/", cluster.name_on(stem, shard))
    });
    compare("sharded", [cluster.client(1), cluster.client(2)], prefixes);
}
