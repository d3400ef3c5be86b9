//! How the values of keys are written in TOML, in flags and in properties.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::PathBuf;

use cluster::config::Clock;
use cluster::retention::config::{Interval, SnapshotBy};
use consensus::TimeUnit;
use driver::config::Encryption;
use node::{Idle, Profile, Threads};
use runtime::Nanos;
use runtime::config::Setting;
use runtime::multicast::Group;
use serde::de::{Deserialize, Deserializer, Error as _};

use crate::monitor::ListenAddress;

pub(super) trait Value: Sized {
    const IS_LIST: bool = false;

    fn from_flag(text: &OsStr) -> Result<Self, String>;

    fn to_text(&self) -> String;

    fn from_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Self>, D::Error> {
        let Some(value) = Option::deserialize(from)? else { return Ok(None) };
        text_of(&value)
            .and_then(|text| Self::from_flag(text.as_ref()))
            .map(Some)
            .map_err(D::Error::custom)
    }
}

macro_rules! values {
    ($($($type:ty),+: $parse:expr, $show:expr;)+) => {$($(
        impl Value for $type {
            fn from_flag(text: &OsStr) -> Result<Self, String> {
                $parse(text.to_str().ok_or("expected UTF-8")?)
            }

            fn to_text(&self) -> String {
                $show(self)
            }
        }
    )+)+};
}

values! {
    bool, i32, u32, u64, Nanos, Interval, SnapshotBy, Encryption: setting, Setting::show;
    String: word, String::clone;
    Group, ListenAddress: setting, Setting::show;
    Profile, Threads, Idle: word, |value| format!("{value:?}");
    u16: |text| word(text).map_err(|_| format!("{text}: expected 0 to 65535")), u16::to_string;
    TimeUnit: |text| setting(text).map(|Clock(unit)| unit), |&unit| Clock(unit).show();
}

fn setting<T: Setting>(text: &str) -> Result<T, String> {
    T::parse(text).map_err(|cause| format!("{text}: {cause}"))
}

fn word<T: std::str::FromStr<Err: ToString>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

impl Value for PathBuf {
    fn from_flag(text: &OsStr) -> Result<Self, String> {
        if text.is_empty() { Err("expected a path".into()) } else { Ok(text.into()) }
    }

    fn to_text(&self) -> String {
        self.show()
    }

    fn from_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Self>, D::Error> {
        Option::deserialize(from)
    }
}

impl Value for Vec<String> {
    const IS_LIST: bool = true;

    fn from_flag(text: &OsStr) -> Result<Self, String> {
        Ok(String::from_flag(text)?.split(',').map(Into::into).collect())
    }

    fn to_text(&self) -> String {
        self.join(",")
    }

    fn from_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Self>, D::Error> {
        Option::deserialize(from)
    }
}

/// Deserializes the table of properties, whose values may be texts, numbers and booleans.
pub(super) fn deserialize_properties<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<(String, String)>, D::Error> {
    let table: BTreeMap<String, toml::Value> = BTreeMap::deserialize(from)?;
    let rows = table.into_iter().map(|(name, value)| match text_of(&value) {
        Ok(text) => Ok((name, text)),
        Err(cause) => Err(D::Error::custom(format!("{name}: {cause}"))),
    });
    rows.collect()
}

/// The text of a value, as it is written on a command line.
fn text_of(value: &toml::Value) -> Result<String, String> {
    match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Float(number) => Ok(number.to_string()),
        toml::Value::Boolean(flag) => Ok(flag.to_string()),
        _ => Err("expected a string, a number, true or false".to_string()),
    }
}
