//! The credentials of a client that requests a session.

/// Provides the credentials that the cluster's authenticator checks.
pub trait Credentials: Send {
    /// Returns the credentials that are sent with the request for a session.
    fn encoded(&mut self) -> Vec<u8>;

    /// Returns the response to a challenge of the authenticator.
    fn on_challenge(&mut self, challenge: &[u8]) -> Vec<u8>;
}

/// Empty credentials, for clusters that accept every client.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoCredentials;

impl Credentials for NoCredentials {
    fn encoded(&mut self) -> Vec<u8> {
        Vec::new()
    }

    fn on_challenge(&mut self, _challenge: &[u8]) -> Vec<u8> {
        Vec::new()
    }
}

/// Credentials that are always the same bytes, both in the request for a session and in the
/// response to a challenge. A cluster whose nodes run with `--secret-file` expects this.
#[derive(Clone)]
pub struct FixedCredentials(pub Vec<u8>);

impl Credentials for FixedCredentials {
    fn encoded(&mut self) -> Vec<u8> {
        self.0.clone()
    }

    fn on_challenge(&mut self, _challenge: &[u8]) -> Vec<u8> {
        self.0.clone()
    }
}
