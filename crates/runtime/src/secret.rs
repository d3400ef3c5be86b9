//! A secret that clients and servers share, and what clients without it may do.
//!
//! The built-in authenticators of archives and clusters compare the secret with the credentials of
//! each client. Cluster members, services and archives send the secret as their own credentials
//! when they connect to an archive.
//!
//! Options name the file that contains the secret, never the secret itself. This module does not
//! read files: the program passes a function to [`Secret::read`].

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::config::Setting;

/// Maximum length of a secret in bytes. A request with a secret of this length still fits into the
/// shortest term buffer.
pub const SECRET_BYTES_MAX: usize = 1_024;

/// Principal of clients that have sent the secret.
pub const TRUSTED_PRINCIPAL: &[u8] = b"trusted";

/// Challenge for clients that connect without credentials. The expected response is the secret.
pub const SECRET_CHALLENGE: &[u8] = b"secret";

/// Reads at most the given number of bytes from the beginning of a file.
pub type ReadFile<'a> = &'a dyn Fn(&Path, u64) -> io::Result<Vec<u8>>;

/// A secret. Formatting it shows only the path of its file, so that the secret cannot appear in
/// logs.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret {
    file: Option<PathBuf>,
    /// Empty until the file is read.
    bytes: Vec<u8>,
    /// Accepted too, and never sent; empty unless the secret is being changed.
    second: Vec<u8>,
}

impl Secret {
    /// A secret that does not come from a file.
    #[must_use]
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self { file: None, bytes: bytes.into(), second: Vec::new() }
    }

    /// The file from which the secret is read.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Reads the secret from its file, without the line end that may follow it. Does nothing if no
    /// file is named, or if the secret is already known.
    ///
    /// # Errors
    /// The file cannot be read, or has no secret of 1 to [`SECRET_BYTES_MAX`] bytes. The error
    /// message names the file.
    pub fn read(&mut self, read: ReadFile<'_>) -> io::Result<()> {
        let Some(path) = self.file.as_ref().filter(|_| self.bytes.is_empty()) else {
            return Ok(());
        };
        let error = |kind, cause: String| {
            io::Error::new(kind, format!("secret file {}: {cause}", path.display()))
        };
        // Reads three more bytes than the longest secret has: two for a line end, and one that
        // shows that the file is too long.
        let bytes = read(path, SECRET_BYTES_MAX as u64 + 3);
        let bytes = bytes.map_err(|cause| error(cause.kind(), cause.to_string()))?;
        let line = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
        let secret = line.strip_suffix(b"\r").unwrap_or(line);
        if secret.is_empty() || secret.len() > SECRET_BYTES_MAX {
            let cause = format!("expected a secret of 1 to {SECRET_BYTES_MAX} bytes");
            return Err(error(io::ErrorKind::InvalidData, cause));
        }
        self.bytes = secret.to_vec();
        Ok(())
    }

    /// Whether there is a secret, even if its file was not read yet.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.file.is_some() || !self.bytes.is_empty()
    }

    /// The secret, to be sent as credentials. Empty if there is none, or if its file was not read.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Accepts `second` too, while a cluster changes its secret. It must have been read.
    pub fn accept_too(&mut self, second: &Self) {
        self.second.clone_from(&second.bytes);
    }

    /// Whether a client has sent this secret. Always false while the secret is not known. A byte
    /// order mark and white space at the end do not count: programs often send a whole file.
    ///
    /// The time that the comparison takes does not depend on how many bytes are right, so clients
    /// cannot guess the secret byte by byte. The time may reveal the length of the secret.
    #[must_use]
    pub fn matches(&self, credentials: &[u8]) -> bool {
        accepted(self).any(|secret| Self::are_equal(essence(secret), essence(credentials)))
    }

    fn are_equal(secret: &[u8], credentials: &[u8]) -> bool {
        if secret.is_empty() || secret.len() != credentials.len() {
            return false;
        }
        let pairs = secret.iter().zip(credentials);
        let difference =
            pairs.fold(0_u8, |difference, (expected, sent)| difference | (expected ^ sent));
        // Keeps the compiler from ending the loop at the first difference.
        std::hint::black_box(difference) == 0
    }
}

/// The secret, and then the second one if there is one.
pub fn accepted(secret: &Secret) -> impl Iterator<Item = &[u8]> {
    [&secret.bytes[..], &secret.second].into_iter().take_while(|bytes| !bytes.is_empty())
}

/// A secret without what editors add to a file, unless nothing would be left.
#[must_use]
pub fn essence(bytes: &[u8]) -> &[u8] {
    let trimmed = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).trim_ascii_end();
    if trimmed.is_empty() { bytes } else { trimmed }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Secret({})", self.show())
    }
}

/// The value of the option is the path of the file.
impl Setting for Secret {
    fn parse(text: &str) -> Result<Self, String> {
        let file = Some(text).filter(|text| !text.is_empty()).map(PathBuf::from);
        Ok(Self { file, ..Self::default() })
    }

    fn show(&self) -> String {
        self.file.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
    }
}

