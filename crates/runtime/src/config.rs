//! Configuration options, each declared once: field, type, default, documentation, property name.
//!
//! One [`config!`](macro@crate::config) list generates the struct, its `Default`, a function that
//! sets an option by property name, and the list of all options with their defaults. The generated
//! code does not read options from the environment. A caller that does so gets the name of each
//! variable from [`variable_name`].

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use wire::time::Nanos;

/// The default directory of the media driver, the same for driver and clients. As in Aeron's C
/// driver, its name is `aeron-<user>`. The user is the environment variable `USER` or, if that is
/// not set, the name of the process's user.
#[must_use]
pub fn default_directory() -> PathBuf {
    let user = std::env::var("USER").ok().or_else(process_user);
    let user = user.unwrap_or_else(|| "root".to_string());
    // Aeron uses the temporary directory of Java, which ignores TMPDIR on Linux.
    let temporary =
        if cfg!(target_os = "linux") { PathBuf::from("/tmp") } else { std::env::temp_dir() };
    let shared = Path::new("/dev/shm");
    let has_shared_memory = cfg!(target_os = "linux") && shared.is_dir();
    let parent = if has_shared_memory { shared } else { &temporary };
    parent.join(format!("aeron-{user}"))
}

/// The name of this process's user in `/etc/passwd`. Containers often have no variable `USER`.
fn process_user() -> Option<String> {
    let read = |path| std::fs::read_to_string(path).ok();
    user_name(&read("/proc/self/status")?, &read("/etc/passwd")?)
}

/// Reads the real user id from `status`, the status file of a process. Returns the name that
/// `passwd` lists for this id.
fn user_name(status: &str, passwd: &str) -> Option<String> {
    let ids = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
    let id = ids.split_whitespace().next()?;
    let entry = passwd.lines().find(|line| line.split(':').nth(2) == Some(id))?;
    entry.split(':').next().map(str::to_string)
}

/// A type that the value of an option can have.
pub trait Setting: Sized {
    /// Parses a value.
    ///
    /// # Errors
    /// A description of the expected text.
    fn parse(text: &str) -> Result<Self, String>;

    /// Formats the value so that [`Setting::parse`] returns the same value.
    fn show(&self) -> String;
}

/// One row of the table of options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OptionRow {
    /// The field's name.
    pub field: &'static str,
    /// Property name: Aeron's if Aeron has the option.
    pub property: &'static str,
    /// Default value as text.
    pub default: String,
    /// Description, in one line.
    pub documentation: &'static str,
}

/// Why an option could not be set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// No option has this name.
    #[error("no option is called {0}")]
    Unknown(String),
    /// The text is not a value of the option.
    #[error("{property}={text}: {cause}")]
    Invalid {
        /// The option.
        property: &'static str,
        /// The rejected text.
        text: String,
        /// What was expected instead.
        cause: String,
    },
}

/// Why a text is not a value of a type: the rule that the text breaks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(pub String);

impl From<InvalidValue> for String {
    fn from(error: InvalidValue) -> Self {
        error.0
    }
}

/// The environment variable of a property: upper case, dots as underscores.
#[must_use]
pub fn variable_name(property: &str) -> String {
    property.replace('.', "_").to_uppercase()
}

