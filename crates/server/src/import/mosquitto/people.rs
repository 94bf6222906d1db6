//! Who may do what with Mosquitto, as users and roles: its password files and access lists.
//!
//! A role has no `deny`. What it would have taken something away from is not permitted at all, and
//! named: nobody may do more than before.

use std::fmt::Write as _;
use std::path::Path;

use courant::{Access, AccessOptions, UserOptions};

use crate::config::Fault;
use crate::import::mosquitto::{lines, shown, written};

/// The role for the lines that are about every user.
const EVERYBODY: &str = "everybody";

/// Whom a line of an access list is about.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Who {
    Anonymous,
    User(String),
    Everybody,
}

/// What a line of an access list says.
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

/// All users, and what they may do.
#[derive(Debug, Default)]
pub(super) struct People {
    /// Names and hashes; none for who comes with a certificate.
    users: Vec<(String, Option<String>)>,
    lines: Vec<Line>,
    has_list: bool,
    left: String,
}

impl People {
    pub(super) fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    fn leave(&mut self, place: &str, reason: &str) {
        let _ = writeln!(self.left, "#   {}: {reason}", shown(place));
    }

    /// Reads lines such as `ann:$7$101$…`.
    pub(super) fn read_passwords(&mut self, path: &Path) -> Result<(), Fault> {
        for (place, line) in lines(path)? {
            let (name, hash) = line.split_once(':').unwrap_or((&line, ""));
            let (name, hash) = (name.trim().to_owned(), hash.trim().to_owned());
            let user = UserOptions {
                name: name.clone(),
                password_hash: Some(hash.clone()),
                ..UserOptions::default()
            };
            let options = AccessOptions { users: vec![user], ..AccessOptions::default() };
            if self.users.iter().any(|(there, _)| *there == name) {
                self.leave(&place, "this user is there twice");
            } else if hash.is_empty() {
                self.leave(&place, "this user has no password, and could never log in");
            } else if Access::new(options).is_err() {
                let reason = "no hash of Mosquitto: make one with `courant user hash`";
                self.leave(&format!("{place}: the password of {name}"), reason);
            } else {
                self.users.push((name, Some(hash)));
            }
        }
        Ok(())
    }

    /// Reads lines such as `user ann`, `topic read a/#` and `pattern write home/%u/#`.
    pub(super) fn read_acl(&mut self, path: &Path) -> Result<(), Fault> {
        self.has_list = true;
        let mut user = Who::Anonymous;
        for (place, line) in lines(path)? {
            let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
            let rest = rest.trim();
            let who = match word.to_ascii_lowercase().as_str() {
                "user" => {
                    user = Who::User(rest.to_owned());
                    continue;
                }
                "topic" => user.clone(),
                "pattern" => Who::Everybody,
                _ => {
                    self.leave(&place, "there are `user`, `topic` and `pattern`");
                    continue;
                }
            };
            let (rule, topic) = match rest.split_once(char::is_whitespace) {
                None => (Some(Rule::Permit { read: true, write: true }), rest),
                Some((rule, topic)) => (rule_of(rule), topic.trim()),
            };
            match rule {
                Some(rule) if !topic.is_empty() => {
                    self.lines.push(Line { place, who, rule, topic: topic.to_owned() });
                }
                _ => self.leave(
                    &place,
                    "`read`, `write`, `readwrite` or `deny` is expected, and a topic",
                ),
            }
        }
        Ok(())
    }

    /// Takes those for users whom the access lists name: each comes with a certificate.
    pub(super) fn take_certified(&mut self) {
        for line in &self.lines {
            if let Who::User(name) = &line.who
                && !self.users.iter().any(|(there, _)| there == name)
            {
                self.users.push((name.clone(), None));
            }
        }
    }

    /// Writes users and roles, and adds what is left out to `left`.
    pub(super) fn write(&mut self, text: &mut String, left: &mut String) {
        let mut roles = String::new();
        let everybody = if self.has_list {
            self.name_strangers();
            self.role(EVERYBODY, &Who::Everybody, &mut roles)
        } else if self.has_users() {
            write_role(&mut roles, EVERYBODY, &["#".to_owned()], &["#".to_owned()]);
            Some(EVERYBODY.to_owned())
        } else {
            None
        };
        for (name, hash) in self.users.clone() {
            let who = Who::User(name.clone());
            let own = self.role(&format!("topics of {name}"), &who, &mut roles);
            let shared = everybody.clone().filter(|_| !self.is_shut_out(&who));
            let names: Vec<_> = own.iter().chain(&shared).map(|role| written(role)).collect();
            let _ = writeln!(text, "\n[[users]]\nname = {}", written(&name));
            if let Some(hash) = hash {
                let _ = writeln!(text, "password_hash = {}", written(&hash));
            }
            let _ = writeln!(text, "roles = [{}]", names.join(", "));
        }
        if !roles.is_empty() {
            text.push_str(
                "\n# Clients subscribe to what `consume` covers. Mosquitto lets them subscribe to \
                 more,\n# and sends only what they may read.\n",
            );
            text.push_str(&roles);
        }
        left.push_str(&self.left);
    }

