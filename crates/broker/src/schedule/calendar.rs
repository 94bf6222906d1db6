//! Evaluates cron expressions in time zones. No other module deals with either.
//!
//! An expression has five fields, or six with the seconds first. At a daylight saving transition,
//! an expression with a fixed time runs once. A time in the skipped hour runs right after that
//! hour, and a time in the repeated hour runs at its first occurrence. An expression with `*` or a
//! step follows elapsed time.
//!
//! If neither day field is `*`, a day matches if either field does. A `+` before the day of the
//! week requires both.

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use croner::{Cron, CronError};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// Where the check for an expression that never matches starts. The library searches up to the
/// year 5000, and these 40 years contain every date on every weekday.
const YEAR_4960_MS: u64 = 94_355_280_000_000;

/// A cron expression in a time zone.
#[derive(Debug, Clone)]
pub struct Calendar {
    cron: Cron,
    zone: TimeZone,
}

impl Calendar {
    /// Parses a cron expression and looks up a time zone by its IANA name.
    ///
    /// # Errors
    /// Returns a message with the cause and the fix if the expression is invalid or never matches,
    /// or if the time zone is unknown.
    pub fn new(cron: &str, zone: &str) -> Result<Self, String> {
        let parser = CronParser::builder()
            .seconds(Seconds::Optional)
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        let found = parser.parse(cron.trim()).map_err(|error| {
            let why = match &error {
                CronError::EmptyPattern => "it is empty",
                CronError::InvalidPattern(why)
                | CronError::IllegalCharacters(why)
                | CronError::ComponentError(why) => why.trim_end_matches('.'),
                _ => "invalid syntax",
            };
            format!(
                "`{cron}` is not a valid cron expression ({why}). Specify the minute, hour, day, \
                 month and weekday, as in `0 2 * * *` for 02:00 every day"
            )
        })?;
        let zone = find_zone(zone.trim())?;
        let calendar = Self { cron: found, zone };
        if calendar.next(YEAR_4960_MS).is_none() {
            return Err(format!(
                "`{cron}` is never due, because that day does not occur in the given months"
            ));
        }
        Ok(calendar)
    }

    fn at(&self, ms: u64) -> Option<ZonedDateTime> {
        let at = Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok()?;
        Some(at.to_zoned_datetime(self.zone.clone()))
    }

    fn ms_of(at: &ZonedDateTime) -> Option<u64> {
        u64::try_from(at.timestamp().as_millisecond()).ok()
    }

    /// Returns the first occurrence after `after_ms`. Both are in milliseconds since 1970.
    pub fn next(&self, after_ms: u64) -> Option<u64> {
        let next = self.cron.find_next_occurrence(&self.at(after_ms)?, false).ok()?;
        Self::ms_of(&next)
    }

    /// Returns the last occurrence at or before `until_ms`.
    pub fn last(&self, until_ms: u64) -> Option<u64> {
        let last = self.cron.find_previous_occurrence(&self.at(until_ms)?, true).ok()?;
        Self::ms_of(&last)
    }

    /// Returns up to `count` occurrences after `after_ms`.
    pub fn upcoming(&self, after_ms: u64, count: usize) -> Vec<u64> {
        let next = |after_ms: &u64| self.next(*after_ms);
        std::iter::successors(self.next(after_ms), next).take(count).collect()
    }

