//! Conversions between microseconds since the Unix epoch and the Gregorian calendar in UTC.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Returns the time at which a day starts. An invalid date, which MySQL allows, is in the year 0.
pub(crate) fn midnight(year: u16, month: u8, day: u8) -> i64 {
    let date = Date::new(year.cast_signed(), month.cast_signed(), day.cast_signed());
    date.unwrap_or(Date::ZERO).duration_since(EPOCH.date()).as_secs() * 1_000_000
}

/// Returns the time as `YYYY-MM-DD HH:MM:SS.SSSSSS`.
pub(crate) fn text(micros: i64) -> String {
    EPOCH.saturating_add(SignedDuration::from_micros(micros)).strftime("%F %T%.6f").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_times() {
        assert_eq!(text(0), "1970-01-01 00:00:00.000000");
        assert_eq!(text(-1), "1969-12-31 23:59:59.999999");
        assert_eq!(text(951_827_696_000_007), "2000-02-29 12:34:56.000007");
        assert_eq!(midnight(2100, 3, 1) - midnight(2100, 2, 28), 86_400_000_000);
        assert_eq!(text(midnight(0, 0, 0)), "0000-01-01 00:00:00.000000");
    }

    #[test]
    fn dates_survive_a_round_trip() {
        for year in (1..=9999).step_by(37) {
            for month in 1..=12 {
                let expected = format!("{year:04}-{month:02}-28 00:00:00.000000");
                assert_eq!(text(midnight(year, month, 28)), expected);
            }
        }
    }
}
