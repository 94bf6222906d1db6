//! Every operation on every protocol, as a user who lacks its permission.
//!
//! Each protocol has a table. A denied row must fail, name the user and the permission, increment
//! the counter and change nothing. A filtered row must not show the names that contain `secret`.
//! The lists of operations come from the code, so an operation without a row fails the test.

mod amqp;
mod grpc;
mod http;
mod indirect;
mod mqtt;
mod native;
mod pushes;

use std::collections::BTreeSet;

use courant_e2e::binary;
use courant_e2e::broker::site::{ADMIN, PERMISSIONS, Site, all_on, user};
use courant_e2e::cluster::{WITHIN, poll};

use crate::identity::{ROOT, root};

/// A message ID that no queue has.
const ID: &str = "zzzz";

/// What a row expects.
#[derive(Debug, Clone, Copy)]
enum Rule {
    /// It is denied to a user who has every permission except this one, and to `tenant`.
    Needs(&'static str),
    /// It is denied to `tenant`, who may do everything with names that begin with `own`, and
    /// nothing else. The error names this permission.
    Reaches(&'static str),
    /// It is denied to `tenant` and even to `admin`, who lacks a part of the built-in role.
    Administers,
    /// It works for `tenant`, but shows nothing else.
    Filtered,
}

use Rule::{Administers, Filtered, Needs, Reaches};

/// The result of a request: its output, or the text of its denial.
type Outcome = Result<String, String>;

fn site() -> Site {
    site_with("")
}

/// Returns a standalone broker, and then a follower.
fn sites() -> impl Iterator<Item = Site> {
    [Site::start, Site::at_follower].into_iter().map(|start| prepare(start, ""))
}

/// Like [`site`], with more tables in the configuration.
fn site_with(configuration: &str) -> Site {
    prepare(Site::start, configuration)
}

fn prepare(start: fn(&str) -> Site, configuration: &str) -> Site {
    let lacking = PERMISSIONS.map(|missing| {
        let others =
            PERMISSIONS.iter().filter(|it| **it != missing).map(|it| format!("{it} = ['#']\n"));
        user(&format!("no-{missing}"), &others.collect::<Vec<_>>().concat())
    });
    let tenant = user("tenant", &all_on("'own*', 'own*.#'"));
    let site = start(&format!("{configuration}{}{tenant}{}", lacking.concat(), root()));
    site.declare(
        "DECLARE queue:secret retain:60000\nDECLARE queue:own retain:60000
         DECLARE exchange:secret-x\nDECLARE exchange:own-x\n\
          DECLARE topic:secret-t\nDECLARE topic:own-t
         DECLARE topic:secret-t name:s\nBIND exchange:secret-x queue:secret key:k
         BIND exchange:own-x queue:secret key:k\nBIND exchange:secret-x queue:own key:k
         DECLARE schedule:secret-s cron:0%200%201%201%20* to:queue:secret",
    );
    let mut admin = site.text(ADMIN);
    admin.put("queue:secret", b"secret").unwrap();
    admin.put("queue:own", b"mine").unwrap();
    site
}

/// Returns everything that a denied request could have changed.
fn state(site: &Site) -> String {
    let mut admin = site.text(ADMIN);
    admin
        .lines("LIST queues\nLIST exchanges\nLIST bindings\nLIST schedules\nLIST namespaces")
        .unwrap();
    format!("{:?}", admin.told())
}

/// Checks a table. `run` sends a row's request as a user. The text of a denial is empty on a
/// protocol that has none. Afterward the administrator runs every row, to show that the rows are
/// valid.
fn check<R: std::fmt::Debug>(site: &Site, rows: &[(Rule, R)], run: impl Fn(&str, &R) -> Outcome) {
    let before = state(site);
    let mut faults = Vec::new();
    // A follower reports its denials a moment later.
    let is_counted = |before| Some(site.count("courant_denials_total")).filter(|it| *it > before);
    for (rule, request) in rows {
        let (users, permission) = match *rule {
            Needs(permission) => {
                (vec![format!("no-{permission}"), "tenant".to_owned()], permission)
            }
            Reaches(permission) => (vec!["tenant".to_owned()], permission),
            Administers => (vec![ADMIN.to_owned(), "tenant".to_owned()], "built-in role admin"),
            Filtered => {
                let outcome = run("tenant", request);
                if !outcome.as_ref().is_ok_and(|output| !output.contains("secret")) {
                    faults.push(format!("{request:?} is not filtered: {outcome:?}"));
                }
                continue;
            }
        };
        for (index, user) in users.iter().enumerate() {
            let denials = site.count("courant_denials_total");
            let outcome = run(user, request);
            // `tenant` may lack several permissions, and any of them can be named.
            let expected =
                format!("user \"{user}\" lacks the {}", if index == 0 { permission } else { "" });
            if !outcome.as_ref().is_err_and(|text| text.is_empty() || text.contains(&expected)) {
                faults.push(format!("{request:?} as {user}: {outcome:?}"));
            } else if poll(WITHIN, || is_counted(denials)) != Some(denials + 1) {
                faults.push(format!("{request:?} as {user} is not counted once"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(state(site), before);
    site.await_log(&["permission denied", "tenant", "secret"]);
    for (rule, request) in rows {
        let user = if matches!(rule, Administers) { ROOT } else { ADMIN };
        run(user, request).unwrap_or_else(|error| panic!("{request:?}: {error}"));
    }
}

fn source(path: &str) -> String {
    std::fs::read_to_string(binary::workspace().join("crates").join(path)).unwrap()
}

/// Returns the variants of an enum in a source file.
fn variants(path: &str, name: &str) -> BTreeSet<String> {
    let text = source(path);
    let body = text.split_once(&format!("pub enum {name}")).unwrap().1.split_once("\n}").unwrap().0;
    let lines = body.lines().filter_map(|line| line.strip_prefix("    "));
    let names = lines.filter(|line| line.starts_with(char::is_uppercase));
    names.map(|line| line.chars().take_while(char::is_ascii_alphanumeric).collect()).collect()
}

/// Requires that each operation has a row, or is listed as one that reaches no named object.
fn assert_complete(
    operations: &BTreeSet<String>,
    with_row: impl IntoIterator<Item = String>,
    without_object: &str,
) {
    let exempt = without_object.split(',').map(|it| it.trim().to_owned());
    let covered: BTreeSet<_> =
        with_row.into_iter().chain(exempt).map(|it| it.to_lowercase()).collect();
    let missing: Vec<_> =
        operations.iter().filter(|it| !covered.contains(&it.to_lowercase())).collect();
    assert!(operations.len() > 5 && missing.is_empty(), "these operations need a row: {missing:?}");
}
