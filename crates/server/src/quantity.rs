//! Formats sizes and durations, and parses them for flags with [`courant_wire::quantity`].

use std::time::Duration;

pub(crate) use courant_wire::quantity::bytes;
use courant_wire::quantity::{SIZE_UNITS, duration};

/// Formats a size in the largest unit that divides it exactly.
pub(crate) fn bytes_text(bytes: u64) -> String {
    let fits = SIZE_UNITS.iter().find(|(_, factor)| bytes > 0 && bytes.is_multiple_of(*factor));
    let (unit, factor) = fits.copied().unwrap_or(("B", 1));
    format!("{} {unit}", bytes / factor)
}

/// Units of time in milliseconds, the largest first.
const TIMES: &[(&str, u64)] =
    &[("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Parses a duration and rounds it up to whole milliseconds, which is the broker's resolution.
pub(crate) fn time(text: &str) -> Option<Duration> {
    let ms = duration(text)?.as_nanos().div_ceil(1_000_000);
    u64::try_from(ms).ok().map(Duration::from_millis)
}

/// Formats a duration in the largest unit that divides it exactly.
pub(crate) fn time_text(time: Duration) -> String {
    let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let fits = TIMES.iter().find(|(_, factor)| ms > 0 && ms.is_multiple_of(*factor));
    let (unit, factor) = fits.copied().unwrap_or(("ms", 1));
    format!("{}{unit}", ms / factor)
}

/// Parses the interval of a flag, from one second to `seconds_max`. A bare number is in seconds.
pub(crate) fn parse_seconds(typed: &str, seconds_max: u64) -> Result<u64, String> {
    let with_unit = || time(typed).filter(|time| time.subsec_nanos() == 0);
    let seconds = typed.parse().ok().or_else(|| Some(with_unit()?.as_secs()));
    seconds.filter(|seconds| (1..=seconds_max).contains(seconds)).ok_or_else(|| {
        format!("expected whole seconds from 1 to {seconds_max}, such as 5, 30s or 1m30s")
    })
}

/// Parses a flag's duration into milliseconds.
pub(crate) fn parse_ms(typed: &str) -> Result<u64, String> {
    let ms = time(typed).and_then(|time| u64::try_from(time.as_millis()).ok());
    ms.filter(|ms| *ms > 0).ok_or_else(|| {
        "expected a duration above zero with a unit, such as 500ms, 30s, 5m or 7d".into()
    })
}

/// Parses a flag's size into bytes.
pub(crate) fn parse_bytes(typed: &str) -> Result<u64, String> {
    bytes(typed)
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "expected a size above zero, such as 1000 or 64KiB".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_shown() {
        for (text, number, shown) in [
            ("0", 0, "0 B"),
            ("1000", 1000, "1 kB"),
            ("1001", 1001, "1001 B"),
            ("64 MiB", 64 << 20, "64 MiB"),
            ("64MiB", 64 << 20, "64 MiB"),
            ("65536 KiB", 64 << 20, "64 MiB"),
            ("3 GiB", 3 << 30, "3 GiB"),
            ("64MB", 64_000_000, "64 MB"),
            ("64 mib\n", 64 << 20, "64 MiB"),
        ] {
            assert_eq!(bytes(text), Some(number), "{text}");
            assert_eq!(bytes_text(number), shown);
            assert_eq!(bytes(shown), Some(number), "{shown}");
        }
        for text in ["", "MiB", "-1", "1.5 MiB", "64M", "99999999 TiB"] {
            assert_eq!(bytes(text), None, "{text}");
        }
    }

    #[test]
    fn times_have_a_unit() {
        for (text, ms, shown) in [
            ("0ms", 0, "0ms"),
            ("1500ms", 1500, "1500ms"),
            ("10s", 10_000, "10s"),
            ("10 s", 10_000, "10s"),
            ("300s", 300_000, "5m"),
            ("1h30m", 5_400_000, "90m"),
            ("1500us", 2, "2ms"),
            ("2h", 7_200_000, "2h"),
            ("24h", 86_400_000, "1d"),
            ("30d", 2_592_000_000, "30d"),
        ] {
            assert_eq!(time(text), Some(Duration::from_millis(ms)), "{text}");
            assert_eq!(time_text(Duration::from_millis(ms)), shown);
        }
        for text in ["", "10", "s", "10 sec", "-1s", "99999999999999999h"] {
            assert_eq!(time(text), None, "{text}");
        }
    }
}
