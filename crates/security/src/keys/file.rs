//! [`KeyFile`], and the lines of which the files of keys and of authorities consist.

use std::collections::BTreeSet;
use std::fmt;

use super::authority::IssuedKey;
use super::certificate::{self, Certificate};
use super::{AUTHORITIES_MAX, Key};
use crate::handshake::public_key;

/// Maximum length of the file of a key or of an authority, in bytes.
pub const FILE_LENGTH_MAX: u64 = 16 << 20;
const KEY_FORMAT: &str = "coracle-key";
pub(super) const AUTHORITY_FORMAT: &str = "coracle-authority";

/// Why a file cannot be read, or a key cannot be issued. The text has no part of the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub(super) String);

impl From<&str> for KeyError {
    fn from(text: &str) -> Self {
        Self(text.to_string())
    }
}

/// All that one party needs: its private key, the authorities that it trusts with their
/// certificates for this key, and the revoked keys.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyFile {
    pub(crate) key: IssuedKey,
    pub(crate) private: Key,
    /// The newest authority first.
    pub(crate) certificates: Vec<(Key, Certificate)>,
    pub(crate) revoked: BTreeSet<Key>,
}

impl KeyFile {
    /// Reads a file, and checks its certificates. An expired or revoked key is no error.
    ///
    /// # Errors
    /// The file is of another kind, incomplete or damaged.
    pub fn parse(bytes: &[u8]) -> Result<Self, KeyError> {
        let (mut private, mut certificates, mut revoked) = (None, Vec::new(), BTreeSet::new());
        read_lines(bytes, KEY_FORMAT, |words| {
            match *words {
                ["private", key] if private.is_none() => private = Some(from_hex(key)?),
                ["certificate", authority, it] if certificates.len() < AUTHORITIES_MAX => {
                    certificates.push((from_hex(authority)?, from_hex(it)?));
                }
                ["revoked", key] => drop(revoked.insert(from_hex(key)?)),
                _ => return None,
            }
            Some(())
        })?;
        let private = private.ok_or("the private key is missing")?;
        let public = public_key(&private);
        let verify = |(by, it): &(Key, Certificate)| certificate::verify(it, public, by);
        let keys: Option<Vec<_>> = certificates.iter().map(verify).collect();
        let key = keys.and_then(|mut keys| keys.pop());
        let key = key.ok_or("the certificates do not match the key: copy the file again")?;
        let key = IssuedKey { is_revoked: revoked.contains(&public), ..key };
        Ok(Self { key, private, certificates, revoked })
    }

    /// The content of the file, with the private key.
    #[must_use]
    pub fn to_text(&self) -> String {
        let (identity, expiry) = (&self.key.identity, self.key.expiry_text());
        let mut text = format!("# The private key of {identity}, valid until {expiry}.\n");
        text += &format!("{KEY_FORMAT} 1\nprivate {}\n", hex::encode(self.private));
        for (authority, it) in &self.certificates {
            text += &format!("certificate {} {}\n", hex::encode(authority), hex::encode(it));
        }
        text.extend(self.revoked.iter().map(|key| format!("revoked {}\n", hex::encode(key))));
        text + "end\n"
    }

    /// Whose key this is, and until when it is valid.
    #[must_use]
    pub const fn key(&self) -> &IssuedKey {
        &self.key
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "KeyFile({})", self.key.identity)
    }
}

pub(super) fn from_hex<const LENGTH: usize>(text: &str) -> Option<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    hex::decode_to_slice(text, &mut bytes).ok().map(|()| bytes)
}

/// Passes the words of each line between the first and the last to `on_line`, which returns `None`
/// if they are invalid. Without the last line, a file that is being copied could lack revocations.
pub(super) fn read_lines(
    bytes: &[u8],
    format: &str,
    mut on_line: impl FnMut(&[&str]) -> Option<()>,
) -> Result<(), KeyError> {
    // A comment may be in any encoding.
    let text = runtime::text::decode(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes));
    let text = text.replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r'])).filter_map(|(number, line)| {
        let words: Vec<_> = line.split_whitespace().take_while(|it| !it.starts_with('#')).collect();
        (!words.is_empty()).then_some((number, words))
    });
    match lines.next().unwrap_or_default().1[..] {
        [found, "1"] if found == format => {}
        [found, _] if found == format => return Err("a newer Coracle has made this file".into()),
        [AUTHORITY_FORMAT, _] => {
            return Err("this is the authority: expected a key of `coracle keys issue`".into());
        }
        _ => {
            let rule = format!("expected a file of `coracle keys`, which begins with `{format} 1`");
            return Err(KeyError(rule));
        }
    }
    while let Some((number, words)) = lines.next() {
        if words == ["end"] && lines.next().is_none() {
            return Ok(());
        }
        let error = || KeyError(format!("line {number} is damaged: copy the file again"));
        on_line(&words).ok_or_else(error)?;
    }
    Err("the file is incomplete: its last line is not `end`".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;

    fn sample() -> KeyFile {
        let mut authority = Authority::generate();
        authority.issue("client:bob".parse().unwrap(), 9).unwrap();
        authority.revoke("bob").unwrap();
        authority.issue("client:alice".parse().unwrap(), 9).unwrap()
    }

    #[test]
    fn a_file_is_read_as_editors_and_shells_save_it() {
        let file = sample();
        let text = file.to_text();
        let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let others = [text.replace('\n', " \r\n\r\n  "), format!("\u{feff}{}", text.trim())];
        for bytes in others.map(String::into_bytes).into_iter().chain([utf16]) {
            assert_eq!(KeyFile::parse(&bytes).unwrap(), file);
        }
    }

    #[test]
    fn no_truncated_file_is_accepted_and_no_error_shows_the_key() {
        let file = sample();
        let text = file.to_text();
        for length in 0..text.len() - 1 {
            let error = KeyFile::parse(&text.as_bytes()[..length]).unwrap_err();
            assert!(!error.to_string().contains(&hex::encode(&file.private[..4])));
        }
    }

    #[test]
    fn no_byte_of_a_certificate_can_be_changed() {
        let file = sample();
        for index in 0..size_of::<Certificate>() {
            let mut changed = file.clone();
            changed.certificates[0].1[index] ^= 2;
            assert!(KeyFile::parse(changed.to_text().as_bytes()).is_err(), "{index}");
        }
    }
}