/// What clients without the secret may do. With the secret, a client may do everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Everything.
    All,
    /// At an archive, replay and list recordings. At a cluster, send messages, but make no
    /// administrative requests.
    ReadOnly,
    /// Nothing: they are refused.
    Secret,
}

impl Setting for Access {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "all" => Ok(Self::All),
            "read-only" => Ok(Self::ReadOnly),
            "secret" => Ok(Self::Secret),
            _ => Err("expected all, read-only or secret".to_string()),
        }
    }

    fn show(&self) -> String {
        let word = match self {
            Self::All => "all",
            Self::ReadOnly => "read-only",
            Self::Secret => "secret",
        };
        word.to_string()
    }
}

/// What the built-in authenticators of archives and clusters do with a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Accept the client with this principal: [`TRUSTED_PRINCIPAL`], or an empty one.
    Accept(&'static [u8]),
    /// Send [`SECRET_CHALLENGE`] to the client.
    Challenge,
    /// Refuse the client.
    Reject,
}

impl Access {
    /// Decides on a client that has sent `credentials`, in its connect request or in the response
    /// to a challenge.
    #[must_use]
    pub fn admit(self, secret: &Secret, credentials: &[u8], was_challenged: bool) -> Admission {
        match self {
            _ if secret.matches(credentials) => Admission::Accept(TRUSTED_PRINCIPAL),
            _ if was_challenged => Admission::Reject,
            Self::All | Self::ReadOnly => Admission::Accept(&[]),
            Self::Secret if credentials.is_empty() => Admission::Challenge,
            Self::Secret => Admission::Reject,
        }
    }

    /// Whether a client that was accepted with this principal may make every request.
    #[must_use]
    pub fn permits_everything(self, principal: &[u8]) -> bool {
        self == Self::All || principal == TRUSTED_PRINCIPAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(content: &[u8]) -> io::Result<Secret> {
        let mut secret = Secret::parse("/etc/secret").unwrap();
        secret.read(&|path, length_max| {
            assert_eq!(path, Path::new("/etc/secret"));
            Ok(content[..content.len().min(usize::try_from(length_max).unwrap())].to_vec())
        })?;
        Ok(secret)
    }

    #[test]
    fn a_secret_is_the_content_of_its_file_without_the_line_end() {
        let longest = [b'x'; SECRET_BYTES_MAX];
        let with_line_end = [&longest[..], b"\r\n"].concat();
        assert_eq!(read(&with_line_end).unwrap().bytes(), longest);
        assert_eq!(read(b"open sesame\n").unwrap().bytes(), b"open sesame");
        assert_eq!(read(b"two\nlines").unwrap().bytes(), b"two\nlines");
        for invalid in [&b""[..], b"\r\n", &[b'x'; SECRET_BYTES_MAX + 1], &[b'\n'; 5_000]] {
            let error = read(invalid).unwrap_err().to_string();
            assert_eq!(error, "secret file /etc/secret: expected a secret of 1 to 1024 bytes");
        }
    }

    #[test]
    fn the_error_for_an_unreadable_file_contains_its_path() {
        let mut secret = Secret::parse("/no/file").unwrap();
        let error = secret.read(&|_, _| Err(io::Error::other("denied"))).unwrap_err();
        assert_eq!(error.to_string(), "secret file /no/file: denied");
        assert!(secret.is_set() && !secret.matches(b""), "an unknown secret matches nothing");
        Secret::default().read(&|_, _| Err(io::Error::other("not called"))).unwrap();
    }

    #[test]
    fn only_equal_credentials_match() {
        let secret = Secret::new(*b"open sesame");
        assert!(secret.matches(b"open sesame"));
        for wrong in [&b""[..], b"open sesam", b"open sesame!", b"Open sesame", b"open sesamE"] {
            assert!(!secret.matches(wrong));
        }
        assert!(!Secret::default().matches(b""));
    }

    #[test]
    fn formatting_a_secret_shows_only_the_path_of_its_file() {
        let secret = read(b"open sesame").unwrap();
        assert_eq!((secret.show().as_str(), secret.bytes()), ("/etc/secret", &b"open sesame"[..]));
        assert_eq!(format!("{secret:?}"), "Secret(/etc/secret)");
        assert_eq!(format!("{:?}", Secret::new(*b"open sesame")), "Secret()");
    }

    #[test]
    fn what_editors_add_to_a_file_is_no_part_of_the_secret() {
        let spellings: [&[u8]; 4] = [b"word", b"word\n", b"word \r\n\n", b"\xef\xbb\xbfword"];
        for (secret, sent) in spellings.iter().flat_map(|it| spellings.map(|sent| (it, sent))) {
            assert!(Secret::new(*secret).matches(sent));
        }
        assert!(!Secret::new(" ").matches(b"") && !Secret::new("word").matches(b" word"));
    }

    #[test]
    fn each_access_level_is_parsed_from_its_text() {
        for access in [Access::All, Access::ReadOnly, Access::Secret] {
            assert_eq!(Access::parse(&access.show()), Ok(access));
        }
        assert!(Access::parse("some").is_err());
    }
}
