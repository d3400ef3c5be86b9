//! [`ConfigError`]: why the options of a consensus module are refused.

use wire::uri::UriError;

use crate::options::members::MembersError;

/// Why a configuration is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A required option is empty.
    #[error("{0} must be set")]
    Missing(&'static str),
    /// An invalid channel.
    #[error("{property}: {cause}")]
    Channel {
        /// The option.
        property: &'static str,
        /// The parser's error.
        cause: UriError,
    },
    /// See [`MembersError`].
    #[error("aeron.cluster.members: {0}")]
    Members(#[from] MembersError),
    /// The option names a member that `aeron.cluster.members` does not list.
    #[error("{property}={id} is not among the members")]
    Stranger {
        /// The option.
        property: &'static str,
        /// The member.
        id: i32,
    },
    /// The log channel has parameters that set a position.
    #[error("aeron.cluster.log.channel must not contain init-term-id, term-id or term-offset")]
    LogPosition,
    /// A number out of its bounds.
    #[error("{property}={value}: expected {low} to {high}")]
    Range {
        /// The option.
        property: &'static str,
        /// Its value.
        value: i32,
        /// The lowest allowed.
        low: i32,
        /// The highest allowed.
        high: i32,
    },
    /// `longer` is less than `factor` times `shorter`, or `shorter` is 0.
    #[error("{longer} must be at least {factor} times {shorter}, and {shorter} more than 0")]
    Timeouts {
        /// The option with the longer time.
        longer: &'static str,
        /// The smallest allowed ratio.
        factor: i64,
        /// The option with the shorter time.
        shorter: &'static str,
    },
}
