//! [`Address`]: a bucket and a prefix.

use std::fmt;
use std::str::FromStr;

/// A place in a store, parsed from `s3://bucket` or `s3://bucket/prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub(crate) bucket: String,
    /// Without a slash at either end. May be empty.
    pub(crate) prefix: String,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || format!("{text}: expected s3://BUCKET or s3://BUCKET/PREFIX");
        let rest = text.strip_prefix("s3://").ok_or_else(expected)?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
        if !is_plain(bucket) || !prefix.is_empty() && !prefix.split('/').all(is_plain) {
            return Err(expected() + ", whose parts have letters, digits and the signs - _ . =");
        }
        Ok(Self { bucket: bucket.to_string(), prefix: prefix.to_string() })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "s3://{}{slash}{}", self.bucket, self.prefix)
    }
}

/// Whether `part` can be one part of a path, in a store and in a file system, without escapes.
pub(crate) fn is_plain(part: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte);
    !["", ".", ".."].contains(&part) && part.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slash_at_the_end_names_the_same_place() {
        let shown = |text: &str| text.parse::<Address>().unwrap().to_string();
        assert_eq!([shown("s3://b/x/y/"), shown("s3://b/")], ["s3://b/x/y", "s3://b"]);
    }

    #[test]
    fn other_schemes_and_unclear_parts_are_refused() {
        for text in ["", "/var/copy", "gs://b", "s3://", "s3://b//x", "s3://b/..", "s3://h:9/b"] {
            assert!(text.parse::<Address>().unwrap_err().contains("expected s3://"), "{text}");
        }
    }
}
