//! [`ConnectOptions`]: the options of a connection.

use std::path::PathBuf;
use std::time::Duration;

use cluster_client::reports::ReportCursor;
use driver::config::Encryption;
use runtime::config::Setting;
use runtime::secret::{SECRET_BYTES_MAX, Secret};
use wire::numbered::connections::TIMEOUTS_MS;
use wire::position::is_term_length;

use super::ConnectionError;
use super::window::WINDOW_MAX;

/// Which media driver a connection uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum DriverChoice {
    /// The driver in the directory that `AERON_DIR` names, or in Aeron's default directory. If none
    /// runs there, an embedded one.
    #[default]
    Automatic,
    /// A driver on the connection's own thread. Its files are in `/dev/shm`, or in the temporary
    /// directory if `/dev/shm` is small. They are removed when the connection ends.
    Embedded,
    /// An embedded driver with its files below this directory.
    EmbeddedIn(PathBuf),
    /// The driver, of Coracle or Aeron, that runs in this directory.
    External(PathBuf),
}

/// Options of a [`ClusterConnection`](super::ClusterConnection). They are checked when it connects.
#[derive(Clone, Debug)]
#[must_use]
pub struct ConnectOptions {
    pub(crate) is_numbered: bool,
    pub(crate) is_read_only: bool,
    pub(crate) has_own_codec: bool,
    pub(crate) secret: Secret,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) connect_timeout: Duration,
    pub(crate) timeout: Duration,
    pub(crate) disconnect_after: Option<Duration>,
    /// `None` for an automatic window.
    pub(crate) window: Option<usize>,
    pub(crate) base_port: u16,
    pub(crate) local_address: Option<String>,
    pub(crate) term_length: Option<i32>,
    pub(crate) driver: DriverChoice,
    pub(crate) name: String,
    pub(crate) recipient: Option<i64>,
    pub(crate) reports_after: ReportCursor,
    pub(crate) auto_acknowledge: bool,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self::new()
    }
}

impl ConnectOptions {
    /// The default options. The documentation of each method states its default.
    pub fn new() -> Self {
        Self {
            is_numbered: true,
            is_read_only: false,
            has_own_codec: false,
            secret: Secret::default(),
            key_file: None,
            encryption: None,
            connect_timeout: Duration::from_secs(10),
            timeout: Duration::from_secs(30),
            disconnect_after: None,
            window: None,
            base_port: wire::cluster::BASE_PORT,
            local_address: None,
            term_length: None,
            driver: DriverChoice::Automatic,
            name: String::new(),
            recipient: None,
            reports_after: ReportCursor::default(),
            auto_acknowledge: true,
        }
    }

    /// Whether messages are numbered, so that each is executed exactly once; true by default. The
    /// service must then use `Deduplication`.
    ///
    /// With false, each message is sent once and unchanged, so the service does not need
    /// `Deduplication`. A message may then be lost when the leader changes, and `request` is not
    /// available.
    pub fn numbered(self, is_numbered: bool) -> Self {
        Self { is_numbered, ..self }
    }

    /// With true, the connection opens no session, and has only queries and the feed. It needs no
    /// leader to connect, so it can also read the feed of a standby.
    pub fn read_only(self, is_read_only: bool) -> Self {
        Self { is_read_only, ..self }
    }

    /// With true, commands and answers are in the own codec of a typed service, such as SBE
    /// (docs/services/plain-messages.md). Queries and refusals stay as they are.
    pub fn own_codec(self, has_own_codec: bool) -> Self {
        Self { has_own_codec, ..self }
    }

    /// This client's file of `coracle keys issue`; by default the one that the variable
    /// `CORACLE_KEY_FILE` names, if any. The connection follows changes of the file.
    pub fn key_file(self, path: impl Into<PathBuf>) -> Self {
        Self { key_file: Some(path.into()), ..self }
    }

    /// Whether clear text is allowed. By default a key requires encryption, and so does a secret
    /// unless all members are on loopback.
    pub fn encryption(self, encryption: Encryption) -> Self {
        Self { encryption: Some(encryption), ..self }
    }

    /// The cluster's secret; none by default.
    pub fn secret(self, secret: impl Into<Vec<u8>>) -> Self {
        Self { secret: Secret::new(secret), ..self }
    }

    /// The file from which the connection reads the secret: a copy of the nodes' `secret_file`.
    pub fn secret_file(self, path: impl Into<PathBuf>) -> Self {
        // `Secret::parse` takes the path of the secret's file, and never fails.
        let secret = Secret::parse(&path.into().to_string_lossy()).unwrap_or_default();
        Self { secret, ..self }
    }

