//! Parses and formats points in time, such as `14:05`, `10m` (ago) and `2026-12-20 14:05`.

use jiff::civil::{Date, Time};
use jiff::{Timestamp, ZonedDateTime};

use crate::quantity;

const DATES: &[&str] = &["%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d %b %Y", "%b %d %Y", "%b %d, %Y"];
const TIMES: &[&str] = &["%H:%M:%S", "%H:%M", "%I:%M%p", "%I:%M %p", "%I%p", "%I %p"];

/// Formats milliseconds since 1970 as a UTC time, to the second.
pub(crate) fn moment_text(ms: u64) -> String {
    let seconds = i64::try_from(ms / 1000).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds).map_or_else(|_| ms.to_string(), |moment| moment.to_string())
}

/// Parses a time in the past, and returns it in milliseconds since 1970. The default time zone is
/// the local one, and a time of day means its most recent occurrence.
pub(crate) fn parse_past(typed: &str) -> Result<u64, String> {
    past(typed, &ZonedDateTime::now())
}

/// Like [`parse_past`], but also accepts a time in the future.
pub(crate) fn parse_moment(typed: &str) -> Result<u64, String> {
    any(typed, &ZonedDateTime::now())
}

fn past(typed: &str, now: &ZonedDateTime) -> Result<u64, String> {
    let ms = any(typed, now)?;
    let is_over = ms <= ms_of(now.timestamp());
    if is_over { Ok(ms) } else { Err(format!("{} is in the future", moment_text(ms))) }
}

fn any(typed: &str, now: &ZonedDateTime) -> Result<u64, String> {
    let text = typed.trim();
    read(text, now).map(ms_of).ok_or_else(|| {
        format!(
            "\"{text}\" is not a valid time. Use 14:05, 2026-12-20 14:05, 2026-12-20T14:05:00Z, or \
             a duration such as 10m for 10 minutes ago"
        )
    })
}

fn ms_of(moment: Timestamp) -> u64 {
    u64::try_from(moment.as_millisecond()).unwrap_or_default()
}

fn read(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let ago = text.strip_suffix("ago").unwrap_or(text).trim_end();
    if let Some(time) = quantity::time(ago) {
        return now.timestamp().checked_sub(time).ok();
    }
    if let Ok(moment) = text.parse::<Timestamp>() {
        return Some(moment);
    }
    let at = |date: Date, time: Time| {
        let there = date.to_datetime(time).to_zoned_datetime(now.time_zone().clone());
        there.ok().map(|there| there.timestamp())
    };
    if let Some(time) = time(text) {
        let today = at(now.date(), time)?;
        let is_over = today <= now.timestamp();
        return if is_over { Some(today) } else { at(now.date().yesterday().ok()?, time) };
    }
    if let Some(date) = date(text, now) {
        return at(date, Time::midnight());
    }
    let ends = text.match_indices(['T', ' ']).map(|(end, _)| end);
    let mut halves = ends.filter_map(|end| Some((text.get(..end)?, text.get(end + 1..)?)));
    halves.find_map(|(day, hour)| at(date(day.trim(), now)?, time(hour.trim())?))
}

fn time(text: &str) -> Option<Time> {
    TIMES.iter().find_map(|form| Time::strptime(form, text).ok())
}

fn date(text: &str, now: &ZonedDateTime) -> Option<Date> {
    match text.to_lowercase().as_str() {
        "today" => Some(now.date()),
        "yesterday" => now.date().yesterday().ok(),
        _ => DATES.iter().find_map(|form| Date::strptime(form, text).ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> ZonedDateTime {
        "2026-12-20T09:30:00+01:00[Europe/Berlin]".parse().unwrap()
    }

    #[test]
    fn moments_are_shown_to_the_second() {
        assert_eq!(moment_text(951_868_799_999), "2000-02-29T23:59:59Z");
        assert_eq!(moment_text(0), "1970-01-01T00:00:00Z");
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        for (typed, shown) in [
            ("9:05", "2026-12-20T08:05:00Z"),
            ("14:05", "2026-12-19T13:05:00Z"),
            ("2:05 pm", "2026-12-19T13:05:00Z"),
            ("2:05PM", "2026-12-19T13:05:00Z"),
            ("yesterday 14:05:30", "2026-12-19T13:05:30Z"),
            ("10m", "2026-12-20T08:20:00Z"),
            (" 2h ago", "2026-12-20T06:30:00Z"),
            ("2026-12-18", "2026-12-17T23:00:00Z"),
            ("2026-07-18 14:05", "2026-07-18T12:05:00Z"),
            ("2026-07-18T14:05", "2026-07-18T12:05:00Z"),
            ("18.7.2026 14:05", "2026-07-18T12:05:00Z"),
            ("18 Jul 2026 14:05", "2026-07-18T12:05:00Z"),
            ("Jul 18, 2026 2 pm", "2026-07-18T12:00:00Z"),
            ("2026-07-18T14:05:00Z", "2026-07-18T14:05:00Z"),
            ("2026-07-18T14:05:00-04:00", "2026-07-18T18:05:00Z"),
            ("2026-07-18 14:05:00+02", "2026-07-18T12:05:00Z"),
        ] {
            let read = past(typed, &now()).map(moment_text);
            assert_eq!(read.as_deref(), Ok(shown), "{typed}");
        }
    }

    #[test]
    fn what_is_no_past_time_is_refused_with_what_to_write() {
        for (typed, why) in [
            ("", "Use 14:05"),
            ("noonish", "Use 14:05"),
            ("7/8/2026", "Use 14:05"),
            ("25:00", "Use 14:05"),
            ("2026-12-20 09:31", "2026-12-20T08:31:00Z is in the future"),
        ] {
            let refused = past(typed, &now()).unwrap_err();
            assert!(refused.contains(why), "{typed}: {refused}");
        }
    }
}
