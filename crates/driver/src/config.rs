//! Options of the driver, divided into groups. Each option has a property name, as in Aeron.
//!
//! Each value is checked when it is parsed. [`launch()`](crate::launch()) begins with
//! [`Config::check`], which checks the rules that the parser does not know, such as the allowed
//! term lengths and combinations of options.

mod congestion_name;
mod encryption;
mod interceptors;
mod port_range;
mod resolver;
mod strategy_name;
mod termination;
mod threads;

use std::path::PathBuf;

use runtime::Nanos;
use runtime::config;
use runtime::config::{OptionRow, Setting, SettingError};
use runtime::idle::IdleStrategy;
use wire::position::is_term_length;

use crate::channel::{MTU_MAX, MTU_MIN};
pub use crate::ports::AddressList;
pub use congestion_name::CongestionName;
pub use encryption::{Encryption, EncryptionConfig, HostList, remember_revocations_in};
pub use interceptors::{
    FixedLoss, Interceptor, InterceptorConfig, InterceptorList, MultiGapLoss, RandomLoss,
};
pub use port_range::PortRange;
pub use resolver::ResolverConfig;
pub use strategy_name::StrategyName;
pub use termination::Termination;
pub use threads::{CpuAffinity, IdleParameters, ThreadConfig};

/// All options of a driver. They do not change after the launch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    /// Location and handling of the driver's directory.
    pub directory: DirectoryConfig,
    /// Lengths of the buffers that the driver shares with clients.
    pub buffers: BufferConfig,
    /// Terms, windows and session ids.
    pub terms: TermConfig,
    /// Timeouts and intervals.
    pub timeouts: TimeoutConfig,
    /// Untethered subscribers.
    pub untethered: UntetheredConfig,
    /// Sockets and ports.
    pub sockets: SocketConfig,
    /// Flow control and retransmissions.
    pub flow: FlowConfig,
    /// Loss detection and congestion control.
    pub loss: LossConfig,
    /// Defaults for subscriptions and spies.
    pub subscriptions: SubscriptionConfig,
    /// Threads, idle strategies and cycle thresholds of the agents.
    pub agents: AgentConfig,
    /// CPUs of the threads, and parameters of their idle strategies.
    pub threads: ThreadConfig,
    /// The exchange of names between drivers.
    pub resolver: ResolverConfig,
    /// Artificial loss.
    pub interceptors: InterceptorConfig,
    /// Keys and secrets.
    pub encryption: EncryptionConfig,
}

