//! Conversions between microseconds since the Unix epoch and the Gregorian calendar in UTC.

const DAY_MICROS: i64 = 86_400_000_000;
/// The calendar repeats every 400 years.
const ERA_DAYS: i64 = 146_097;
/// The days from March 1 of the year 0 to January 1, 1970. Years that start in March have the leap
/// day at their end.
const EPOCH_DAYS: i64 = 719_468;

/// Returns the time at which a day starts.
pub(crate) fn midnight(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    let (era, year) = (year.div_euclid(400), year.rem_euclid(400));
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    (era * ERA_DAYS + year * 365 + year / 4 - year / 100 + day_of_year - EPOCH_DAYS) * DAY_MICROS
}

/// Returns the time as `YYYY-MM-DD HH:MM:SS.SSSSSS`.
pub(crate) fn text(micros: i64) -> String {
    let days = micros.div_euclid(DAY_MICROS) + EPOCH_DAYS;
    let (era, days) = (days.div_euclid(ERA_DAYS), days.rem_euclid(ERA_DAYS));
    let year = (days - days / 1460 + days / 36_524 - days / 146_096) / 365;
    let day_of_year = days - (year * 365 + year / 4 - year / 100);
    let months = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months + 2) / 5 + 1;
    let month = (months + 2) % 12 + 1;
    let year = era * 400 + year + i64::from(month <= 2);
    let time = micros.rem_euclid(DAY_MICROS);
    let (seconds, fraction) = (time / 1_000_000, time % 1_000_000);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{fraction:06}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_times() {
        assert_eq!(text(0), "1970-01-01 00:00:00.000000");
        assert_eq!(text(-1), "1969-12-31 23:59:59.999999");
        assert_eq!(text(951_827_696_000_007), "2000-02-29 12:34:56.000007");
        assert_eq!(midnight(2100, 3, 1) - midnight(2100, 2, 28), DAY_MICROS);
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
