//! Statistics: nanosecond histograms, the median and range of several rounds, and number
//! formatting.

use anyhow::Result;

/// Nanoseconds, to three digits, up to a minute.
pub type Histogram = hdrhistogram::Histogram<u64>;

const NS_MAX: u64 = 60_000_000_000;

pub(crate) fn histogram() -> Result<Histogram> {
    Ok(Histogram::new_with_bounds(1, NS_MAX, 3)?)
}

/// A count as a number to calculate with.
#[must_use]
#[allow(clippy::cast_precision_loss, reason = "figures for people; counts stay below 2^53")]
pub fn float(count: u64) -> f64 {
    count as f64
}

/// One figure of several rounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Spread {
    /// The least.
    pub low: f64,
    /// The one in the middle; of an even number the mean of both.
    pub median: f64,
    /// The most.
    pub high: f64,
}

impl Spread {
    /// Of the rounds that have it; nothing if none has.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Option<Spread> {
        let mut sorted: Vec<f64> = values.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let (low, high) = (*sorted.first()?, *sorted.last()?);
        let middle = |at: usize| sorted.get(at).copied().unwrap_or(low);
        let count = sorted.len();
        let median = f64::midpoint(middle((count - 1) / 2), middle(count / 2));
        Some(Spread { low, median, high })
    }

    /// Returns true if two ranges have something in common: then they show no difference.
    #[must_use]
    pub fn overlaps(&self, other: &Spread) -> bool {
        self.low <= other.high && other.low <= self.high
    }
}

/// A number with three digits that count, and a comma between thousands.
#[must_use]
pub fn precise(figure: f64) -> String {
    let decimals = match figure.abs() {
        size if size >= 99.95 || size == 0.0 => 0,
        size if size >= 9.995 => 1,
        size if size >= 0.9995 => 2,
        size if size >= 0.09995 => 3,
        _ => 4,
    };
    grouped(&format!("{figure:.decimals$}"))
}

/// A count, with a comma between thousands.
#[must_use]
pub fn whole(count: u64) -> String {
    grouped(&count.to_string())
}

fn grouped(text: &str) -> String {
    let digits = text.find('.').unwrap_or(text.len());
    let mut grouped = String::new();
    for (at, sign) in text.char_indices() {
        if at > 0 && at < digits && (digits - at).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(sign);
    }
    grouped
}

/// A number in thousands or millions: `35.1 M`.
#[must_use]
pub fn short(figure: f64) -> String {
    match figure {
        size if size >= 999_500_000.0 => format!("{} G", precise(size / 1e9)),
        size if size >= 999_500.0 => format!("{} M", precise(size / 1e6)),
        size if size >= 9_995.0 => format!("{} k", precise(size / 1e3)),
        size => precise(size),
    }
}

/// A size in the unit that leaves no rest, if it is not long.
#[must_use]
pub fn size(bytes: u64) -> String {
    match bytes {
        mib if mib >= 1 << 20 && mib.is_multiple_of(1 << 20) => format!("{} MiB", mib >> 20),
        kib if kib >= 1 << 10 && kib.is_multiple_of(1 << 10) => format!("{} KiB", kib >> 10),
        bytes => format!("{} B", whole(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_in_the_middle() {
        assert_eq!(Spread::of([]), None);
        assert_eq!(Spread::of([3.0, 1.0, 2.0]), Some(Spread { low: 1.0, median: 2.0, high: 3.0 }));
        assert_eq!(Spread::of([3.0, 1.0]), Some(Spread { low: 1.0, median: 2.0, high: 3.0 }));
        let of = |low, high| Spread { low, median: low, high };
        assert!(of(1.0, 3.0).overlaps(&of(3.0, 4.0)) && of(1.0, 9.0).overlaps(&of(3.0, 4.0)));
        assert!(!of(1.0, 3.0).overlaps(&of(3.1, 4.0)) && !of(5.0, 6.0).overlaps(&of(3.0, 4.0)));
    }

    #[test]
    fn numbers_are_short() {
        let shown = [0.0, 0.0043, 0.0504, 0.218, 1.5, 12.34, 124.4, 1234.5].map(precise);
        assert_eq!(shown, ["0", "0.0043", "0.0504", "0.218", "1.50", "12.3", "124", "1,234"]);
        let shown = [999.0, 9_990.0, 41_234.0, 1_631_000.0, 35.1e6, 2.34e9].map(short);
        assert_eq!(shown, ["999", "9,990", "41.2 k", "1.63 M", "35.1 M", "2.34 G"]);
        assert_eq!([16, 1024, 1500, 3 << 20].map(size), ["16 B", "1 KiB", "1,500 B", "3 MiB"]);
    }
}
