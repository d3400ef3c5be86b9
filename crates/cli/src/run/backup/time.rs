//! Parses the time at which a restore stops.

use runtime::EpochNanos;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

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
    OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos().try_into().ok()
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
