//! Converts Mosquitto's password and ACL files to users and roles.
//!
//! A role cannot deny anything. If a `deny` line restricts a grant, the whole grant is omitted with
//! a warning, so that no user may do more than before.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::Write as _;
use std::path::Path;

use courant::{Access, AccessOptions, Pattern, UserOptions};

use super::{Report, lines};
use crate::config::Fault;
use crate::import::output::{list, literal};

/// The role for the lines that apply to every user.
const EVERYBODY: &str = "everybody";
/// Like MQTT's `#`, and unlike a role's `#`, this does not match names that start with `$`.
const ALL_TOPICS: &str = "*.#";

/// The exchange that carries the `$SYS` topics.
const STATISTICS: &str = "mqtt/sys";

/// The clients that an ACL line applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Who {
    Anonymous,
    User(String),
    Everybody,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Permit { read: bool, write: bool },
    Deny,
}

#[derive(Debug)]
struct Line {
    place: String,
    who: Who,
    rule: Rule,
    topic: String,
}

#[derive(Debug)]
enum Login {
    PasswordHash(String),
    Certificate,
    /// The user stands for the clients without credentials.
    Anonymous,
    /// A token that nobody has.
    Impossible,
}

/// The users and their ACLs.
#[derive(Debug, Default)]
pub(super) struct People {
    users: Vec<(String, Login)>,
    names: BTreeSet<String>,
    lines: Vec<Line>,
    /// The positions in `lines` of the grants and of the denials, by the clients that they name.
    grants: HashMap<Who, Vec<usize>>,
    denials: HashMap<Who, Vec<usize>>,
    /// The name of the user for clients without credentials.
    anonymous: Option<String>,
    /// Whether users may use only the topics in `lines`.
    is_restricted: bool,
    is_client_id_the_user: bool,
}

impl People {
    pub(super) fn new(is_client_id_the_user: bool) -> Self {
        Self { is_client_id_the_user, ..Self::default() }
    }

    pub(super) fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    /// Grants only what an ACL file permits, which is nothing if none is read.
    pub(super) fn restrict(&mut self) {
        self.is_restricted = true;
    }

    /// Returns false if the user exists already.
    fn add(&mut self, name: &str, login: Login) -> bool {
        let is_new = self.names.insert(name.to_owned());
        if is_new {
            self.users.push((name.to_owned(), login));
        }
        is_new
    }

    /// Adds a user who cannot log in, because a broker without users grants everything.
    pub(super) fn add_placeholder(&mut self) {
        self.add("placeholder", Login::Impossible);
    }

    /// Adds the user for clients without credentials, under a name that is not taken.
    pub(super) fn add_anonymous(&mut self) {
        let mut name = "anonymous".to_owned();
        while !self.add(&name, Login::Anonymous) {
            name.push('_');
        }
        self.anonymous = Some(name);
        // In Mosquitto, a `pattern` line also applies to such a client, unless it contains `%u`.
        for index in [&mut self.grants, &mut self.denials] {
            let mut shared = index.get(&Who::Everybody).cloned().unwrap_or_default();
            shared.retain(|at| !self.lines[*at].topic.contains("%u"));
            index.entry(Who::Anonymous).or_default().extend(shared);
        }
    }

    /// Keeps the anonymous user, but as one who cannot log in.
    pub(super) fn lock_anonymous(&mut self) {
        for (_, login) in self.users.iter_mut().filter(|it| matches!(it.1, Login::Anonymous)) {
            *login = Login::Impossible;
        }
    }

    pub(super) fn anonymous(&self) -> Option<&str> {
        self.anonymous.as_deref()
    }

    /// Adds the users that the ACL file names. They log in with a certificate.
    pub(super) fn add_certificate_users(&mut self) {
        for who in self.lines.iter().map(|line| line.who.clone()).collect::<Vec<_>>() {
            if let Who::User(name) = who {
                self.add(&name, Login::Certificate);
            }
        }
    }

    /// Reads lines such as `ann:$7$101$…`.
    pub(super) fn read_passwords(&mut self, path: &Path, report: &mut Report) -> Result<(), Fault> {
        for (place, line) in lines(path)? {
            let (name, hash) = line.split_once(':').unwrap_or((&line, ""));
            let (name, hash) = (name.trim(), hash.trim());
            let user = UserOptions {
                name: name.to_owned(),
                password_hash: Some(hash.to_owned()),
                ..UserOptions::default()
            };
            let options = AccessOptions { users: vec![user], ..AccessOptions::default() };
            if hash.is_empty() {
                report.warn(&place, "the user is omitted, because the line has no password hash");
            } else if Access::new(options).is_err() {
                let consequence = format!(
                    "user {name} is omitted, because the name or the hash is not valid. Create a \
                     hash with `courant user hash`"
                );
                report.warn(&place, &consequence);
            } else if !self.add(name, Login::PasswordHash(hash.to_owned())) {
                report.warn(
                    &place,
                    &format!("user {name} is listed twice, so only the first entry is used"),
                );
            }
        }
        Ok(())
    }