/// Declares a group of options. Each option has a doc comment, followed by a line such as
/// `timeout: Nanos = Nanos::from_secs(5), "sample.timeout";`. See the module's documentation.
#[macro_export]
macro_rules! config {
    ($(#[$meta:meta])* $visibility:vis struct $Name:ident {
        $( $(#[doc = $doc:literal])+ $field:ident : $type:ty = $default:expr, $property:literal; )*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        $visibility struct $Name { $( $(#[doc = $doc])+ $visibility $field: $type, )* }

        impl Default for $Name {
            fn default() -> Self {
                Self { $( $field: $default, )* }
            }
        }

        impl $Name {
            /// Sets the option with this property name.
            ///
            /// # Errors
            /// No option has this name, or the text is not a valid value.
            $visibility fn set(
                &mut self,
                property: &str,
                text: &str,
            ) -> Result<(), $crate::config::SettingError> {
                match property {
                    $( $property => {
                        self.$field = $crate::config::parse($property, text)?;
                        Ok(())
                    } )*
                    _ => Err($crate::config::SettingError::Unknown(property.to_string())),
                }
            }

            /// Every option with its present value as text, by property name.
            #[must_use]
            #[allow(dead_code)] // A private group of options may not need it.
            $visibility fn values(&self) -> Vec<(&'static str, String)> {
                vec![ $( ($property, $crate::config::Setting::show(&self.$field)), )* ]
            }

            /// Every option with its default.
            #[must_use]
            $visibility fn options() -> Vec<$crate::config::OptionRow> {
                let default = Self::default();
                vec![ $( $crate::config::OptionRow {
                    field: stringify!($field),
                    property: $property,
                    default: $crate::config::Setting::show(&default.$field),
                    documentation: concat!($($doc),+).trim_ascii(),
                }, )* ]
            }
        }
    };
}

/// For these options, Aeron reads a duration without a unit as milliseconds. For all other options,
/// Aeron reads such a duration as nanoseconds.
const IN_MILLISECONDS: [&str; 1] = ["aeron.driver.timeout"];

/// If an option in [`IN_MILLISECONDS`] has no unit and is at least this large, it is read as
/// nanoseconds. Some programs pass nanoseconds, and as milliseconds the value would be 11 days or
/// more.
const NANOSECONDS_MIN: u64 = 1_000_000_000;

/// Reads a value for a named option. Words and units may be in upper or lower case.
///
/// # Errors
/// [`SettingError::Invalid`] with the cause.
pub fn parse<T: Setting>(property: &'static str, text: &str) -> Result<T, SettingError> {
    let value = text.trim();
    let is_in_milliseconds = IN_MILLISECONDS.contains(&property)
        && value.parse::<u64>().is_ok_and(|number| number < NANOSECONDS_MIN);
    let parsed =
        if is_in_milliseconds { T::parse(&format!("{value}ms")) } else { parse_in_any_case(value) };
    parsed.map_err(|cause| SettingError::Invalid { property, text: text.to_string(), cause })
}

/// Tries a text as it is. If that fails and the text is a single word, tries the word in lower and
/// in upper case. In other texts, such as class names with their package, the case matters.
fn parse_in_any_case<T: Setting>(text: &str) -> Result<T, String> {
    let is_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    T::parse(text).or_else(|cause| {
        let other_cases = [text.to_ascii_lowercase(), text.to_ascii_uppercase()];
        let parsed = other_cases.iter().find_map(|text| T::parse(text).ok());
        parsed.filter(|_| is_word).ok_or(cause)
    })
}

macro_rules! settings_from_str {
    ($($type:ty: $expected:literal),*) => {$(
        impl Setting for $type {
            fn parse(text: &str) -> Result<Self, String> {
                text.parse().map_err(|_| concat!("expected ", $expected).to_string())
            }

            fn show(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

settings_from_str!(f64: "a number", SocketAddr: "address:port", u8: "a number from 0 to 255");

/// Accepts the same words as Aeron's C driver.
impl Setting for bool {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "true" | "on" | "1" => Ok(true),
            "false" | "off" | "0" => Ok(false),
            _ => Err("expected true or false".to_string()),
        }
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

macro_rules! settings_with_size {
    ($($type:ty),*) => {$(
        /// A whole number, in hexadecimal after `0x`; `k`, `m` and `g` multiply by powers of 1024,
        /// also as in `1GB`, `1Gi` or `1GiB`.
        impl Setting for $type {
            fn parse(text: &str) -> Result<Self, String> {
                parse_size(text).and_then(|value| value.try_into().ok()).ok_or_else(|| {
                    let (min, max) = (Self::MIN, Self::MAX);
                    format!("expected a whole number from {min} to {max}, or a size such as 64k")
                })
            }

            fn show(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

settings_with_size!(i32, i64, u32, u64, usize);

fn parse_size(text: &str) -> Option<i128> {
    let lower_case = text.to_ascii_lowercase();
    let with_unit = [('k', 10), ('m', 20), ('g', 30)].into_iter().find_map(|(unit, shift)| {
        let (digits, rest) = lower_case.split_once(unit)?;
        ["", "b", "i", "ib"].contains(&rest).then(|| (digits.trim_end(), 1 << shift))
    });
    let (digits, factor) = with_unit.unwrap_or((text, 1));
    // Java also accepts hexadecimal numbers in properties.
    let number = match digits.strip_prefix("0x") {
        Some(digits) => i128::from(u64::from_str_radix(digits, 16).ok()?),
        None => digits.parse().ok()?,
    };
    number.checked_mul(factor)
}

const SECOND_NS: i64 = 1_000_000_000;

/// The units of durations, each with its length in nanoseconds.
const TIME_UNITS: [(&str, i64); 8] = [
    ("y", 365 * 86_400 * SECOND_NS),
    ("d", 86_400 * SECOND_NS),
    ("h", 3_600 * SECOND_NS),
    ("m", 60 * SECOND_NS),
    ("s", SECOND_NS),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Parses a whole number of at least 0 with a unit: `ns`, `us`, `ms`, `s`, `m`, `h`, `d` or `y`.
/// All options and flags have this grammar. Channels have Aeron's, because its drivers read them.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Nanos> {
    let text = text.trim();
    let (digits, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let (_, factor) = TIME_UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    let count = digits.trim_end().parse::<i64>().ok().filter(|count| *count >= 0)?;
    count.checked_mul(*factor).map(Nanos)
}

/// A duration as in [`parse_duration`], or a number of nanoseconds. [`parse`] reads the numbers of
/// some options as milliseconds instead, as Aeron does.
impl Setting for Nanos {
    fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with('-') {
            return Err("a duration must not be negative".to_string());
        }
        let expected = "expected a duration such as 10ms, with ns, us, ms, s, m, h, d or y";
        let span = text.parse().ok().map(Self).or_else(|| parse_duration(text));
        span.ok_or_else(|| expected.to_string())
    }

    fn show(&self) -> String {
        match self.0 {
            span if span % 1_000_000_000 == 0 => format!("{}s", span / 1_000_000_000),
            span if span % 1_000_000 == 0 => format!("{}ms", span / 1_000_000),
            span if span % 1_000 == 0 => format!("{}us", span / 1_000),
            span => format!("{span}ns"),
        }
    }
}

/// A duration that needs a unit, unless it is 0. It is shown in the longest unit up to days.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval(pub Nanos);

impl Setting for Interval {
    fn parse(text: &str) -> Result<Self, String> {
        let span = if text == "0" { Some(Nanos(0)) } else { parse_duration(text) };
        let expected = "expected a duration such as 10m, with ms, s, m, h or d, or 0 for never";
        span.map(Self).ok_or_else(|| expected.to_string())
    }

    fn show(&self) -> String {
        let Nanos(span) = self.0;
        match TIME_UNITS[1..].iter().find(|(_, nanos)| span % nanos == 0) {
            Some((unit, nanos)) if span != 0 => format!("{}{unit}", span / nanos),
            _ => "0".to_string(),
        }
    }
}

impl Setting for String {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_string())
    }

    fn show(&self) -> String {
        self.clone()
    }
}

impl Setting for PathBuf {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(Self::from(text))
    }

    fn show(&self) -> String {
        self.display().to_string()
    }
}

/// An option that may be unset: empty text unsets it.
impl<T: Setting> Setting for Option<T> {
    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() { Ok(None) } else { T::parse(text).map(Some) }
    }

    fn show(&self) -> String {
        self.as_ref().map(T::show).unwrap_or_default()
    }
}

#[cfg(test)]
#[allow(unreachable_pub)] // The macro generates public items, for its users.
mod tests {
    use super::*;

    config! {
        /// Options of a test.
        pub struct Sample {
            /// Length of a term,
            /// in bytes.
            term_length: i32 = 65_536, "sample.term.length";
            /// How long to wait.
            timeout: Nanos = Nanos::from_secs(5), "sample.timeout";
        }
    }

    #[test]
    fn options_are_set_by_property_name_with_units() {
        let mut sample = Sample::default();
        sample.set("sample.term.length", "16m").unwrap();
        sample.set("sample.timeout", "250ms").unwrap();
        assert_eq!(sample, Sample { term_length: 16 << 20, timeout: Nanos::from_millis(250) });
        sample.set("sample.term.length", "0x1f").unwrap();
        let values = [("sample.term.length", "31".into()), ("sample.timeout", "250ms".into())];
        assert_eq!(sample.values(), values);
    }

    #[test]
    fn the_whole_range_of_u64_can_be_formatted_and_parsed_again() {
        for value in [0, i64::MAX.unsigned_abs() + 1, u64::MAX] {
            assert_eq!(parse::<u64>("sample", &value.show()), Ok(value));
        }
        assert!(parse::<u64>("sample", "18446744073709551616").is_err());
        assert!(parse::<u64>("sample", "-1").is_err());
        assert!(parse::<u64>("sample", &format!("{}g", i128::MAX)).is_err());
    }

    #[test]
    fn a_driver_timeout_without_a_unit_is_in_milliseconds_as_in_aeron() {
        let timeout = |text| parse::<Nanos>("aeron.driver.timeout", text);
        assert_eq!(timeout(" 20000 "), Ok(Nanos::from_secs(20)));
        assert_eq!(timeout("5s"), Ok(Nanos::from_secs(5)));
        assert_eq!(timeout("700ns"), Ok(Nanos(700)));
        assert_eq!(timeout("20000000000"), Ok(Nanos::from_secs(20)));
        assert!(timeout("").is_err() && timeout("-5").is_err());
        assert_eq!(parse::<Nanos>("sample.timeout", "20000"), Ok(Nanos(20_000)));
    }

    #[test]
    fn words_and_units_are_read_in_upper_and_lower_case() {
        for (text, expected) in [("TRUE", true), ("On", true), ("1", true), ("OFF", false)] {
            assert_eq!(parse("sample.is.set", text), Ok(expected), "{text}");
        }
        assert!(parse::<bool>("sample.is.set", "yes").is_err());
        assert_eq!(parse("sample.timeout", "10S"), Ok(Nanos::from_secs(10)));
        assert_eq!(parse("sample.timeout", "10Ms"), Ok(Nanos::from_millis(10)));
        assert_eq!(parse::<i32>("sample.length", "64K"), Ok(65_536));
        assert_eq!(parse("sample.name", "Name"), Ok("Name".to_string()));
    }

    #[test]
    fn each_duration_takes_all_units() {
        for (unit, nanos) in TIME_UNITS {
            let (text, span) = (format!("2{unit}"), Nanos(2 * nanos));
            assert_eq!(
                (Nanos::parse(&text), Interval::parse(&text)),
                (Ok(span), Ok(Interval(span)))
            );
        }
        for text in ["", "5", "s", "-1s", "1.5h", "300y", "1 week", "1\u{b5}s"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn a_bad_value_names_the_option_the_text_and_what_was_expected() {
        let error = Sample::default().set("sample.timeout", "5 weeks").unwrap_err();
        assert_eq!(
            error.to_string(),
            "sample.timeout=5 weeks: expected a duration such as 10ms, with ns, us, ms, s, m, h, \
             d or y"
        );
        let error = Sample::default().set("sample.timeout", " -5s").unwrap_err();
        assert_eq!(error.to_string(), "sample.timeout= -5s: a duration must not be negative");
        assert!(Sample::default().set("sample.term.length", "4g").is_err());
        assert_eq!(
            Sample::default().set("nothing", "1"),
            Err(SettingError::Unknown("nothing".into()))
        );
    }

    #[test]
    fn the_table_has_a_row_for_each_option() {
        let row = Sample::options().into_iter().find(|row| row.property == "sample.term.length");
        let row = row.map(|row| (row.default.to_string(), row.documentation));
        assert_eq!(row, Some(("65536".to_string(), "Length of a term, in bytes.")));
        assert_eq!(variable_name("sample.timeout"), "SAMPLE_TIMEOUT");
    }

    #[test]
    fn sizes_and_durations_may_be_spelled_as_elsewhere() {
        for text in ["1g", "1GB", "1Gi", "1 GiB", "1024M", "0x400mb"] {
            assert_eq!(u64::parse(text), Ok(1 << 30), "{text}");
        }
        assert!(["1b", "g", "1gg", "1.5g", "1tb"].iter().all(|text| u64::parse(text).is_err()));
        assert_eq!(Nanos::parse("10 MS"), Ok(Nanos::from_millis(10)));
    }

    #[test]
    fn the_user_of_a_process_is_found_by_its_id() {
        let passwd = "root:x:0:0::/root:/bin/sh\napp:x:1000:7::/:/bin/sh\n";
        let name = |id| user_name(&format!("Name:\tcoracle\nUid:\t{id}\t0\t0\t0\n"), passwd);
        assert_eq!([name(0), name(1000), name(7)], [Some("root".into()), Some("app".into()), None]);
    }
}
