//! Latencies of single messages. The process that measures them writes them to a file, and its
//! parent process reads the file. The file contains all latencies, or how often each occurred.

use std::path::Path;

use hdrhistogram::Histogram;
use runtime::Nanos;

use super::report::{Better, Column};
use crate::Failure;

/// Columns for the latencies of a run: its [`QUANTILES`], in microseconds.
pub(crate) const COLUMNS: &[Column] = &[
    Column { name: "p50 us", better: Better::Less },
    Column { name: "p90 us", better: Better::Less },
    Column { name: "p99 us", better: Better::Less },
    Column { name: "p99.9 us", better: Better::Less },
    Column { name: "max us", better: Better::Less },
];

const QUANTILES: [f64; 5] = [0.5, 0.9, 0.99, 0.999, 1.0];

/// An empty histogram of times in nanoseconds, which stores three significant digits.
///
/// # Errors
/// None in practice: only an invalid number of digits is refused.
pub(crate) fn histogram() -> Result<Histogram<u64>, Failure> {
    Ok(Histogram::new(3)?)
}

/// Longest latency that a [`preallocated_histogram`] distinguishes. Longer ones count as this long.
const PREALLOCATED_MAX: Nanos = Nanos::from_secs(3600);

/// Like [`histogram`], but allocates all its memory at once (about 264 KiB), so that recording a
/// latency takes a constant time.
///
/// # Errors
/// None in practice, as for [`histogram`].
pub(crate) fn preallocated_histogram() -> Result<Histogram<u64>, Failure> {
    Ok(Histogram::new_with_max(PREALLOCATED_MAX.0.unsigned_abs(), 3)?)
}

/// Reads the latencies in a file. Each is a number of nanoseconds, in 8 bytes, little-endian.
///
/// # Errors
/// The file cannot be read, is truncated, or contains a negative time.
pub(crate) fn read(path: &Path) -> Result<Histogram<u64>, Failure> {
    let bytes = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let mut histogram = histogram()?;
    let (words, rest) = bytes.as_chunks::<8>();
    if !rest.is_empty() {
        return Err(format!("{}: the last latency is incomplete", path.display()).into());
    }
    for word in words {
        histogram.record(u64::try_from(i64::from_le_bytes(*word))?)?;
    }
    Ok(histogram)
}

/// Writes latencies in nanoseconds, in the format that [`read`] expects.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write(path: &Path, nanos: &[i64]) -> Result<(), Failure> {
    let bytes: Vec<u8> = nanos.iter().flat_map(|value| value.to_le_bytes()).collect();
    Ok(std::fs::write(path, bytes)?)
}

/// Writes how often each latency occurred, as pairs of numbers of 8 bytes, little-endian: a latency
/// in nanoseconds, and a count. [`read_counts`] reads this format.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write_counts(path: &Path, histogram: &Histogram<u64>) -> Result<(), Failure> {
    let mut numbers = Vec::new();
    for step in histogram.iter_recorded() {
        numbers.push(i64::try_from(step.value_iterated_to())?);
        numbers.push(i64::try_from(step.count_at_value())?);
    }
    write(path, &numbers)
}

/// Reads a file that [`write_counts`] has written. The benchmark client for Aeron
/// (`bench/java/BenchFixedRate.java`) writes the same format.
///
/// # Errors
/// The file cannot be read, is truncated, or contains a negative number.
pub(crate) fn read_counts(path: &Path) -> Result<Histogram<u64>, Failure> {
    let bytes = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let mut histogram = histogram()?;
    let (words, extra_bytes) = bytes.as_chunks::<8>();
    let (pairs, extra_words) = words.as_chunks::<2>();
    if !extra_bytes.is_empty() || !extra_words.is_empty() {
        return Err(format!("{}: the last count is incomplete", path.display()).into());
    }
    for [latency, count] in pairs {
        let number = |word: &[u8; 8]| u64::try_from(i64::from_le_bytes(*word));
        histogram.record_n(number(latency)?, number(count)?)?;
    }
    Ok(histogram)
}

/// The values for [`COLUMNS`]. `histogram` is in nanoseconds.
pub(crate) fn values(histogram: &Histogram<u64>) -> Vec<f64> {
    let value = |quantile| histogram.value_at_quantile(quantile) as f64 / 1000.0;
    QUANTILES.into_iter().map(value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_latencies_are_read_back_as_quantiles() {
        let path = std::env::temp_dir().join(format!("coracle-latency-{}", std::process::id()));
        let nanos: Vec<i64> = (1..=1000).collect();
        write(&path, &nanos).unwrap();
        let read_back = values(&read(&path).unwrap());
        write(&path, &[5, -1]).unwrap();
        let negative = read(&path);
        std::fs::write(&path, [0; 9]).unwrap();
        let truncated = read(&path);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(read_back, [0.5, 0.9, 0.99, 0.999, 1.0]);
        assert!(negative.is_err());
        assert!(truncated.unwrap_err().to_string().ends_with("is incomplete"));
    }

    #[test]
    fn counted_latencies_are_read_back_as_the_same_quantiles() {
        let path = std::env::temp_dir().join(format!("coracle-counts-{}", std::process::id()));
        let mut counted = preallocated_histogram().unwrap();
        (1..=1000).for_each(|micros| counted.saturating_record(micros * 1000));
        write_counts(&path, &counted).unwrap();
        let read_back = read_counts(&path).unwrap();
        write(&path, &[5, 1, 5]).unwrap();
        let truncated = read_counts(&path);
        std::fs::remove_file(&path).unwrap();
        assert_eq!((read_back.len(), values(&read_back)), (1000, values(&counted)));
        assert!((values(&counted)[1] - 900.0).abs() < 1.0);
        assert!(truncated.unwrap_err().to_string().ends_with("is incomplete"));
    }

    #[test]
    fn a_preallocated_histogram_does_not_grow() {
        let mut histogram = preallocated_histogram().unwrap();
        let size = histogram.distinct_values();
        histogram.saturating_record(u64::MAX);
        assert_eq!((histogram.len(), histogram.distinct_values()), (1, size));
        assert!(size * size_of::<u64>() < 300 << 10);
        // The longest latency, in microseconds: one hour.
        assert!(values(&histogram)[4] >= 3.6e9);
    }
}