    /// Reads lines such as `user ann`, `topic read a/#` and `pattern write home/%u/#`.
    pub(super) fn read_acl(&mut self, path: &Path, report: &mut Report) -> Result<(), Fault> {
        self.restrict();
        let mut user = Who::Anonymous;
        for (place, line) in lines(path)? {
            let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
            let rest = rest.trim();
            let who = match word.to_ascii_lowercase().as_str() {
                "user" => {
                    user = Who::User(rest.to_owned());
                    continue;
                }
                "topic" => Some(user.clone()),
                "pattern" => Some(Who::Everybody),
                _ => None,
            };
            let (rule, topic) = match rest.split_once(char::is_whitespace) {
                None => (Some(Rule::Permit { read: true, write: true }), rest),
                Some((rule, topic)) => (rule_of(rule), topic.trim()),
            };
            // Skipping a misspelled `user` or `deny` line would grant too much.
            let Some((who, rule)) = who.zip(rule).filter(|_| !topic.is_empty()) else {
                let reason = format!(
                    "{place}: expected `user NAME`, or `topic` or `pattern` followed by \
                     `[read|write|readwrite|deny] TOPIC`"
                );
                return Err(Fault::in_file(path, reason));
            };
            // Courant lets clients choose their IDs, so `%c` would no longer identify the user.
            let is_pinned = self.is_client_id_the_user && who == Who::Everybody;
            let topic = if is_pinned { topic.replace("%c", "%u") } else { topic.to_owned() };
            let index = if rule == Rule::Deny { &mut self.denials } else { &mut self.grants };
            index.entry(who.clone()).or_default().push(self.lines.len());
            self.lines.push(Line { place, who, rule, topic });
        }
        if self.lines.is_empty() {
            report.warn(&path.display().to_string(), "has no rules, so users have no roles");
        }
        Ok(())
    }

    /// Appends the users and roles.
    pub(super) fn write(&self, prefix: &str, text: &mut String, report: &mut Report) {
        let (mut roles, everybody) = (String::new(), format!("{prefix}{EVERYBODY}"));
        let everybody = if self.is_restricted {
            self.report_unused_lines(report);
            self.role(&everybody, &Who::Everybody, &mut roles, report)
        } else if self.has_users() {
            let consume = [ALL_TOPICS.to_owned(), "$SYS.#".to_owned()];
            write_role(&mut roles, &everybody, &consume[..1], &consume);
            Some(everybody)
        } else {
            None
        };
        let patterns = self.select(&self.grants, &Who::Everybody);
        let patterns: Vec<_> = patterns.filter(|it| self.convert(&it.who, it).is_ok()).collect();
        for (name, login) in &self.users {
            let is_anonymous = self.anonymous.as_ref() == Some(name);
            let who = if is_anonymous { Who::Anonymous } else { Who::User(name.clone()) };
            let own = self.role(&format!("{prefix}topics of {name}"), &who, &mut roles, report);
            let shared = everybody.clone().filter(|_| !(is_anonymous && self.is_restricted));
            let shared = shared.filter(|_| !self.is_denied_shared(name, &patterns, report));
            let names: Vec<_> = own.into_iter().chain(shared).collect();
            let credential = match login {
                Login::PasswordHash(hash) => format!("password_hash = {}\n", literal(hash)),
                Login::Certificate | Login::Anonymous => String::new(),
                Login::Impossible => format!("token_hashes = {}\n", list(&["0".repeat(64)])),
            };
            let (name, names) = (literal(name), list(&names));
            let _ = writeln!(text, "\n[[users]]\nname = {name}\n{credential}roles = {names}");
        }
        text.push_str(&roles);
    }

    /// Reports the lines that apply to nobody who can log in.
    fn report_unused_lines(&self, report: &mut Report) {
        for Line { place, who, .. } in &self.lines {
            match who {
                Who::Anonymous if self.anonymous.is_none() => report.warn(
                    place,
                    "anonymous clients cannot log in. To admit them, import the file with \
                     --anonymous NETWORK",
                ),
                Who::User(name) if !self.names.contains(name) => {
                    report.warn(place, &format!("the user {name} has no password"));
                }
                _ => {}
            }
        }
    }