    /// Returns the IANA name of the time zone.
    pub fn zone(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// Describes the expression in plain English.
    pub fn describe(&self) -> String {
        // croner joins the two day fields with "and", although either one is enough for a match.
        let text = self.cron.describe().replace(", and on ", ", or on ");
        let text = text.trim_end_matches('.');
        text.strip_prefix("At every").map_or_else(|| text.to_owned(), |rest| format!("Every{rest}"))
    }

    /// Formats a time in the calendar's time zone, such as `2026-03-29 03:00:00+02:00`.
    pub fn local(&self, ms: u64) -> String {
        let Some(at) = self.at(ms) else { return String::new() };
        at.strftime("%Y-%m-%d %H:%M:%S%:z").to_string()
    }
}

/// A zone by its IANA name, in any case.
fn find_zone(name: &str) -> Result<TimeZone, String> {
    let unknown = || {
        format!(
            "unknown time zone `{name}`. Use an IANA name such as Europe/Berlin, America/New_York \
             or UTC"
        )
    };
    if name.is_empty() {
        return Err(unknown());
    }
    TimeZone::get(name).map_err(|_| unknown())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds since 1970 of a moment with its offset.
    fn ms(text: &str) -> u64 {
        let at: Timestamp = text.parse().expect("a moment");
        u64::try_from(at.as_millisecond()).expect("after 1970")
    }

    fn due(cron: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
        let calendar = Calendar::new(cron, zone).expect("a calendar");
        let due = calendar.upcoming(ms(after), count);
        due.into_iter().map(|at| calendar.local(at)).collect()
    }

    #[test]
    fn a_fixed_time_runs_once_on_the_days_when_the_clocks_change() {
        // In spring, 02:30 does not exist in Berlin or New York, and Lord Howe skips half an hour.
        for (zone, after, days) in [
            (
                "Europe/Berlin",
                "2026-03-28T12:00Z",
                ["2026-03-29 03:00:00+02:00", "2026-03-30 02:30:00+02:00"],
            ),
            (
                "America/New_York",
                "2026-03-07T12:00Z",
                ["2026-03-08 03:00:00-04:00", "2026-03-09 02:30:00-04:00"],
            ),
            (
                "Australia/Lord_Howe",
                "2026-10-03T12:00Z",
                ["2026-10-04 02:30:00+11:00", "2026-10-05 02:30:00+11:00"],
            ),
            (
                "Europe/Berlin",
                "2026-10-24T12:00Z",
                ["2026-10-25 02:30:00+02:00", "2026-10-26 02:30:00+01:00"],
            ),
            (
                "America/New_York",
                "2026-10-31T12:00Z",
                ["2026-11-01 02:30:00-05:00", "2026-11-02 02:30:00-05:00"],
            ),
            (
                "Australia/Lord_Howe",
                "2026-04-04T12:00Z",
                ["2026-04-05 02:30:00+10:30", "2026-04-06 02:30:00+10:30"],
            ),
        ] {
            assert_eq!(due("30 2 * * *", zone, after, 2), days, "{zone} after {after}");
        }
    }

    #[test]
    fn what_repeats_goes_by_what_passes() {
        let calendar = Calendar::new("*/15 * * * *", "Europe/Berlin").expect("a calendar");
        for day in ["2026-03-28T23:00Z", "2026-10-24T22:00Z"] {
            let due = calendar.upcoming(ms(day), 200);
            assert!(due.windows(2).all(|pair| pair[1] - pair[0] == 900_000), "{day}");
        }
    }

    #[test]
    fn a_leap_day_comes_every_four_years() {
        let days = ["2028-02-29 08:00:00+00:00", "2032-02-29 08:00:00+00:00"];
        assert_eq!(due("0 8 29 2 *", "UTC", "2026-12-20T00:00Z", 2), days);
    }

    #[test]
    fn a_leap_day_is_accepted_on_every_weekday() {
        assert_eq!(YEAR_4960_MS, ms("4960-01-01T00:00Z"));
        for weekday in 0..7 {
            assert!(Calendar::new(&format!("0 8 29 2 +{weekday}"), "UTC").is_ok(), "{weekday}");
        }
    }

    #[test]
    fn what_was_due_last_is_found() {
        let calendar = Calendar::new("0 2 * * *", "Europe/Berlin").expect("a calendar");
        let last = calendar.last(ms("2026-07-01T00:00Z")).expect("a next time exists");
        assert_eq!(last, ms("2026-07-01T00:00Z"));
        assert_eq!(calendar.last(last - 1), Some(ms("2026-06-30T00:00Z")));
    }

    #[test]
    fn what_makes_no_sense_says_what_to_do() {
        for (cron, zone, says) in [
            ("0 0 30 2 *", "UTC", "never due"),
            ("61 * * * *", "UTC", "not a valid cron expression"),
            ("soon", "UTC", "0 2 * * *"),
            ("", "UTC", "not a valid cron expression"),
            ("0 2 * * *", "Europe/Atlantis", "Europe/Berlin"),
            ("0 2 * * *", "", "IANA"),
        ] {
            let error = Calendar::new(cron, zone).expect_err("it is rejected");
            assert!(error.contains(says), "{error}");
        }
        let spaces = Calendar::new("  0  2 * * MON-fri ", "europe/berlin").expect("a calendar");
        assert!(spaces.describe().contains("02:00"), "{}", spaces.describe());
    }
}
