//! Parses the time at which a restore stops.

use runtime::EpochNanos;
use runtime::utc::utc;

/// Parses a time in the format of RFC 3339, or milliseconds since 1970. A time without a zone is
/// refused: a guess could restore to the wrong hour.
pub(super) fn parse(text: &str) -> Result<EpochNanos, String> {
    let nanos = match number(text) {
        Some(millis) => millis.checked_mul(1_000_000),
        None => parse_rfc_3339(text),
    };
    nanos.map(EpochNanos).ok_or_else(|| {
        "expected a time with its zone, such as 2026-04-29T07:05:09.123Z or \
         2026-04-29T09:05:09+02:00, or milliseconds since 1970"
            .to_string()
    })
}

fn number(digits: &str) -> Option<i64> {
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

fn parse_rfc_3339(text: &str) -> Option<i64> {
    let local = text.get(..19)?.replace(' ', "T");
    let field = |at: usize, length: usize| number(local.get(at..at + length)?);
    let days = days_since_1970(field(0, 4)?, field(5, 2)?, field(8, 2)?);
    let seconds = days * 86_400 + field(11, 2)? * 3_600 + field(14, 2)? * 60 + field(17, 2)?;
    // Finds wrong separators, and fields that are out of range.
    if !utc(seconds * 1_000).starts_with(&local) {
        return None;
    }
    let rest = &text[19..];
    let (fraction, zone) = rest.split_at(rest.find(['Z', '+', '-'])?);
    let nanos = match fraction.strip_prefix('.') {
        Some(digits) if (1..=9).contains(&digits.len()) => number(&format!("{digits:0<9}"))?,
        _ => fraction.is_empty().then_some(0)?,
    };
    (seconds - offset_seconds(zone)?).checked_mul(1_000_000_000)?.checked_add(nanos)
}

fn offset_seconds(zone: &str) -> Option<i64> {
    let (sign, offset) = match zone.split_at(1) {
        ("Z", rest) => return rest.is_empty().then_some(0),
        (sign, offset) => (if sign == "-" { -1 } else { 1 }, offset),
    };
    let (hours, minutes) = offset.split_once(':')?;
    let (hours, minutes) = (number(hours)?, number(minutes)?);
    (hours < 24 && minutes < 60).then(|| sign * (hours * 3_600 + minutes * 60))
}

/// Howard Hinnant's algorithm `days_from_civil`, the inverse of the one in [`utc`].
const fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, year_of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_with_a_zone_and_milliseconds_are_accepted() {
        for text in [
            "2001-09-09T01:46:40.25Z",
            "2001-09-09 03:46:40.250000000+02:00",
            "2001-09-08T20:16:40.250-05:30",
            "1000000000250",
        ] {
            assert_eq!(parse(text), Ok(EpochNanos(1_000_000_000_250_000_000)), "{text}");
        }
        assert_eq!(parse("2000-02-29T00:00:00Z"), Ok(EpochNanos(951_782_400_000_000_000)));
    }

    #[test]
    fn times_without_a_zone_and_impossible_ones_are_refused() {
        for text in [
            "",
            "-5",
            "2001-09-09",
            "2001-09-09T01:46:40",
            "2001-02-29T00:00:00Z",
            "2001-09-09T24:00:00Z",
            "2001-09-09T01:46:40.Z",
            "2001-09-09T01:46:40+2",
            "9999-01-01T00:00:00Z",
            "2001-09-09T01:46:4\u{e9}Z",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