    /// Appends the role for the lines of `who`. Returns its name, unless it would be empty.
    fn role(&self, name: &str, who: &Who, out: &mut String, report: &mut Report) -> Option<String> {
        let (mut publish, mut consume) = (Vec::new(), Vec::new());
        for line @ Line { place, rule, topic, .. } in self.select(&self.grants, who) {
            let Rule::Permit { read, write } = *rule else { continue };
            let pattern = match self.convert(who, line) {
                Ok(pattern) => pattern,
                Err(reason) => {
                    let loser = match who {
                        Who::User(user) => user,
                        Who::Anonymous => "an anonymous client",
                        Who::Everybody => "every user",
                    };
                    report.warn(place, &format!("{loser} loses all of {topic}, because {reason}"));
                    continue;
                }
            };
            if read && ["$SYS/#", "$SYS/broker/#"].contains(&topic.as_str()) {
                consume.push(STATISTICS.to_owned());
            } else if read && topic.starts_with("$SYS/") {
                let text =
                    format!("$SYS can be granted only as a whole, by consuming {STATISTICS}");
                report.warn(place, &text);
            } else if read && Pattern::new(&pattern).is_ok_and(|it| it.matches(STATISTICS)) {
                report.warn(place, &format!("{topic} also permits reading the $SYS topics"));
            }
            publish.extend(write.then(|| pattern.clone()));
            consume.extend(read.then_some(pattern));
        }
        for list in [&mut publish, &mut consume] {
            let mut seen = HashSet::new();
            list.retain(|it| seen.insert(it.clone()));
        }
        if publish.is_empty() && consume.is_empty() {
            return None;
        }
        write_role(out, name, &publish, &consume);
        Some(name.to_owned())
    }

    /// Returns the pattern for a permitted topic filter, or the reason why there is no safe one.
    fn convert(&self, who: &Who, line: &Line) -> Result<String, String> {
        let topic = line.topic.as_str();
        if let Some(denied) = self.select(&self.denials, who).find(|it| overlap(&it.topic, topic)) {
            let denied = &denied.topic;
            return Err(format!("a role cannot deny {denied}. Grant narrower patterns instead"));
        }
        let pattern = pattern(topic, line.who == Who::Everybody);
        let pattern = pattern.ok_or("no pattern matches the same topics")?;
        let is_harmless_user = !self.names.contains("amq") && !self.names.contains("topic");
        let filled = if is_harmless_user { topic.replace("%u", "user") } else { topic.to_owned() };
        // A client can choose any ID, so `%c/#` already reaches every topic.
        if overlap(&filled, "amq/topic") && !["#", "+/#", "%c/#"].contains(&topic) {
            return Err("its pattern would match amq.topic, which grants every topic".to_owned());
        }
        if pattern.starts_with("mqtt/") {
            return Err("its pattern would match the queue of an MQTT session".to_owned());
        }
        Ok(pattern)
    }

    /// Returns the grants or the denials of `who`.
    fn select<'a>(
        &'a self,
        index: &'a HashMap<Who, Vec<usize>>,
        who: &Who,
    ) -> impl Iterator<Item = &'a Line> + use<'a> {
        index.get(who).into_iter().flatten().map(|at| &self.lines[*at])
    }

    /// Returns true, with a warning, if a user is denied a topic that the shared role grants.
    fn is_denied_shared(&self, user: &str, shared: &[&Line], report: &mut Report) -> bool {
        let is_shared = |denied: &&Line| shared.iter().any(|it| overlap(&denied.topic, &it.topic));
        let who = Who::User(user.to_owned());
        let Some(Line { place, topic, .. }) = self.select(&self.denials, &who).find(is_shared)
        else {
            return false;
        };
        let consequence =
            format!("{user} loses all `pattern` lines, because a role cannot deny {topic}");
        report.warn(place, &consequence);
        true
    }
}

fn rule_of(word: &str) -> Option<Rule> {
    match word.to_ascii_lowercase().as_str() {
        "read" => Some(Rule::Permit { read: true, write: false }),
        "write" => Some(Rule::Permit { read: false, write: true }),
        "readwrite" => Some(Rule::Permit { read: true, write: true }),
        "deny" => Some(Rule::Deny),
        _ => None,
    }
}

/// Returns true if a topic may match both filters.
fn overlap(one: &str, other: &str) -> bool {
    let is_any = |level: &str| level == "+" || level.contains("%u") || level.contains("%c");
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || is_any(a) || is_any(b) => {}
            _ => return false,
        }
    }
}

/// Returns the pattern that matches the same topics, if there is one.
fn pattern(topic: &str, has_names: bool) -> Option<String> {
    if topic == "#" {
        return Some(ALL_TOPICS.to_owned());
    }
    let levels = topic.split('/').map(|level| match level {
        "+" => Some("*".to_owned()),
        "#" if !topic.contains("#/") => Some("#".to_owned()),
        "%u" | "%c" if has_names => Some(level.to_owned()),
        _ if level.contains(['+', '#', '*']) => None,
        _ if level.contains("%u") || level.contains("%c") => None,
        _ => Some(level.replace('.', "/")),
    });
    let pattern = levels.collect::<Option<Vec<_>>>()?.join(".");
    Pattern::new(&pattern).is_ok().then_some(pattern)
}

fn write_role(out: &mut String, name: &str, publish: &[String], consume: &[String]) {
    // Without the prefix, a pattern would also permit publishing to queues with matching names.
    let publish: Vec<_> = publish.iter().map(|pattern| format!("$exchange:{pattern}")).collect();
    let (name, publish, consume) = (literal(name), list(&publish), list(consume));
    let _ = writeln!(out, "\n[[roles]]\nname = {name}\nnamespace = \"/\"");
    let _ = writeln!(out, "publish = {publish}\nconsume = {consume}");
}