    /// Names the lines that are about nobody who can log in.
    fn name_strangers(&mut self) {
        let mut strangers = Vec::new();
        for Line { place, who, .. } in &self.lines {
            let reason = match who {
                Who::Anonymous => "as long as there are users, nobody comes without one".to_owned(),
                Who::User(name) if !self.users.iter().any(|(there, _)| there == name) => {
                    format!("the user {name} has no password")
                }
                _ => continue,
            };
            strangers.push((place.clone(), reason));
        }
        for (place, reason) in strangers {
            self.leave(&place, &reason);
        }
    }

    /// Writes the role of what some lines permit. `None` if that is nothing.
    fn role(&mut self, name: &str, who: &Who, out: &mut String) -> Option<String> {
        let (mut publish, mut consume, mut left) = (Vec::new(), Vec::new(), Vec::new());
        for Line { place, rule, topic, .. } in self.lines.iter().filter(|line| line.who == *who) {
            let Rule::Permit { read, write } = *rule else { continue };
            if let Some(denied) = self.denied(who).find(|denied| overlap(&denied.topic, topic)) {
                let denied = &denied.topic;
                let reason = format!("a role cannot leave out {denied}: write narrower patterns");
                left.push((place.clone(), reason));
            } else if let Some(pattern) = pattern(topic, *who == Who::Everybody) {
                for (list, is_permitted) in [(&mut publish, write), (&mut consume, read)] {
                    if is_permitted && !list.contains(&pattern) {
                        list.push(pattern.clone());
                    }
                }
            } else {
                left.push((place.clone(), format!("no pattern means the same as {topic}")));
            }
        }
        for (place, reason) in left {
            self.leave(&place, &reason);
        }
        if publish.is_empty() && consume.is_empty() {
            return None;
        }
        write_role(out, name, &publish, &consume);
        Some(name.to_owned())
    }

    fn denied(&self, who: &Who) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(move |line| line.who == *who && line.rule == Rule::Deny)
    }

    /// Returns true if a user is denied something that everybody else may do; that is named.
    fn is_shut_out(&mut self, who: &Who) -> bool {
        let shared = self.lines.iter().filter(|line| line.who == Who::Everybody);
        let shared: Vec<_> = shared.map(|line| &line.topic).collect();
        let is_shared = |denied: &&Line| shared.iter().any(|topic| overlap(&denied.topic, topic));
        let Some(place) = self.denied(who).find(is_shared).map(|line| line.place.clone()) else {
            return false;
        };
        self.leave(&place, "so this user does not have the role that everybody else has");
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
    let is_any = |level: &str| level == "+" || level == "%u" || level == "%c";
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || is_any(a) || is_any(b) => {}
            _ => return false,
        }
    }
}

/// The pattern for the same topics. `None` if there is none.
fn pattern(topic: &str, has_names: bool) -> Option<String> {
    let levels = topic.split('/').map(|level| match level {
        "+" => Some("*".to_owned()),
        "#" => Some("#".to_owned()),
        "%u" | "%c" if has_names => Some(level.to_owned()),
        _ if level.contains(['+', '#', '*']) => None,
        _ if level.contains("%u") || level.contains("%c") => None,
        _ => Some(level.replace('.', "/")),
    });
    let levels: Option<Vec<_>> = levels.collect();
    levels.map(|levels| levels.join("."))
}

fn write_role(out: &mut String, name: &str, publish: &[String], consume: &[String]) {
    let list = |patterns: &[String]| {
        let patterns: Vec<_> = patterns.iter().map(|pattern| written(pattern)).collect();
        patterns.join(", ")
    };
    let (name, publish, consume) = (written(name), list(publish), list(consume));
    let _ = writeln!(out, "\n[[roles]]\nname = {name}\nnamespace = \"/\"");
    let _ = writeln!(out, "publish = [{publish}]\nconsume = [{consume}]");
}
