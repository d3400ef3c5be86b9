//! The option that decides which clients may terminate the driver.

use runtime::config::Setting;

/// Which clients may terminate the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Termination {
    /// No client.
    Deny,
    /// Every client.
    Allow,
    /// Clients that send this token.
    Token(String),
}

impl Termination {
    /// Whether a request with this token is granted.
    #[must_use]
    pub(crate) fn permits(&self, token: &[u8]) -> bool {
        match self {
            Self::Deny => false,
            Self::Allow => true,
            Self::Token(expected) => expected.as_bytes() == token,
        }
    }
}

impl Setting for Termination {
    /// Also accepts the names of Aeron's classes and functions.
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "deny"
            | "io.aeron.driver.DefaultDenyTerminationValidator"
            | "aeron_driver_termination_validator_default_deny" => Ok(Self::Deny),
            "allow"
            | "io.aeron.driver.DefaultAllowTerminationValidator"
            | "aeron_driver_termination_validator_default_allow" => Ok(Self::Allow),
            _ => text
                .strip_prefix("token:")
                .map(|token| Self::Token(token.to_string()))
                .ok_or_else(|| "expected deny, allow or token:<text>".to_string()),
        }
    }

    fn show(&self) -> String {
        match self {
            Self::Deny => "deny".to_string(),
            Self::Allow => "allow".to_string(),
            Self::Token(token) => format!("token:{token}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_aeron_classes_and_functions_are_accepted() {
        let parse = |text| Termination::parse(text);
        let allow = "io.aeron.driver.DefaultAllowTerminationValidator";
        assert_eq!(parse(allow), Ok(Termination::Allow));
        let deny = "aeron_driver_termination_validator_default_deny";
        assert_eq!(parse(deny), Ok(Termination::Deny));
        assert!(parse("org.example.Own").is_err());
    }
}
