//! The one grammar for durations and sizes in flags, files and HTTP requests.

use std::time::Duration;

use serde::Deserialize as _;

const NS_PER_SECOND: u128 = 1_000_000_000;

/// The units of a duration, in nanoseconds.
const TIME_UNITS: &[(&str, u128)] = &[
    ("ns", 1),
    ("us", 1000),
    ("\u{b5}s", 1000),
    ("\u{3bc}s", 1000),
    ("ms", 1_000_000),
    ("s", NS_PER_SECOND),
    ("m", 60 * NS_PER_SECOND),
    ("h", 3600 * NS_PER_SECOND),
    ("d", 86_400 * NS_PER_SECOND),
];

/// The units of a size, in bytes, from largest to smallest. `M` alone is not a unit, because some
/// programs read it as `MB` and others as `MiB`.
pub const SIZE_UNITS: &[(&str, u64)] = &[
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
    ("B", 1),
];

/// Reads a non-negative integer of up to 63 bits, which most languages can represent. JSON does not
/// distinguish `5.0` from `5`, so both are accepted.
pub fn whole(number: &serde_json::Number) -> Option<u64> {
    let float = || number.as_f64().filter(|float| float.fract() == 0.0 && *float >= 0.0);
    // Above 2⁵³, a fraction cannot be distinguished from an integer.
    let whole = number.as_u64().or_else(|| format!("{:.0}", float()?).parse().ok());
    whole.filter(|whole| i64::try_from(*whole).is_ok())
}

/// Like [`whole`], for an optional field.
pub fn some_whole<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let number = Option::<serde_json::Number>::deserialize(from)?;
    let read = |number: serde_json::Number| {
        let invalid = || format!("expected a non-negative 63-bit integer, but found {number}");
        whole(&number).ok_or_else(|| serde::de::Error::custom(invalid()))
    };
    number.map(read).transpose()
}

/// Parses a duration such as `250ms`, `10 s`, `1.5h`, `1h30m` or `30d`.
///
/// The units are `ns`, `us` (or `µs`), `ms`, `s`, `m`, `h` and `d`. Returns `None` for a number
/// without a unit, because callers disagree about its meaning, and on overflow.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = Some(text.trim()).filter(|text| !text.is_empty())?;
    let mut total_ns = 0_u128;
    while !rest.is_empty() {
        let (number, after) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after) = split_while(after.trim_start(), char::is_alphabetic);
        let (_, unit_ns) = TIME_UNITS.iter().find(|(name, _)| *name == unit)?;
        total_ns = total_ns.checked_add(scale(number, *unit_ns)?)?;
        rest = after.trim_start();
    }
    let seconds = u64::try_from(total_ns / NS_PER_SECOND).ok()?;
    Some(Duration::new(seconds, u32::try_from(total_ns % NS_PER_SECOND).ok()?))
}

/// Parses a size such as `64 MiB` or `64mb`. A number without a unit is in bytes.
///
/// The units are in [`SIZE_UNITS`], in any letter case. Returns `None` for a fraction, and on
/// overflow.
pub fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = split_while(text.trim(), |c| c.is_ascii_digit());
    let factor = match unit.trim_start() {
        "" => 1,
        unit => SIZE_UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?.1,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

/// Multiplies a decimal number by `factor` without floating point, and rounds down.
fn scale(number: &str, factor: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole: u128 =
        if whole.is_empty() && !fraction.is_empty() { 0 } else { whole.parse().ok()? };
    let mut part = 0;
    for digit in fraction.chars().rev() {
        part = (part + u128::from(digit.to_digit(10)?) * factor) / 10;
    }
    whole.checked_mul(factor)?.checked_add(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_and_are_exact() {
        for (text, ns) in [
            ("0ms", 0),
            (" 10 s\n", 10_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1h 30m", 5_400_000_000_000),
            ("1.5h", 5_400_000_000_000),
            ("30d", 2_592_000_000_000_000),
            ("0.29s", 290_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("1us2µs3ns", 3003),
        ] {
            assert_eq!(duration(text), Some(Duration::from_nanos(ns)), "{text}");
        }
        let longest = duration(&format!("{}ms", u64::MAX));
        assert_eq!(longest, Some(Duration::from_millis(u64::MAX)));
        for text in ["", "0", "10", "1m30", "s", ".s", "1.2.3s", "1,5s", "10 sec", "1M", "-1s"] {
            assert_eq!(duration(text), None, "{text}");
        }
        assert_eq!(duration("99999999999999999h"), None);
    }

    #[test]
    fn sizes_have_an_optional_unit() {
        for (text, size) in [("0", 0), ("64 MiB", 64 << 20), ("64mb\n", 64_000_000), ("1B", 1)] {
            assert_eq!(bytes(text), Some(size), "{text}");
        }
        for text in ["", "MiB", "-1", "+1", "1.5 MiB", "64M", "99999999 TiB"] {
            assert_eq!(bytes(text), None, "{text}");
        }
    }
}
