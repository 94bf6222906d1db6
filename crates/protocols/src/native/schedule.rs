//! Declares and describes schedules in the text protocol.

use crate::native::option::{not_text, text};
use crate::publish::place;
use crate::refusal::Refused;
use courant::{
    AdminAnswer, AdminRequest, Missed, Properties, Refusal, ScheduleChange, ScheduleReport, Session,
};
use courant_wire::Excerpt;
use courant_wire::text::{self as wire, Key, Line, Options};

/// What DECLARE says of a schedule beside `key`, `ttl` and `content_type`.
const WORDS: &str = "cron, zone, missed, paused, clear_ttl, to and body";

/// DECLARE of a schedule: makes it, or changes what is said.
pub(crate) async fn declare(
    session: &mut Session,
    destination: &wire::Destination<'_>,
    options: &Options<'_>,
) -> Result<AdminAnswer, Refused> {
    let mut buffer = Vec::new();
    let name = destination.name(&mut buffer)?;
    let wrong = |sentence: String| Refused { refusal: Refusal::BadOption, sentence, closes: false };
    let (mut said, mut body) = (Vec::new(), None);
    for (word, value) in options.policies() {
        let mut bytes = Vec::new();
        let value = value.bytes(&mut bytes).unwrap_or(value.raw());
        if word == "body" {
            body = Some(value.to_vec());
            continue;
        }
        let value = std::str::from_utf8(value).map_err(|_| not_text("an option"))?;
        said.push((word, value.to_owned()));
    }
    let key = text(options, Key::RoutingKey)?.unwrap_or_default();
    let content_type = text(options, Key::ContentType)?;
    let mut change = ScheduleChange::default();
    change.ttl_ms = options.number(Key::Ttl);
    for (word, value) in &said {
        match *word {
            "cron" => change.cron = Some(value),
            "zone" => change.zone = Some(value),
            "to" => change.to = Some(place(value, key.as_bytes()).map_err(wrong)?),
            "missed" => {
                let missed = Missed::from_word(value);
                let missed = missed.ok_or_else(|| wrong("missed must be once, all or skip".into()));
                change.missed = Some(missed?);
            }
            "clear_ttl" if value == "yes" && change.ttl_ms.is_none() => change.ttl_ms = Some(0),
            "clear_ttl" if value == "no" => {}
            "clear_ttl" => {
                return Err(wrong("clear_ttl must be yes or no, and yes excludes ttl".into()));
            }
            "paused" => match &value[..] {
                "yes" => change.paused = Some(true),
                "no" => change.paused = Some(false),
                _ => return Err(wrong("paused must be yes or no".into())),
            },
            _ => {
                let word = Excerpt::from(word.as_bytes());
                return Err(wrong(format!(
                    "unknown schedule option {word}. The options are {WORDS}"
                )));
            }
        }
    }
    let properties = Properties { content_type: content_type.as_deref(), ..Properties::default() };
    if body.is_some() || content_type.is_some() {
        change.message = Some((&properties, body.as_deref().unwrap_or_default()));
    }
    Ok(session.admin(AdminRequest::SetSchedule(name, change)).await?)
}

/// A schedule as a list shows it.
pub(crate) fn report<'o>(line: Line<'o>, report: &ScheduleReport) -> Line<'o> {
    let texts = [
        ("schedule", &report.name),
        ("cron", &report.cron),
        ("zone", &report.zone),
        ("about", &report.about),
        ("to", &report.to),
        ("key", &report.key),
    ];
    let mut line = texts
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .fold(line, |line, (name, text)| line.text(name, text.as_bytes()));
    line = line.token("missed", report.missed.as_str().as_bytes());
    if let Some(owner) = &report.owner {
        line = line.text("owner", owner.as_bytes());
    }
    if report.paused {
        line = line.yes_no("paused", true);
    }
    let numbers = [("ttl", report.ttl_ms), ("ran", report.ran_ms)];
    for (name, number) in numbers {
        line = number.into_iter().fold(line, |line, number| line.number(name, number));
    }
    line = report.next_ms.iter().fold(line, |line, next_ms| line.number("next", *next_ms));
    match &report.problem {
        Some(problem) => line.text("problem", problem.as_bytes()),
        None => line,
    }
}