    /// How long to try to open the first session; 10 s by default. Later sessions are requested
    /// without a time limit.
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// How long `request`, `send` and `close` may block; 30 s by default.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// After how much silence of this client a service with `Disconnects` ends the connection: from
    /// 1 s to 1 h (docs/services/connections.md). By default that takes about 10 s.
    pub fn disconnect_after(self, silence: Duration) -> Self {
        Self { disconnect_after: Some(silence), ..self }
    }

    /// How many messages may wait for answers: from 1 to 16,384. It must not exceed a
    /// `DeduplicationLimits::window` that the service has chosen. By default the window follows the
    /// rate and the latency, from 64 on.
    pub fn window(self, window: usize) -> Self {
        Self { window: Some(window), ..self }
    }

    /// The `base_port` of the nodes, for members that are listed without a port; 9000 by default.
    pub fn base_port(self, base_port: u16) -> Self {
        Self { base_port, ..self }
    }

    /// Where this client receives, as `host` or `host:port`. By default it is a free port at the
    /// address from which this host reaches the members.
    pub fn local_address(self, address: impl Into<String>) -> Self {
        Self { local_address: Some(address.into()), ..self }
    }

    /// The term buffer length in bytes of the streams to and from the cluster. Messages and answers
    /// must be shorter than an eighth of it. By default the ingress stream uses 16 MiB, and the
    /// cluster chooses the length for the egress stream.
    pub fn term_length(self, length: i32) -> Self {
        Self { term_length: Some(length), ..self }
    }

    /// Which media driver to use; [`DriverChoice::Automatic`] by default.
    pub fn driver(self, driver: DriverChoice) -> Self {
        Self { driver, ..self }
    }

    /// The name of this client in the cluster's tools; empty by default.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// The id of a recipient, such as an account; none by default. The connection receives the
    /// reports that the service's `Outbox` has for this recipient: see docs/services/reports.md.
    pub fn recipient(self, recipient: i64) -> Self {
        Self { recipient: Some(recipient), ..self }
    }

    /// The cursor after the last report that the program has processed, or the number of that. By
    /// default reports begin with the first one that no client has acknowledged.
    pub fn reports_after(self, cursor: impl Into<ReportCursor>) -> Self {
        Self { reports_after: cursor.into(), ..self }
    }

    /// Whether `receive` and `close` acknowledge the reports that `receive` has returned to the
    /// same thread or task; true by default. Otherwise only
    /// [`ClusterConnection::acknowledge`](super::ClusterConnection::acknowledge) does.
    pub fn auto_acknowledge(self, auto_acknowledge: bool) -> Self {
        Self { auto_acknowledge, ..self }
    }

    /// Sets an option from text, as the libraries for C and Python do. The options have the names
    /// of the methods: see docs/clients/clients.md, "Options".
    ///
    /// # Errors
    /// There is no such option, or the text is not a value for it.
    pub fn set(self, option: &str, text: &str) -> Result<Self, ConnectionError> {
        let rule = "unknown option, expected numbered, secret, secret_file, key_file, encryption, \
                    connect_timeout, timeout, disconnect_after, window, base_port, local_address, \
                    term_length, driver, name, recipient, reports_after, auto_acknowledge, \
                    read_only or own_codec";
        let options = self.parse_option(option, text).map_err(|it| invalid(option, text, &it))?;
        // A misspelled option may have the secret as its value.
        options.ok_or_else(|| invalid(option, "...", rule))
    }

    /// `None` if there is no such option.
    fn parse_option(self, option: &str, text: &str) -> Result<Option<Self>, String> {
        Ok(Some(match option {
            "numbered" => self.numbered(Setting::parse(text)?),
            "read_only" => self.read_only(Setting::parse(text)?),
            "own_codec" => self.own_codec(Setting::parse(text)?),
            "secret" => self.secret(text),
            "secret_file" => self.secret_file(text),
            "key_file" => self.key_file(text),
            "encryption" => self.encryption(Setting::parse(text)?),
            "connect_timeout" => self.connect_timeout(parse_duration(text)?),
            "timeout" => self.timeout(parse_duration(text)?),
            "disconnect_after" => self.disconnect_after(parse_duration(text)?),
            "window" => self.window(Setting::parse(text)?),
            "base_port" => self.base_port(text.parse().map_err(|_| "expected a port")?),
            "local_address" => self.local_address(text),
            "term_length" => self.term_length(Setting::parse(text)?),
            "driver" => self.driver(parse_driver(text)?),
            "name" => self.name(text),
            "recipient" => self.recipient(text.parse().map_err(|_| "expected a whole number")?),
            "auto_acknowledge" => self.auto_acknowledge(Setting::parse(text)?),
            "reports_after" => {
                self.reports_after(text.parse::<ReportCursor>().map_err(|it| it.to_string())?)
            }
            _ => return Ok(None),
        }))
    }