/// Whether a rule holds, and the fields of the [`ConfigError`] if it does not.
type Rule = (bool, &'static str, &'static str, &'static str);

/// An option whose value is not allowed, by itself or together with another option.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{first}: {cause}")]
pub struct ConfigError {
    /// Property name of the option.
    pub first: &'static str,
    /// Property name of the other option; the same name if the rule concerns only one.
    pub second: &'static str,
    /// The rule that is violated: which values are allowed.
    pub cause: &'static str,
}

macro_rules! groups {
    ($($field:ident: $Type:ident),* $(,)?) => {
        impl Config {
            /// Sets the option with this property name, in any group.
            ///
            /// # Errors
            /// No option has this name, or the text is not a valid value for it.
            pub fn set(&mut self, property: &str, text: &str) -> Result<(), SettingError> {
                $(match self.$field.set(property, text) {
                    Err(SettingError::Unknown(_)) => {}
                    other => return other,
                })*
                Err(SettingError::Unknown(property.to_string()))
            }

            /// Every option with its default value.
            #[must_use]
            pub fn options() -> Vec<OptionRow> {
                [$($Type::options()),*].concat()
            }

            /// Every option with its present value as text, by property name.
            #[must_use]
            pub fn values(&self) -> Vec<(&'static str, String)> {
                [$(self.$field.values()),*].concat()
            }
        }
    };
}

groups! {
    directory: DirectoryConfig, buffers: BufferConfig, terms: TermConfig, timeouts: TimeoutConfig,
    untethered: UntetheredConfig, sockets: SocketConfig, flow: FlowConfig, loss: LossConfig,
    subscriptions: SubscriptionConfig, agents: AgentConfig, threads: ThreadConfig,
    resolver: ResolverConfig, interceptors: InterceptorConfig, encryption: EncryptionConfig,
}

impl Config {
    /// Options of a driver in this directory, with defaults for everything else.
    #[must_use]
    pub fn at(directory: impl Into<PathBuf>) -> Self {
        let mut config = Self::default();
        config.directory.path = directory.into();
        config
    }

    /// Options with which a driver takes little memory: buffers of 16 KiB to 1 MiB, and terms of
    /// 64 KiB, the shortest that are allowed. `directory` is the driver's directory.
    ///
    /// For tests, and for machines where `/dev/shm` is small. In a container it often has 64 MiB,
    /// and with the default terms the log of a single network publication grows to 48 MiB. The
    /// longest message is an eighth of a term, here 8 KiB.
    #[must_use]
    pub fn small(directory: impl Into<PathBuf>) -> Self {
        let mut config = Self::at(directory);
        config.buffers = BufferConfig {
            to_driver_length: (64 << 10) + 768,
            to_clients_length: (64 << 10) + 128,
            counters_values_length: 256 << 10,
            error_log_length: 64 << 10,
            loss_report_length: 16 << 10,
        };
        config.terms.term_length = 64 << 10;
        config.terms.ipc_term_length = 64 << 10;
        config
    }

    /// Checks the lengths of terms, windows and MTUs, the options of the resolver, and all rules
    /// that concern more than one option.
    ///
    /// # Errors
    /// The first option whose value is not allowed.
    pub fn check(&self) -> Result<(), ConfigError> {
        let (timeouts, untethered) = (&self.timeouts, &self.untethered);
        let liveness = "aeron.client.liveness.timeout";
        let unblock = "aeron.publication.unblock.timeout";
        let interval = "aeron.timer.interval";
        let above_liveness = "expected more than aeron.client.liveness.timeout";
        let above_interval = "expected more than aeron.timer.interval";
        // Aeron has the same rules. First rule: a client that pauses for less than the liveness
        // timeout may continue its unfinished message, so the driver must not turn the message into
        // padding within that time. Other rules: the driver checks timeouts only once in each timer
        // interval, so it could not enforce a timeout that is shorter than this interval.
        let rules: [Rule; 3] = [
            (
                timeouts.publication_unblock > timeouts.client_liveness,
                unblock,
                liveness,
                above_liveness,
            ),
            (
                timeouts.publication_unblock > timeouts.timer_interval,
                unblock,
                interval,
                above_interval,
            ),
            (
                untethered.window_limit > timeouts.timer_interval
                    && untethered.resting > timeouts.timer_interval,
                "aeron.untethered.*",
                interval,
                "expected window.limit.timeout and resting.timeout above aeron.timer.interval",
            ),
        ];
        let rules = rules.into_iter().chain(self.terms.rules()).chain(self.resolver.rules());
        let rules = rules.chain(self.encryption.rules());
        let mut rules = rules.chain(self.interceptors.rules()).chain(self.range_rules());
        let violated = rules.find(|(holds, ..)| !holds);
        violated
            .map_or(Ok(()), |(_, first, second, cause)| Err(ConfigError { first, second, cause }))
    }

    fn range_rules(&self) -> [Rule; 3] {
        let rule = |holds, name, expected| (holds, name, name, expected);
        let page = self.directory.file_page_size;
        [
            rule(
                page >= 4096 && page.count_ones() == 1,
                "aeron.file.page.size",
                "expected a power of two from 4k to 1g",
            ),
            rule(
                self.terms.receiver_window >= MTU_MIN,
                "aeron.rcv.initial.window.length",
                "expected at least 64 bytes, the smallest MTU",
            ),
            rule(self.flow.max_resend >= 1, "aeron.max.resend", "expected at least 1"),
        ]
    }
}

impl TermConfig {
    fn rules(&self) -> [Rule; 7] {
        let length = "aeron.term.buffer.length";
        let ipc_length = "aeron.ipc.term.buffer.length";
        let power_of_two = "expected a power of two from 64k to 1g";
        let window = "aeron.publication.term.window.length";
        let ipc_window = "aeron.ipc.publication.term.window.length";
        let not_negative = "expected a length in bytes, or 0 for half a term";
        let (mtu, ipc_mtu) = ("aeron.mtu.length", "aeron.ipc.mtu.length");
        // Frames are padded to a multiple of 32 bytes. With another MTU, a full fragment would be
        // longer than the MTU, and would never be sent. Over IPC it would arrive, but an archive
        // could not replay the recording, because channels refuse such an MTU too.
        let is_mtu = |length: i32| (MTU_MIN..=MTU_MAX).contains(&length) && length % 32 == 0;
        let multiple = "expected a multiple of 32 from 64 to 65504";
        let (low, high) = (self.reserved_session_low, self.reserved_session_high);
        [
            (is_mtu(self.mtu), mtu, mtu, multiple),
            (is_mtu(self.ipc_mtu), ipc_mtu, ipc_mtu, multiple),
            (is_term_length(self.term_length), length, length, power_of_two),
            (is_term_length(self.ipc_term_length), ipc_length, ipc_length, power_of_two),
            (self.publication_window >= 0, window, window, not_negative),
            (self.ipc_publication_window >= 0, ipc_window, ipc_window, not_negative),
            // Half of all ids stay free, so that the search for a free id ends.
            (
                i64::from(high) - i64::from(low) <= i64::from(i32::MAX),
                "aeron.publication.reserved.session.id.low",
                "aeron.publication.reserved.session.id.high",
                "expected at most 2147483648 ids from low to high",
            ),
        ]
    }
}

pub use runtime::config::default_directory;

config! {
    /// Location and handling of the driver's directory.
    pub struct DirectoryConfig {
        /// The driver's directory, for `cnc.dat` and log files.
        path: PathBuf = default_directory(), "aeron.dir";
        /// Whether the umask sets the permissions of the driver's files, as in Aeron. If not, only
        /// the driver's user has access. By default true, but false for the driver of a node.
        follows_umask: Option<bool> = None, "coracle.dir.follows.umask";
        /// Whether the program prints a warning at its start if the directory exists.
        warn_if_exists: bool = false, "aeron.dir.warn.if.exists";
        /// Whether to remove the files of an earlier driver at start without checking its
        /// heartbeat. A running Coracle driver still prevents the start.
        delete_on_start: bool = false, "aeron.dir.delete.on.start";
        /// Whether to remove the directory when the driver closes.
        delete_on_shutdown: bool = false, "aeron.dir.delete.on.shutdown";
        /// Whether to check for free space before a log is created.
        perform_storage_checks: bool = true, "aeron.perform.storage.checks";
        /// If this many bytes or fewer are free, each new log adds a warning to the error log.
        low_storage_warning: u64 = 160 << 20, "aeron.low.file.store.warning.threshold";
        /// Page size in bytes, of which file lengths are multiples. The directory cannot be on a
        /// hugetlbfs, which does not support writes: for huge pages mount a tmpfs with
        /// `huge=always`.
        file_page_size: i32 = 4096, "aeron.file.page.size";
    }
}

config! {
    /// Lengths of the buffers that the driver shares with clients, in bytes.
    pub struct BufferConfig {
        /// The ring buffer for commands, including its trailer.
        to_driver_length: i32 = (1 << 20) + 768, "aeron.conductor.buffer.length";
        /// The broadcast buffer for events, including its trailer.
        to_clients_length: i32 = (1 << 20) + 128, "aeron.clients.buffer.length";
        /// Values of counters; their metadata takes four times as many bytes.
        counters_values_length: i32 = 8 << 20, "aeron.counters.buffer.length";
        /// The distinct error log.
        error_log_length: i32 = 4 << 20, "aeron.error.buffer.length";
        /// The loss report.
        loss_report_length: i32 = 1 << 20, "aeron.loss.report.buffer.length";
    }
}

config! {
    /// Terms, windows and session ids.
    pub struct TermConfig {
        /// Term length of a network publication, in bytes.
        term_length: i32 = 16 << 20, "aeron.term.buffer.length";
        /// Term length of an IPC publication, in bytes.
        ipc_term_length: i32 = 64 << 20, "aeron.ipc.term.buffer.length";
        /// Whether log files are sparse.
        sparse: bool = true, "aeron.term.buffer.sparse.file";
        /// Longest datagram of a network publication, in bytes.
        mtu: i32 = 1408, "aeron.mtu.length";
        /// Longest fragment of an IPC publication including its header, in bytes.
        ipc_mtu: i32 = 1408, "aeron.ipc.mtu.length";
        /// Bytes that a network publisher may be ahead of the sender and of spies; 0 for half a
        /// term.
        publication_window: i32 = 0, "aeron.publication.term.window.length";
        /// Bytes that an IPC publisher may be ahead of its subscribers; 0 for half a term.
        ipc_publication_window: i32 = 0, "aeron.ipc.publication.term.window.length";
        /// Bytes that a sender may be ahead of a receiver. With the default, the window grows with
        /// the rate and the round trip (docs/internals/udp.md).
        receiver_window: i32 = 128 << 10, "aeron.rcv.initial.window.length";
        /// First session id of the reserved range. The driver assigns no ids from this range, so
        /// channels can choose them with `session-id`.
        reserved_session_low: i32 = -1, "aeron.publication.reserved.session.id.low";
        /// Last session id of the reserved range.
        reserved_session_high: i32 = 1000, "aeron.publication.reserved.session.id.high";
    }
}

config! {
    /// Timeouts and intervals.
    pub struct TimeoutConfig {
        /// Interval of the checks of clients, publications and images.
        timer_interval: Nanos = Nanos::from_secs(1), "aeron.timer.interval";
        /// A client whose heartbeat stops for longer than this is removed with all that it added.
        client_liveness: Nanos = Nanos::from_secs(10), "aeron.client.liveness.timeout";
        /// An image that receives nothing for longer than this is removed.
        image_liveness: Nanos = Nanos::from_secs(10), "aeron.image.liveness.timeout";
        /// How long a closed publication is kept after its data was sent and consumed, so that lost
        /// data can be sent again.
        publication_linger: Nanos = Nanos::from_secs(5), "aeron.publication.linger.timeout";
        /// How long a publisher may take to complete a message for which it has claimed space.
        /// After that the driver turns the unfinished frame into padding, so that the stream
        /// continues.
        publication_unblock: Nanos = Nanos::from_secs(15), "aeron.publication.unblock.timeout";
        /// A receiver that sends no status message for longer than this is considered gone.
        publication_connection: Nanos = Nanos::from_secs(5),
            "aeron.publication.connection.timeout";
        /// The longest time between two status messages of an image.
        status_message: Nanos = Nanos::from_millis(200), "aeron.rcv.status.message.timeout";
        /// How long the driver waits before it reuses a freed counter.
        counter_reuse: Nanos = Nanos::from_secs(1), "aeron.counters.free.to.reuse.timeout";
        /// At start, an earlier driver in the directory counts as dead if its heartbeat is older
        /// than this.
        driver: Nanos = Nanos::from_secs(10), "aeron.driver.timeout";
        /// Interval at which host names of silent destinations are resolved again; 0 for never.
        reresolution_check: Nanos = Nanos::from_secs(1),
            "aeron.driver.reresolution.check.interval";
    }
}

config! {
    /// Timeouts of untethered subscribers.
    pub struct UntetheredConfig {
        /// How long an untethered subscriber may be behind the window before it loses its image.
        window_limit: Nanos = Nanos::from_secs(5), "aeron.untethered.window.limit.timeout";
        /// How long an untethered subscriber still limits the publisher after it lost its image; if
        /// unset, as long as the window limit timeout.
        linger: Option<Nanos> = None, "aeron.untethered.linger.timeout";
        /// How long the publisher ignores an untethered subscriber after the linger timeout, until
        /// the subscriber may rejoin.
        resting: Nanos = Nanos::from_secs(10), "aeron.untethered.resting.timeout";
    }
}

config! {
    /// Sockets and ports.
    pub struct SocketConfig {
        /// Kernel send buffer in bytes; 0 for the system default.
        send_buffer_length: usize = 0, "aeron.socket.so_sndbuf";
        /// Kernel receive buffer in bytes; 0 for the system default.
        receive_buffer_length: usize = 128 << 10, "aeron.socket.so_rcvbuf";
        /// Time to live of multicast datagrams; 0 for the system default.
        multicast_ttl: u8 = 0, "aeron.socket.multicast.ttl";
        /// Type of service (IPv4) or traffic class (IPv6) of all datagrams; 0 for the default.
        type_of_service: u8 = 0, "aeron.socket.tos";
        /// Ports for subscriptions whose endpoint has port 0.
        receiver_ports: PortRange = PortRange::ANY, "aeron.receiver.wildcard.port.range";
        /// Ports for publications whose control address has port 0.
        sender_ports: PortRange = PortRange::ANY, "aeron.sender.wildcard.port.range";
        /// Addresses whose ports the driver keeps while no channel uses them, so that no other
        /// socket gets them.
        reserved_ports: AddressList = AddressList::default(), "coracle.reserved.ports";
        /// The sender polls for status messages after this number of passes that sent data. It also
        /// does so in each pass without data, and after half the status message timeout.
        status_poll_ratio: u32 = 6, "aeron.send.to.status.poll.ratio";
        /// Largest number of datagrams of one publication in one system call.
        send_batch: usize = 64, "coracle.sender.batch";
        /// Largest number of datagrams taken from one socket in one pass. For a socket with more
        /// than 32 images, this number is multiplied by `images / 32`, rounded up.
        receive_batch: usize = 64, "coracle.receiver.batch";
        /// Largest number of sessions of one stream that subscriptions on one channel receive.
        stream_session_limit: i32 = i32::MAX, "aeron.driver.stream.session.limit";
    }
}

config! {
    /// Flow control and retransmissions.
    pub struct FlowConfig {
        /// Strategy for multicast and multi-destination publications whose channel has no `fc`.
        group_strategy: GroupStrategy = GroupStrategy::Max, "coracle.multicast.flow.control";
        /// Aeron's name for the same strategy, such as
        /// `io.aeron.driver.MinMulticastFlowControlSupplier`. Has no effect if
        /// `coracle.multicast.flow.control` is `min` or `tagged`.
        group_supplier: StrategyName = StrategyName(None), "aeron.multicast.FlowControl.supplier";
        /// As `aeron.multicast.FlowControl.supplier`, which overrides this option.
        group_class: StrategyName = StrategyName(None), "aeron.multicast.flow.control.strategy";
        /// Longest retransmission to a single receiver, as a multiple of 128 KiB, or of half a term
        /// if that is shorter.
        unicast_retransmit_windows: i32 = 16, "aeron.unicast.flow.control.rrwm";
        /// Longest retransmission to several receivers, as a multiple of 128 KiB, or of half a term
        /// if that is shorter.
        multicast_retransmit_windows: i32 = 4, "aeron.multicast.flow.control.rrwm";
        /// Under tagged flow control, only receivers that send this group tag limit the sender.
        group_tag: i64 = -1, "aeron.flow.control.group.tag";
        /// Under min or tagged flow control, a publication with fewer receivers than this does not
        /// count as connected.
        group_min_size: i32 = 0, "aeron.flow.control.group.min.size";
        /// Flow control ignores a receiver that sends no status message for longer than this.
        receiver_timeout: Nanos = Nanos::from_secs(5), "aeron.flow.control.receiver.timeout";
        /// Largest number of ranges that a publication with several receivers retransmits at a
        /// time.
        max_resend: i32 = 16, "aeron.max.resend";
        /// Delay between the arrival of a NAK and the retransmission.
        retransmit_delay: Nanos = Nanos(0), "aeron.retransmit.unicast.delay";
        /// Time after a retransmission in which further NAKs for its range are ignored.
        retransmit_linger: Nanos = Nanos::from_millis(10), "aeron.retransmit.unicast.linger";
    }
}

config! {
    /// Loss detection and congestion control.
    pub struct LossConfig {
        /// Delay before the first NAK for a gap, for unicast.
        nak_unicast_delay: Nanos = Nanos::from_micros(1), "aeron.nak.unicast.delay";
        /// Delay before a NAK is repeated, as a multiple of the first delay, for unicast.
        nak_unicast_retry_ratio: i64 = 100, "aeron.nak.unicast.retry.delay.ratio";
        /// Assumed number of receivers in a group. With a larger number, each receiver delays its
        /// NAKs longer.
        nak_multicast_group_size: u32 = 10, "aeron.nak.multicast.group.size";
        /// Longest delay before a NAK, for groups.
        nak_multicast_max_backoff: Nanos = Nanos::from_millis(10),
            "aeron.nak.multicast.max.backoff";
        /// Congestion control of subscriptions whose channel has no `cc`: `static` or `cubic`.
        congestion: CongestionName = CongestionName::Static, "aeron.CongestionControl.supplier";
        /// Round-trip time that CUBIC assumes until it has measured one.
        cubic_initial_rtt: Nanos = Nanos::from_micros(100),
            "aeron.CubicCongestionControl.initialRtt";
        /// Whether CUBIC measures the round-trip time.
        cubic_measure_rtt: bool = false, "aeron.CubicCongestionControl.measureRtt";
        /// Whether the window of CUBIC grows at least as fast as that of TCP.
        cubic_tcp_mode: bool = false, "aeron.CubicCongestionControl.tcpMode";
    }
}

config! {
    /// Defaults for subscriptions and spies.
    pub struct SubscriptionConfig {
        /// Whether a publication with spies but no receivers counts as connected.
        spies_simulate_connection: bool = false, "aeron.spies.simulate.connection";
        /// Whether lost data is requested again.
        reliable: bool = true, "aeron.reliable.stream";
        /// Whether a slow subscriber holds back the publisher.
        tether: bool = true, "aeron.tether.subscriptions";
        /// Whether a stream is joined again after its image was closed.
        rejoin: bool = true, "aeron.rejoin.stream";
        /// Whether a receiver delays NAKs because other receivers may send the same ones.
        group: GroupChoice = GroupChoice::Infer, "aeron.receiver.group.consideration";
        /// Group tag that receivers of this driver send.
        group_tag: Option<i64> = None, "aeron.receiver.group.tag";
    }
}

config! {
    /// Threads, idle strategies and cycle thresholds of the agents.
    pub struct AgentConfig {
        /// A system counter counts the conductor cycles that take longer than this.
        conductor_cycle_threshold: Nanos = Nanos::from_millis(100),
            "aeron.driver.conductor.cycle.threshold";
        /// A system counter counts the sender cycles that take longer than this.
        sender_cycle_threshold: Nanos = Nanos::from_millis(100),
            "aeron.driver.sender.cycle.threshold";
        /// A system counter counts the receiver cycles that take longer than this.
        receiver_cycle_threshold: Nanos = Nanos::from_millis(100),
            "aeron.driver.receiver.cycle.threshold";
        /// A system counter counts the lookups of host names that take longer than this.
        name_resolver_threshold: Nanos = Nanos::from_secs(5),
            "aeron.name.resolver.threshold";
        /// Which clients may terminate the driver: `deny`, `allow` or `token:<text>`.
        termination: Termination = Termination::Deny, "aeron.driver.termination.validator";
        /// How the agents are distributed over threads: `SHARED`, `SHARED_NETWORK`, `DEDICATED`.
        threading_mode: String = "SHARED".to_string(), "aeron.threading.mode";
        /// Idle strategy of the thread that runs all agents: `wait` sleeps until a datagram
        /// arrives.
        shared_idle: IdleStrategy = IdleStrategy::WAIT, "aeron.shared.idle.strategy";
        /// Idle strategy of the thread that runs sender and receiver.
        shared_network_idle: IdleStrategy = IdleStrategy::WAIT,
            "aeron.sharednetwork.idle.strategy";
        /// Idle strategy of the conductor's own thread.
        conductor_idle: IdleStrategy = IdleStrategy::BACKOFF, "aeron.conductor.idle.strategy";
        /// Idle strategy of the sender's own thread.
        sender_idle: IdleStrategy = IdleStrategy::BACKOFF, "aeron.sender.idle.strategy";
        /// Idle strategy of the receiver's own thread.
        receiver_idle: IdleStrategy = IdleStrategy::WAIT, "aeron.receiver.idle.strategy";
    }
}

/// Flow control of multicast and multi-destination publications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupStrategy {
    /// The fastest receiver limits the sender.
    Max,
    /// The slowest receiver limits the sender.
    Min,
    /// The slowest receiver with the group tag limits the sender.
    Tagged,
}

