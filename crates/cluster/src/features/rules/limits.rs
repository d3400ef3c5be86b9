//! What an operator may ask of the limits of a typed service, and is told about them.

use std::collections::BTreeMap;

use runtime::Nanos;
use runtime::config::{Interval, Setting};
use wire::cluster::rules::Limit;

const NO_LIMIT: &str = "none";
const DEFAULT: &str = "default";

/// Reads `NAME=VALUE`.
///
/// # Errors
/// The name is unknown, or the value is invalid.
pub fn parse_limit(text: &str) -> Result<(Limit, u64), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as key_bytes=1g")?;
    let limit = Limit::KNOWN.iter().copied().find(|it| it.name() == name).ok_or_else(|| {
        let names: Vec<_> = Limit::KNOWN.iter().map(|it| it.name()).collect();
        format!("{name} is not one of {}", names.join(", "))
    })?;
    let value = match limit {
        _ if value == DEFAULT => return Ok((limit, Limit::DEFAULT)),
        _ if value == NO_LIMIT => Some(Limit::VALUE_MAX),
        Limit::KeyTime => Interval::parse(value).ok().map(|it| it.0.as_millis().cast_unsigned()),
        _ => <u64 as Setting>::parse(value).ok(),
    };
    let (least, most) = range_of(limit);
    let value = value.filter(|it| is_allowed(limit, *it)).ok_or_else(|| {
        let none = if may_be_none(limit) { ", none" } else { "" };
        format!(
            "{name} must be from {} to {}{none}, or default",
            show(limit, least),
            show(limit, most)
        )
    })?;
    Ok((limit, value))
}

/// The output of `coracle limits`. `values` has the number and the value of each limit, and
/// `constants` the program's value of those that an operator has changed.
pub(crate) fn limits_overview(
    values: impl IntoIterator<Item = (i32, i64)>,
    constants: impl IntoIterator<Item = (i32, i64)>,
) -> String {
    let constants: BTreeMap<i32, i64> = constants.into_iter().collect();
    let line = |(number, value): (i32, i64)| {
        let limit = *Limit::KNOWN.get(usize::try_from(number).ok()?)?;
        let show = |value: i64| show(limit, value.cast_unsigned());
        let remark = |it: &i64| format!(" (set by an operator; the program has {})", show(*it));
        let remark = constants.get(&number).filter(|it| **it != value).map(remark);
        Some(format!("{}={}{}", limit.name(), show(value), remark.unwrap_or_default()))
    };
    values.into_iter().filter_map(line).collect::<Vec<_>>().join("\n")
}

pub(crate) fn setting_text(limit: Limit, value: u64) -> String {
    let value = if value == Limit::DEFAULT { DEFAULT.to_string() } else { show(limit, value) };
    format!("{}={value}", limit.name())
}

pub(super) fn is_allowed(limit: Limit, value: u64) -> bool {
    let (least, most) = range_of(limit);
    (least..=most).contains(&value) || value == Limit::VALUE_MAX && may_be_none(limit)
}

const fn may_be_none(limit: Limit) -> bool {
    matches!(limit, Limit::KeyBytes | Limit::MemoryQuota | Limit::DiskQuota)
}

const fn range_of(limit: Limit) -> (u64, u64) {
    match limit {
        Limit::KeyTime => (1_000, 3_650 * 86_400_000),
        Limit::ReportRecipients => (1, 1 << 24),
        Limit::ReportWindowBytes => (1 << 10, 1 << 30),
        Limit::DiskQuota => (1 << 10, 1 << 47),
        _ => (1 << 10, 1 << 40),
    }
}

fn show(limit: Limit, value: u64) -> String {
    let units = [("g", 30), ("m", 20), ("k", 10)];
    let unit = units.into_iter().find(|it| value > 0 && value.trailing_zeros() >= it.1);
    match (limit, unit) {
        _ if value == Limit::VALUE_MAX && may_be_none(limit) => NO_LIMIT.to_string(),
        (Limit::KeyTime, _) => match value.cast_signed().checked_mul(1_000_000) {
            Some(nanos) => Interval(Nanos(nanos)).show(),
            None => format!("{value}ms"),
        },
        (Limit::ReportRecipients, _) | (_, None) => value.to_string(),
        (_, Some((unit, shift))) => format!("{}{unit}", value >> shift),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_shown_as_it_is_given() {
        for text in [
            "key_bytes=1g",
            "key_bytes=5000",
            "disk_quota=none",
            "key_time=10m",
            "reports.recipients=2048",
        ] {
            let (limit, value) = parse_limit(text).unwrap();
            assert_eq!(limits_overview([(limit as i32, value.cast_signed()), (9, 1)], []), text);
        }
        assert_eq!(parse_limit("key_time=default"), Ok((Limit::KeyTime, Limit::DEFAULT)));
        let text = "key_bytes=1k (set by an operator; the program has 2k)";
        assert_eq!(limits_overview([(0, 1024)], [(0, 2048)]), text);
    }

    #[test]
    fn nonsense_is_refused_with_the_rule() {
        for (text, rule) in [
            ("key_bytes", "NAME=VALUE"),
            ("keys=1g", "not one of key_bytes, key_time"),
            ("key_bytes=0", "from 1k to 1024g"),
            ("key_bytes=-1", "from 1k to 1024g"),
            ("key_bytes=99999999999999999999", "from 1k to 1024g"),
            ("key_time=3600", "from 1s to 3650d"),
            ("reports.recipients=", "from 1 to 16777216"),
        ] {
            assert!(parse_limit(text).unwrap_err().contains(rule), "{text}");
        }
    }
}