    pub(crate) fn check(&self) -> Result<(), ConnectionError> {
        if let Some(window) = self.window.filter(|it| !(1..=WINDOW_MAX).contains(it)) {
            return Err(invalid("window", window, &format!("expected 1 to {WINDOW_MAX}")));
        }
        if let Some(silence) = self.disconnect_after {
            let invalid = |rule| invalid("disconnect_after", format_args!("{silence:?}"), rule);
            timeout_ms(silence).map_err(invalid)?;
            if !self.is_numbered || self.is_read_only {
                return Err(invalid("needs a connection that sends numbered messages"));
            }
        }
        if let Some(length) = self.term_length.filter(|length| !is_term_length(*length)) {
            return Err(invalid("term_length", length, "expected a power of two from 64k to 1g"));
        }
        if self.reports_after.number() > 0 && self.recipient.is_none() {
            return Err(invalid("reports_after", self.reports_after, "needs the option recipient"));
        }
        if i64::try_from(self.reports_after.number()).is_err() {
            return Err(invalid("reports_after", self.reports_after, "expected less than 2^63"));
        }
        if self.secret.bytes().len() > SECRET_BYTES_MAX {
            let rule = format!("expected at most {SECRET_BYTES_MAX} bytes");
            return Err(invalid("secret", "...", &rule));
        }
        Ok(())
    }
}

/// The value of `disconnect_after` in a heartbeat.
///
/// # Errors
/// The rule that it breaks.
pub fn timeout_ms(silence: Duration) -> Result<u32, &'static str> {
    let millis = silence.as_millis().try_into().ok();
    millis.filter(|it| TIMEOUTS_MS.contains(it)).ok_or("expected 1s to 1h")
}

pub(crate) fn invalid(option: &str, value: impl std::fmt::Display, rule: &str) -> ConnectionError {
    ConnectionError::InvalidArgument(format!("{option}={value}: {rule}"))
}

/// Requires a unit. Aeron's options take a bare number as nanoseconds, which no caller means here.
fn parse_duration(text: &str) -> Result<Duration, String> {
    let nanos = runtime::config::parse_duration(text).and_then(|nanos| u64::try_from(nanos.0).ok());
    Ok(Duration::from_nanos(nanos.ok_or("expected a time with a unit, such as 500ms or 10s")?))
}

fn parse_driver(text: &str) -> Result<DriverChoice, String> {
    match text.split_once(':') {
        None if text == "automatic" => Ok(DriverChoice::Automatic),
        None if text == "embedded" => Ok(DriverChoice::Embedded),
        Some(("embedded", path)) if !path.is_empty() => Ok(DriverChoice::EmbeddedIn(path.into())),
        Some(("external", path)) if !path.is_empty() => Ok(DriverChoice::External(path.into())),
        _ => Err("expected automatic, embedded, embedded:DIRECTORY or external:DIRECTORY".into()),
    }
}

/// Finds what no later attempt to connect would mend. Blocks to read the files.
pub fn check_options(options: &ConnectOptions, members: &str) -> Result<(), ConnectionError> {
    for path in [options.key_file.as_deref(), options.secret.file()].into_iter().flatten() {
        std::fs::File::open(path).map_err(|it| invalid("file", path.display(), &it.to_string()))?;
    }
    super::members::parse(members, options.base_port).and_then(|_| options.check())
}

/// Whether these options name a local port, which only one connection can have.
#[must_use]
pub fn has_fixed_port(options: &ConnectOptions) -> bool {
    let address = options.local_address.as_deref().map(super::members::split_address);
    matches!(address, Some(Ok((_, Some(1..)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(option: &str, text: &str) -> String {
        ConnectOptions::new().set(option, text).and_then(|it| it.check()).unwrap_err().to_string()
    }

    #[test]
    fn options_are_read_from_text() {
        let texts = [("timeout", "250ms"), ("term_length", "64k"), ("driver", "external:/a:b")];
        let set = |options: ConnectOptions, (name, text)| options.set(name, text).unwrap();
        let options = texts.into_iter().fold(ConnectOptions::new(), set);
        assert_eq!(options.timeout, Duration::from_millis(250));
        assert_eq!(options.term_length, Some(65_536));
        assert_eq!(options.driver, DriverChoice::External("/a:b".into()));
    }

    #[test]
    fn an_error_names_option_value_and_rule() {
        assert_eq!(error_of("window", "0"), "window=0: expected 1 to 16384");
        assert!(error_of("timeout", "5").starts_with("timeout=5: expected a time with a unit"));
        assert!(error_of("term_length", "70000").contains("power of two"));
        assert!(error_of("colour", "red").starts_with("colour=...: unknown option"));
    }

    #[test]
    fn errors_and_debug_output_do_not_contain_the_secret() {
        assert!(!error_of("secrets", "sesame").contains("sesame"));
        assert!(!error_of("secret", &"sesame".repeat(200)).contains("sesame"));
        assert!(!format!("{:?}", ConnectOptions::new().secret("sesame")).contains("sesame"));
    }
}
