//! Generates the table rows of `metrics.md` and `queue-settings.md` in `docs/reference`, and
//! `sdk/queue-settings.json`.
//!
//! The pages provide the prose, the order of the rows, and the columns that the code cannot supply.
//! The tests compare the other columns with the product. `COURANT_WRITE=1` rewrites them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use courant::{POLICIES, Policy, PolicyForm, PolicyValue};
use courant_e2e::binary;
use courant_e2e::broker::Broker;

/// The generated cells of one row, by column heading.
type Row = BTreeMap<&'static str, String>;

/// Units with their sizes, from the largest to the smallest.
type Units = [(&'static str, u64)];

const TIME_UNITS: &Units = &[
    ("year", 365 * 86_400_000),
    ("day", 86_400_000),
    ("hour", 3_600_000),
    ("minute", 60_000),
    ("second", 1000),
    ("millisecond", 1),
];
const SIZE_UNITS: &Units = &[("PiB", 1 << 50), ("GiB", 1 << 30), ("MiB", 1 << 20), ("byte", 1)];

#[test]
#[ignore = "needs curl"]
fn the_metrics_page_matches_the_broker() {
    // The certificate's expiry is the only metric that a new broker may not describe.
    let directory = tempfile::tempdir().unwrap();
    let pem = directory.path().join("tls.pem");
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    std::fs::write(&pem, params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
    let pem = pem.to_str().unwrap();
    let flags = ["--tls-certificate", pem, "--tls-key", pem];
    let broker = Broker::launched(|launch| launch.http().arguments(&flags));
    let port = broker.server().http_address().unwrap().port();
    let curl = format!("curl -fsS --cacert {pem} https://localhost:{port}/metrics");

    let mut rows = BTreeMap::<String, Row>::new();
    for line in broker.shell(&curl).success().unwrap().lines() {
        let (column, name, text) = match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "TYPE", name, text] => ("Type", name, text),
            ["#", "HELP", name, text] => ("Description", name, text),
            _ => continue,
        };
        rows.entry(name.to_owned()).or_default().insert(column, text.to_owned());
    }
    check_page("metrics.md", "Metric", rows);
}

/// The client libraries generate their typed settings from this file.
#[test]
fn the_queue_settings_of_the_sdks_match_the_broker() {
    let rows = POLICIES.iter().map(|setting| {
        let (min, max) = setting.range;
        let number = |kind| format!(r#""{kind}","min":{min},"max":{max}"#);
        let kind = match setting.form {
            PolicyForm::YesNo => r#""boolean""#.to_owned(),
            PolicyForm::Text => r#""string""#.to_owned(),
            PolicyForm::Count => number("count"),
            PolicyForm::Bytes => number("bytes"),
            PolicyForm::Milliseconds => number("duration"),
            PolicyForm::Word(words) => {
                let words: serde_json::Value = words.iter().map(|(word, _)| *word).collect();
                format!(r#""enum","values":{words}"#)
            }
        };
        let (name, about) = (setting.name, serde_json::json!(setting.about));
        format!(r#"    {{"name":"{name}","type":{kind},"description":{about}}}"#)
    });
    let rows = rows.collect::<Vec<_>>().join(",\n");
    let generated = format!("{{\n  \"settings\": [\n{rows}\n  ]\n}}\n");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/queue-settings.json");
    if std::env::var_os("COURANT_WRITE").is_some() {
        std::fs::write(path, &generated).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == generated;
    assert!(is_current, "sdk/queue-settings.json is outdated. Run `cargo xtask fix`.");
}

#[test]
fn the_queue_settings_page_matches_the_broker() {
    let broker = Broker::start();
    let help = broker.run(&["declare", "queue", "--help"]).success().unwrap();
    let rows = POLICIES.iter().map(|setting| {
        let default = setting.usual().map(|value| match value {
            PolicyValue::Number(number) => value_text(setting, number),
            PolicyValue::Text(text) => format!("`{text}`"),
        });
        let row = Row::from([
            ("CLI flag", flag(setting, &help)),
            ("Range", range(setting)),
            ("Default", default.unwrap_or_else(|| "Not set".to_owned())),
            ("Changeable", if is_changeable(setting, &broker) { "Yes" } else { "No" }.to_owned()),
            ("Description", format!("{}.", setting.about)),
        ]);
        (setting.name.to_owned(), row)
    });
    check_page("queue-settings.md", "Setting", rows.collect());
}

/// Returns the setting's flag, if the help of `courant declare queue` lists it.
fn flag(setting: &Policy, help: &str) -> String {
    let (flag, note) = match setting.name {
        "durable" => ("--transient".to_owned(), " turns it off"),
        name => (format!("--{}", name.replace('_', "-")), ""),
    };
    let is_listed = help.lines().any(|line| line.split_whitespace().next() == Some(flag.as_str()));
    if is_listed { format!("`{flag}`{note}") } else { "–".to_owned() }
}

fn range(setting: &Policy) -> String {
    let (min, max) = setting.range;
    let text = |number| value_text(setting, number);
    match setting.form {
        PolicyForm::YesNo | PolicyForm::Word(_) => {
            (min..=max).map(text).collect::<Vec<_>>().join(", ")
        }
        PolicyForm::Text if setting.takes.ends_with(" bytes") => setting.takes.to_owned(),
        PolicyForm::Text => format!("{}; at most {}", setting.takes, quantity(max, SIZE_UNITS)),
        _ => format!("{} to {}", text(min), text(max)),
    }
}

fn value_text(setting: &Policy, number: u64) -> String {
    match setting.form {
        PolicyForm::Count => with_commas(number),
        PolicyForm::Bytes => quantity(number, SIZE_UNITS),
        PolicyForm::Milliseconds => quantity(number, TIME_UNITS),
        _ => format!("`{}`", setting.text(&PolicyValue::Number(number))),
    }
}

/// Formats a number in the largest unit that divides it.
fn quantity(number: u64, units: &Units) -> String {
    if number == 0 {
        return "0".to_owned();
    }
    let (unit, size) = units.iter().find(|(_, size)| number.is_multiple_of(*size)).unwrap();
    let plural = if number == *size || unit.ends_with('B') { "" } else { "s" };
    format!("{} {unit}{plural}", with_commas(number / size))
}

fn with_commas(number: u64) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", with_commas(thousands), number % 1000),
    }
}

/// Returns true if the broker changes the setting of an existing queue to another value.
fn is_changeable(setting: &Policy, broker: &Broker) -> bool {
    let (name, (min, max)) = (setting.name, setting.range);
    let value = match (name, setting.form) {
        ("dead_letter", _) => "none".to_owned(),
        (_, PolicyForm::Text) => "a=2".to_owned(),
        _ => {
            let is_new = |value: &PolicyValue| setting.usual().as_ref() != Some(value);
            let mut values = [max, min].into_iter().map(PolicyValue::Number);
            setting.text(&values.find(is_new).unwrap())
        }
    };
    let mut client = broker.client();
    // Other settings depend on these.
    let required = "retry_delay:1000 fair_share:yes dead_letter:exchange:dead";
    client.line(&format!("DECLARE queue:{name} {required}")).unwrap();
    match client.line(&format!("DECLARE queue:{name} change:yes {name}:{value}")) {
        Ok(_) => true,
        Err(error) if error.to_string().contains("cannot change") => false,
        Err(error) => panic!("this test needs another value than {value} for {name}: {error}"),
    }
}

/// Fills in the tables whose first column has the heading `subject`, and compares the result with
/// the page. Each of `rows` must be in exactly one of these tables.
fn check_page(file: &str, subject: &str, mut rows: BTreeMap<String, Row>) {
    let file = format!("docs/reference/{file}");
    let path = binary::workspace().join(&file);
    let page = std::fs::read_to_string(&path).unwrap();
    let (mut generated, mut headings, mut unknown) = (String::new(), Vec::new(), Vec::new());
    for line in page.lines() {
        let cells: Vec<_> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        let name = cells[0].trim_matches('`');
        if !line.starts_with('|') {
            headings.clear();
        } else if name == subject {
            headings = cells;
        } else if headings.is_empty() || name == "---" {
            // This is another table, or the line under the headings.
        } else if let Some(row) = rows.remove(name) {
            let is_complete = row.keys().all(|heading| headings.contains(heading));
            assert!(is_complete, "the table of {name} in {file} needs {:?}", row.keys());
            for (index, heading) in headings.iter().enumerate() {
                let kept = cells.get(index).copied().unwrap_or("–");
                let cell = row.get(*heading).map_or(kept.to_owned(), |it| it.replace('|', "\\|"));
                write!(generated, "| {cell} ").unwrap();
            }
            generated.push_str("|\n");
            continue;
        } else {
            unknown.push(name);
        }
        writeln!(generated, "{line}").unwrap();
    }
    let missing: Vec<_> = rows.keys().collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "{file} does not list what the broker has.\n\
         Add a row \"| `NAME` |\" to the right table for each of {missing:?}.\n\
         Remove the unknown or repeated rows {unknown:?}.\n\
         Then run `cargo xtask fix`."
    );
    if std::env::var_os("COURANT_WRITE").is_some() {
        std::fs::write(&path, generated).unwrap();
    } else if let Some((old, new)) = page.lines().zip(generated.lines()).find(|(a, b)| a != b) {
        panic!("{file} is outdated. Run `cargo xtask fix`.\npage: {old}\ncode: {new}");
    }
}
