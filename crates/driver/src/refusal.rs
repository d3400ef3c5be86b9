//! Errors that the driver returns for commands: a code and a text for the client. The conductor
//! also uses them when it cannot create an image for a setup frame. It then adds the text to the
//! error log.

use wire::control::ErrorCode;

/// Why a command or a setup frame is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: ErrorCode,
    pub(crate) text: String,
}

impl Refusal {
    pub(crate) fn new(code: ErrorCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    /// An error in the channel of a command.
    pub(crate) fn channel(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_CHANNEL, text)
    }

    /// An error for which Aeron has no code of its own.
    pub(crate) fn generic(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::GENERIC, text)
    }

    pub(crate) fn unknown_publication(registration_id: i64) -> Self {
        let text = format!("unknown publication: {registration_id}");
        Self::new(ErrorCode::UNKNOWN_PUBLICATION, text)
    }

    pub(crate) fn unknown_subscription(registration_id: i64) -> Self {
        let text = format!("unknown subscription: {registration_id}");
        Self::new(ErrorCode::UNKNOWN_SUBSCRIPTION, text)
    }
}

/// The text in the error log for a refused command, or for a host name that was not resolved. The
/// text begins with the negative code and the code's name, as in the error log of Aeron's C driver,
/// because external tools search the log for these words.
pub(crate) fn log_text(code: ErrorCode, text: &str) -> String {
    let hint = if code == ErrorCode::GENERIC { ", see message" } else { "" };
    format!("(-{}) {code}{hint}: {text}", code.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_are_logged_with_the_same_text_as_in_aeron() {
        let generic = log_text(ErrorCode::GENERIC, "mtu=9");
        assert_eq!(generic, "(-11) generic error, see message: mtu=9");
        let channel = log_text(ErrorCode::INVALID_CHANNEL, "mtu=9");
        assert_eq!(channel, "(-1) invalid channel: mtu=9");
    }
}