impl Setting for GroupStrategy {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "max" => Ok(Self::Max),
            "min" => Ok(Self::Min),
            "tagged" => Ok(Self::Tagged),
            _ => Err("expected max, min or tagged".to_string()),
        }
    }

    fn show(&self) -> String {
        match self {
            Self::Max => "max",
            Self::Min => "min",
            Self::Tagged => "tagged",
        }
        .to_string()
    }
}

/// Whether a receiver delays NAKs because other receivers may send the same ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupChoice {
    /// Always.
    Yes,
    /// Never.
    No,
    /// If the channel is multicast or the sender declares a group.
    Infer,
}

impl Setting for GroupChoice {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "force_true" => Ok(Self::Yes),
            "false" | "force_false" => Ok(Self::No),
            "infer" => Ok(Self::Infer),
            _ => Err("expected true, false or infer".to_string()),
        }
    }

    fn show(&self) -> String {
        match self {
            Self::Yes => "true",
            Self::No => "false",
            Self::Infer => "infer",
        }
        .to_string()
    }
}

/// Returns the window of a publication in bytes: `given` if it is set, otherwise `default`. The
/// result is limited to half a term. A default of 0 stands for half a term.
#[must_use]
pub(crate) fn publication_window(term_length: i32, given: Option<i32>, default: i32) -> i32 {
    match (given, default) {
        (Some(window), _) => window.min(term_length / 2),
        (None, 0) => term_length / 2,
        (None, window) => window.min(term_length / 2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_of_any_group_is_set_by_its_property_name() {
        let mut config = Config::default();
        config.set("aeron.term.buffer.length", "64k").unwrap();
        config.set("aeron.receiver.wildcard.port.range", "20000 20010").unwrap();
        assert_eq!(config.terms.term_length, 65_536);
        assert_eq!(config.sockets.receiver_ports, PortRange { low: 20_000, high: 20_010 });
        assert!(matches!(config.set("aeron.nothing", "1"), Err(SettingError::Unknown(_))));
    }

    #[test]
    fn every_default_is_parsed_back_to_the_same_value() {
        let mut config = Config::default();
        for row in Config::options() {
            config.set(row.property, &row.default).unwrap();
        }
        assert_eq!(config, Config::default());
    }

    #[test]
    fn the_small_config_is_valid_and_its_buffers_take_less_than_two_mebibytes() {
        let config = Config::small("/dev/shm/small");
        assert_eq!(config.check(), Ok(()));
        assert_eq!(config.directory, Config::at("/dev/shm/small").directory);
        let buffers = &config.buffers;
        let total = buffers.to_driver_length
            + buffers.to_clients_length
            + buffers.counters_values_length * 5
            + buffers.error_log_length
            + buffers.loss_report_length;
        assert!(total < 2 << 20, "{total} bytes");
    }

    #[test]
    fn an_error_about_two_options_names_both() {
        let mut config = Config::default();
        assert_eq!(config.check(), Ok(()));
        config.timeouts.publication_unblock = config.timeouts.client_liveness;
        let error = config.check().unwrap_err();
        assert_eq!(error.first, "aeron.publication.unblock.timeout");
        assert_eq!(error.second, "aeron.client.liveness.timeout");
    }

    #[test]
    fn values_that_would_block_publications_are_refused() {
        let check = |change: fn(&mut TermConfig)| {
            let mut config = Config::default();
            change(&mut config.terms);
            config.check().map_err(|error| error.first)
        };
        assert_eq!(check(|terms| terms.mtu = 1400), Err("aeron.mtu.length"));
        assert_eq!(check(|terms| terms.ipc_mtu = 32), Err("aeron.ipc.mtu.length"));
        let window = "aeron.publication.term.window.length";
        assert_eq!(check(|terms| terms.publication_window = -1), Err(window));
        let ipc_window = "aeron.ipc.publication.term.window.length";
        assert_eq!(check(|terms| terms.ipc_publication_window = i32::MIN), Err(ipc_window));
        let all_ids = check(|terms| {
            (terms.reserved_session_low, terms.reserved_session_high) = (i32::MIN, i32::MAX);
        });
        assert_eq!(all_ids, Err("aeron.publication.reserved.session.id.low"));
        let half_of_all_ids = check(|terms| {
            (terms.reserved_session_low, terms.reserved_session_high) = (0, i32::MAX);
        });
        assert_eq!(half_of_all_ids, Ok(()));
    }

    #[test]
    fn a_window_is_at_most_half_a_term() {
        assert_eq!(publication_window(65_536, None, 0), 32_768);
        assert_eq!(publication_window(65_536, None, 4096), 4096);
        assert_eq!(publication_window(65_536, Some(65_536), 4096), 32_768);
    }

    #[test]
    fn invalid_page_size_receiver_window_and_max_resend_are_refused() {
        for (name, value) in [
            ("aeron.file.page.size", "5000"),
            ("aeron.file.page.size", "0"),
            ("aeron.rcv.initial.window.length", "0"),
            ("aeron.max.resend", "0"),
        ] {
            let mut config = Config::default();
            config.set(name, value).unwrap();
            assert_eq!(config.check().map_err(|error| error.first), Err(name), "{value}");
        }
    }
}
