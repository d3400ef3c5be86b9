//! `coracle bench cluster`: members of a cluster that echo what a client sends.

pub(crate) mod defaults;
mod rolling_restart;
mod synced;

use runtime::Nanos;

use super::latency;
use super::memory;
use super::pairs::{Case, ProcessIndex, Runner, SAMPLES_MAX};
use super::report::{Better, Column, Run};
use super::shape::ClusterShape;
use crate::Failure;

/// The cases to measure. Cold start, failover and rolling restart are left out if the user has
/// chosen a message length, several sessions or a sync level, because these cases do not support
/// those options. Failover and rolling restart are also left out if the cluster has only one
/// member.
pub(crate) fn cases(length: Option<u32>, shape: &ClusterShape) -> &'static [Case] {
    if length.is_some() {
        &LENGTH_CASES
    } else if shape.sync_level > 0 {
        &synced::CASES
    } else if shape.sessions > 1 {
        &CASES[..COLD_START]
    } else if shape.members == 1 {
        &CASES[..FAILOVER]
    } else {
        &CASES
    }
}

/// Indexes of the cold start and of the failover in [`CASES`].
const COLD_START: usize = 4;
const FAILOVER: usize = 5;

static CASES: [Case; 8] = [
    Case {
        title: "cluster round trip, 100 B",
        topology: ROUND_TRIP_TOPOLOGY,
        columns: latency::COLUMNS,
        measure: |runner| round_trip(runner, 100),
    },
    Case {
        title: "cluster round trip, 1 KiB",
        topology: ROUND_TRIP_TOPOLOGY,
        columns: latency::COLUMNS,
        measure: |runner| round_trip(runner, 1024),
    },
    Case {
        title: "cluster throughput, 100 B",
        topology: THROUGHPUT_TOPOLOGY,
        columns: THROUGHPUT_COLUMNS,
        measure: |runner| throughput(runner, 100, &WINDOW_100_B),
    },
    Case {
        title: "cluster throughput, 1 KiB",
        topology: THROUGHPUT_TOPOLOGY,
        columns: THROUGHPUT_COLUMNS,
        measure: |runner| throughput(runner, 1024, &WINDOW_1_KIB),
    },
    Case {
        title: "cluster cold start",
        topology: "members with default options and a client that waits for them, each in its own \
                   process; time from the start of the first member's process to the first echo",
        columns: &[
            Column { name: "first ms", better: Better::Less },
            Column { name: "node MiB", better: Better::Less },
        ],
        measure: cold_start,
    },
    Case {
        title: "cluster failover",
        topology: "members with default options and a client, each in its own process; 10,000 \
                   messages of 100 B per second; time from SIGKILL of the leader to the first echo \
                   of a message that was sent after it",
        columns: &[Column { name: "outage ms", better: Better::Less }],
        measure: |runner| failover(runner, &[]),
    },
    Case {
        title: "cluster failover with equal timeouts",
        topology: "members and client of \"cluster failover\", but both sides have these timeouts: \
                   heartbeats every 50 ms, an election after 400 ms of silence, ballots of 150 ms, \
                   reports of positions every 20 ms",
        columns: &[Column { name: "outage ms", better: Better::Less }],
        measure: |runner| failover(runner, &EQUAL_TIMEOUTS),
    },
    rolling_restart::CASE,
];

/// The cases for a message length that the user gives with `--length`.
static LENGTH_CASES: [Case; 2] = [
    Case {
        title: "cluster round trip",
        topology: ANY_LENGTH_TOPOLOGY,
        columns: latency::COLUMNS,
        measure: |runner| {
            let length = given_length(runner);
            let LoadResult { run, latencies, .. } = load(runner, Setup::AnyLength, length, 1)?;
            Ok(Run { values: latencies, ..run })
        },
    },
    Case {
        title: "cluster throughput",
        topology: ANY_LENGTH_TOPOLOGY,
        columns: THROUGHPUT_COLUMNS,
        measure: |runner| {
            let length = given_length(runner);
            throughput_values(load(runner, Setup::AnyLength, length, messages_in_flight(length))?)
        },
    },
];

const ANY_LENGTH_TOPOLOGY: &str = "\
    members (driver, archive on disk, consensus module, echo service) and a client with its \
    driver on one thread, each in its own process; threads of Aeron yield, those of \
    Coracle wait on their sockets; MTU 8 KiB, no syncs by default, all terms of 64 MiB, windows \
    and socket buffers of 2 MiB; for throughput, 1 MiB of messages is in flight, but at least one \
    message and at most 4,096";

const ROUND_TRIP_TOPOLOGY: &str = "\
    members (driver, archive on disk, consensus module, echo service) and a client with its \
    driver on one thread, each in its own process; threads of Aeron yield, those of \
    Coracle wait on their sockets; MTU 8 KiB, no syncs by default, log terms of 64 MiB, windows \
    and socket buffers of 2 MiB";

const THROUGHPUT_TOPOLOGY: &str = "\
    members (driver, archive on disk, consensus module, echo service) and a client with its \
    driver on one thread, each in its own process; MTU 8 KiB, no syncs by default, windows and \
    socket buffers of 2 MiB, terms of 4 MiB (for 1 KiB: 2 MiB) for log, ingress and egress; the \
    slowest follower sets the pace of the log; each side has the settings with which it is \
    fastest: threads of Aeron yield, those of Coracle wait on their sockets and take up to 1,024 \
    messages in a pass; 4,096 messages are in flight (for 1 KiB: 2,048); with syncs, terms have \
    8 MiB, and 16,384 messages of 100 B are in flight";

const THROUGHPUT_COLUMNS: &[Column] = &[
    Column { name: "K msgs/s", better: Better::More },
    Column { name: "p50 us", better: Better::Less },
    Column { name: "p99 us", better: Better::Less },
    Column { name: "node MiB", better: Better::Less },
];

/// Number of ports of one member: ingress, consensus, log, catch-up and archive, in this order.
const PORTS_PER_MEMBER: u32 = 5;
/// Length of the messages that are sent at a fixed rate, if the user gives none.
const FIXED_RATE_LENGTH: u32 = 100;

/// With at least this many sessions, each session has so few messages in flight that short term
/// buffers suffice.
const MANY_SESSIONS: u32 = 100;

/// Limits on the messages that a member processes in a pass, from its clients and from the log.
const FRAGMENT_LIMITS: [&str; 2] =
    ["aeron.cluster.ingress.fragment.limit", "aeron.cluster.log.fragment.limit"];

/// The timeouts of the profile `safe` that take part in a failover.
const EQUAL_TIMEOUTS: [(&str, &str); 4] = [
    ("aeron.cluster.leader.heartbeat.timeout", "400ms"),
    ("aeron.cluster.leader.heartbeat.interval", "50ms"),
    ("aeron.cluster.election.timeout", "150ms"),
    ("aeron.cluster.election.status.interval", "20ms"),
];

const NANOSECOND_CLOCK: &str = "io.aeron.cluster.NanosecondClusterClock";

type OptionList = Vec<(&'static str, String)>;

/// How a cluster is set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setup {
    /// The default options of each side. The two sides are Coracle and Aeron.
    Defaults,
    /// Tuned for round trips on a machine with few cores.
    RoundTrip,
    /// For messages of any length.
    AnyLength,
    /// For latencies at fixed rates, with the same settings on both sides.
    FixedRate,
    /// Tuned for throughput on a machine with few cores, with term buffers of this length for log,
    /// ingress and egress.
    Throughput(&'static str),
}

impl Setup {
    /// The channel of the log of a cluster with this number of members. Short term buffers stay in
    /// the CPU cache. But the leader soon overwrites them, so a slow follower would lose the
    /// stream, and the run would measure fewer members. So with short term buffers the leader waits
    /// for all followers (`fc=min,g:/2` if there are two), not only for the fastest.
    fn log_channel(self, members: u32) -> String {
        let has_short_terms = matches!(self, Self::Throughput(_) | Self::FixedRate);
        let term = self.term_length().unwrap_or("64m");
        match members.saturating_sub(1) {
            followers @ 1.. if has_short_terms => {
                format!("aeron:udp?term-length={term}|fc=min,g:/{followers}")
            }
            _ => format!("aeron:udp?term-length={term}"),
        }
    }

    /// Term length of ingress, egress and log. `None` means the default for ingress and egress, and
    /// 64 MiB for the log. The longest possible message is an eighth of the term length.
    const fn term_length(self) -> Option<&'static str> {
        match self {
            Self::Throughput(term) => Some(term),
            Self::FixedRate => Some("4m"),
            Self::AnyLength => Some("64m"),
            Self::Defaults | Self::RoundTrip => None,
        }
    }

    /// The channel of a session's ingress or egress, with these parameters and a term length. If
    /// there are many sessions, the term buffers are short, because each session has four log
    /// buffers in shared memory: a publication and an image, for both ingress and egress.
    fn session_channel(self, shape: &ClusterShape, parameters: &[&str]) -> String {
        let has_short_terms = shape.sessions >= MANY_SESSIONS && self != Self::AnyLength;
        let term = if has_short_terms { Some("256k") } else { self.term_length() };
        let term = term.map(|term| format!("term-length={term}"));
        let all: Vec<&str> = parameters.iter().copied().chain(term.as_deref()).collect();
        if all.is_empty() {
            "aeron:udp".to_string()
        } else {
            format!("aeron:udp?{}", all.join("|"))
        }
    }
}

/// The idle strategy of all threads, except in members with default options. On a machine with few
/// cores, a thread that waits on its sockets leaves the core to busy threads. Aeron cannot wait on
/// its sockets, and every idle strategy that sleeps makes it slower.
const fn idle(is_coracle: bool, setup: Setup) -> &'static str {
    match setup {
        _ if !is_coracle => "yield",
        Setup::Throughput(_) => "eager-wait",
        Setup::Defaults | Setup::RoundTrip | Setup::AnyLength | Setup::FixedRate => "wait",
    }
}

/// Driver options for every setup except `Defaults`, and for all clients. Both Coracle and Aeron
/// accept these property names.
fn tuned_driver() -> OptionList {
    [
        ("aeron.threading.mode", "SHARED"),
        ("aeron.perform.storage.checks", "false"),
        ("aeron.term.buffer.sparse.file", "true"),
        ("aeron.mtu.length", "8k"),
        ("aeron.socket.so_sndbuf", "2m"),
        ("aeron.socket.so_rcvbuf", "2m"),
        ("aeron.rcv.initial.window.length", "2m"),
    ]
    .map(|(name, value)| (name, value.to_string()))
    .to_vec()
}

fn port(member: u32, index: u32) -> u32 {
    crate::ports::first() + member * PORTS_PER_MEMBER + index
}

fn endpoint(member: u32, index: u32) -> String {
    format!("127.0.0.1:{}", port(member, index))
}

/// `id,ingress,consensus,log,catchup,archive` of each of `count` members.
fn members(count: u32) -> String {
    let entry = |member| {
        let endpoints: Vec<String> =
            (0..PORTS_PER_MEMBER).map(|index| endpoint(member, index)).collect();
        format!("{member},{}", endpoints.join(","))
    };
    (0..count).map(entry).collect::<Vec<_>>().join("|")
}

fn member_options(runner: &Runner<'_>, setup: Setup, member: u32) -> OptionList {
    let shape = &runner.config.shape;
    let archive = format!("aeron:udp?endpoint={}", endpoint(member, PORTS_PER_MEMBER - 1));
    let any_port = || "aeron:udp?endpoint=127.0.0.1:0".to_string();
    let mut options = vec![
        ("dir", runner.memory_directory().join(format!("aeron-{member}")).display().to_string()),
        ("directory", runner.disk_directory().join(format!("node{member}")).display().to_string()),
        ("member", member.to_string()),
        ("members", members(shape.members)),
        ("services", shape.services.to_string()),
        ("aeron.dir.delete.on.start", "true".to_string()),
        ("aeron.spies.simulate.connection", "true".to_string()),
        ("aeron.archive.control.channel", archive),
        ("aeron.archive.replication.channel", any_port()),
        ("aeron.archive.recording.events.enabled", "false".to_string()),
        ("aeron.cluster.ingress.channel", setup.session_channel(shape, &[])),
        ("aeron.cluster.replication.channel", any_port()),
    ];
    match setup {
        Setup::Defaults => options.push(("idle", "default".to_string())),
        Setup::RoundTrip | Setup::AnyLength | Setup::FixedRate | Setup::Throughput(_) => {
            options.extend(tuned_driver());
            options.extend([
                ("idle", idle(runner.is_coracle(), setup).to_string()),
                ("aeron.archive.file.sync.level", shape.sync_level.to_string()),
                ("aeron.archive.catalog.file.sync.level", shape.sync_level.to_string()),
                ("aeron.cluster.log.channel", setup.log_channel(shape.members)),
                // Raises the default limit of 10 sessions if more are needed.
                ("aeron.cluster.max.sessions", shape.sessions.max(10).to_string()),
            ]);
            if runner.is_coracle() && matches!(setup, Setup::Throughput(_)) {
                // These limits make no difference to Aeron.
                options.extend(FRAGMENT_LIMITS.map(|name| (name, "1024".to_string())));
            }
        }
    }
    options
}

fn start_members(runner: &mut Runner<'_>, setup: Setup) -> Result<Vec<ProcessIndex>, Failure> {
    let members = runner.config.shape.members;
    let start = |member| runner.start("member", &member_options(runner, setup, member));
    (0..members).map(start).collect()
}

/// Starts the exchange on Aeron, with its best settings for syncs. Returns the trader's options.
pub(crate) fn start_exchange(runner: &mut Runner<'_>) -> Result<OptionList, Failure> {
    let (term, members) = (synced::WINDOW_100_B.term, runner.config.shape.members);
    let channel = format!("aeron:udp?endpoint={}|term-length={term}", endpoint(members, 0));
    let common = [("market-data", channel), ("aeron.cluster.clock", NANOSECOND_CLOCK.into())];
    for member in 0..members {
        let options = member_options(runner, Setup::Throughput(term), member);
        runner.start("exchange", &[&options[..], &common].concat())?;
    }
    Ok([&client_options(runner, Setup::Throughput(term), 0)[..], &common].concat())
}

/// Options that all client programs share. A client has tuned options even if the members have
/// their defaults, because only the members are measured.
fn client_options(runner: &Runner<'_>, setup: Setup, length: u32) -> OptionList {
    let shape = &runner.config.shape;
    let members = 0..shape.members;
    let ingress = members.map(|member| format!("{member}={}", endpoint(member, 0)));
    let mut options = vec![
        ("dir", runner.memory_directory().join("aeron-client").display().to_string()),
        ("idle", idle(runner.is_coracle(), setup).to_string()),
        ("length", length.to_string()),
        ("ingress", ingress.collect::<Vec<_>>().join(",")),
        ("ingress-channel", setup.session_channel(shape, &[])),
        ("egress", setup.session_channel(shape, &["endpoint=127.0.0.1:0"])),
        // `load` and `at_rate` append this option again, with the number that the user has chosen.
        // The later value overrides this one.
        ("sessions", "1".to_string()),
        ("aeron.dir.delete.on.start", "true".to_string()),
    ];
    options.extend(tuned_driver());
    options.extend(runner.duration_options());
    options
}

/// Result of a run under load.
struct LoadResult {
    run: Run,
    latencies: Vec<f64>,
    node_mib: f64,
}

/// Runs a client that keeps `window` messages in flight.
fn load(
    runner: &mut Runner<'_>,
    setup: Setup,
    length: u32,
    window: u32,
) -> Result<LoadResult, Failure> {
    let members = start_members(runner, setup)?;
    let times = runner.memory_directory().join("times");
    let mut options = client_options(runner, setup, length);
    options.extend([
        ("sessions", runner.config.shape.sessions.to_string()),
        ("window", window.to_string()),
        ("out", times.display().to_string()),
        ("samples", SAMPLES_MAX.to_string()),
    ]);
    let client = runner.start("load", &options)?;
    let run = runner.measure(client)?.rate();
    let node_mib = largest_node_mib(runner, &members)?;
    Ok(LoadResult { run, latencies: latency::values(&latency::read(&times)?), node_mib })
}

/// Runs a client that sends `rate` messages per second. The values are the achieved rate, in
/// messages per second, and the latencies. A latency begins when the message was due.
///
/// # Errors
/// A process fails.
pub(crate) fn at_rate(runner: &mut Runner<'_>, rate: u32) -> Result<Run, Failure> {
    start_members(runner, Setup::FixedRate)?;
    let length = runner.config.length.unwrap_or(FIXED_RATE_LENGTH);
    let mut options = client_options(runner, Setup::FixedRate, length);
    options.extend([
        ("sessions", runner.config.shape.sessions.to_string()),
        ("window", messages_in_flight(length).to_string()),
    ]);
    measure_at_rate(runner, ("load-at-rate", options), rate)
}

fn measure_at_rate(
    runner: &mut Runner<'_>,
    (role, mut options): (&str, OptionList),
    rate: u32,
) -> Result<Run, Failure> {
    let counts = runner.memory_directory().join("counts");
    options.extend([("rate", rate.to_string()), ("out", counts.display().to_string())]);
    let client = runner.start(role, &options)?;
    let measurement = runner.measure(client)?;
    let mut values = vec![measurement.messages_per_second()];
    values.extend(latency::values(&latency::read_counts(&counts)?));
    Ok(Run { values, usage: measurement.usage })
}

/// Private memory, in MiB, of the member that uses most.
fn largest_node_mib(runner: &Runner<'_>, members: &[ProcessIndex]) -> Result<f64, Failure> {
    let mut largest = 0.0;
    for &member in members {
        let bytes = memory::private_bytes(runner.id(member)?)?;
        largest = f64::max(largest, bytes as f64 / f64::from(1 << 20));
    }
    Ok(largest)
}

fn round_trip(runner: &mut Runner<'_>, length: u32) -> Result<Run, Failure> {
    let LoadResult { run, latencies, .. } = load(runner, Setup::RoundTrip, length, 1)?;
    Ok(Run { values: latencies, ..run })
}

/// Term length and number of messages in flight with which both sides are fastest. More messages do
/// not fit into the CPU cache, and fewer do not keep all members busy.
struct TunedWindow {
    term: &'static str,
    messages: u32,
}

const WINDOW_100_B: TunedWindow = TunedWindow { term: "4m", messages: 4096 };
const WINDOW_1_KIB: TunedWindow = TunedWindow { term: "2m", messages: 2048 };

fn throughput(runner: &mut Runner<'_>, length: u32, tuned: &TunedWindow) -> Result<Run, Failure> {
    let result = load(runner, Setup::Throughput(tuned.term), length, tuned.messages)?;
    throughput_values(result)
}

/// The message length that the user gave.
fn given_length(runner: &Runner<'_>) -> u32 {
    runner.config.length.unwrap_or_default()
}

/// Number of messages in flight: as many as fit into 1 MiB, which is half of the receiver window,
/// but at least 1 and at most 4096.
fn messages_in_flight(length: u32) -> u32 {
    ((1 << 20) / length.max(1)).clamp(1, 4096)
}

/// Values for the columns of a throughput measurement.
fn throughput_values(result: LoadResult) -> Result<Run, Failure> {
    let LoadResult { run, latencies, node_mib } = result;
    let ([millions, ..], [median, _, p99, ..]) = (&*run.values, &*latencies) else {
        return Err("the client has reported no rate or no latencies".into());
    };
    Ok(Run { values: vec![millions * 1000.0, *median, *p99, node_mib], ..run })
}

fn cold_start(runner: &mut Runner<'_>) -> Result<Run, Failure> {
    let client =
        runner.start_and_wait("first-echo", &client_options(runner, Setup::RoundTrip, 100))?;
    let before = runner.sample()?;
    let start = os::clock::now_mono();
    let members = start_members(runner, Setup::Defaults)?;
    runner.wait_for_line(client, "ECHO")?;
    let millis = (os::clock::now_mono() - start).0 as f64 / 1e6;
    let usage = runner.sample()?.since(&before);
    Ok(Run { values: vec![millis, largest_node_mib(runner, &members)?], usage })
}

fn failover(runner: &mut Runner<'_>, timeouts: &[(&'static str, &str)]) -> Result<Run, Failure> {
    let mut members = Vec::new();
    for member in 0..runner.config.shape.members {
        let mut options = member_options(runner, Setup::Defaults, member);
        options.extend(timeouts.iter().map(|&(name, value)| (name, value.to_string())));
        members.push(runner.start("member", &options)?);
    }
    let kill_time_path = runner.memory_directory().join("killed");
    let mut options = client_options(runner, Setup::RoundTrip, 100);
    options.extend([
        ("interval-us", "100".to_string()),
        ("killed", kill_time_path.display().to_string()),
    ]);
    let client = runner.start("outage", &options)?;
    runner.warm_up(client)?;
    // With short timeouts, the leader may have changed during the warm-up.
    let leader: usize = runner.wait_for_line(client, "LEADER")?.parse()?;
    let before = runner.sample()?;
    let leader = *members.get(leader).ok_or("the leader is not in the list of members")?;
    // The client compares this time with its own clock: both are the machine's monotonic clock.
    let killed_at: Nanos = os::clock::now_mono();
    runner.kill(leader)?;
    // Renames the complete file, so that the client never reads a part of the number.
    let temporary = kill_time_path.with_extension("tmp");
    std::fs::write(&temporary, killed_at.0.to_string())?;
    std::fs::rename(&temporary, &kill_time_path)?;
    let nanos: u64 = runner.wait_for_line(client, "OUTAGE")?.parse()?;
    Ok(Run { values: vec![nanos as f64 / 1e6], usage: runner.sample()?.since(&before) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_messages_mean_fewer_messages_in_flight() {
        let lengths = [0, 1, 256, 1024, 1 << 20, 8 << 20];
        assert_eq!(lengths.map(messages_in_flight), [4096, 4096, 4096, 1024, 1, 1]);
    }

    #[test]
    fn members_have_distinct_ports() {
        let members = members(7);
        let mut ports: Vec<&str> = members
            .split(['|', ','])
            .filter_map(|endpoint| endpoint.strip_prefix("127.0.0.1:"))
            .collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 35);
        assert!(ports.iter().all(|port| port.parse::<u16>().unwrap() < 32_768));
        assert!(members.ends_with(&endpoint(6, PORTS_PER_MEMBER - 1)));
    }

    #[test]
    fn a_log_with_short_terms_waits_for_all_followers() {
        let channel = |members| Setup::FixedRate.log_channel(members);
        assert_eq!(channel(1), "aeron:udp?term-length=4m");
        assert_eq!(channel(5), "aeron:udp?term-length=4m|fc=min,g:/4");
        assert_eq!(Setup::Throughput("2m").log_channel(3), "aeron:udp?term-length=2m|fc=min,g:/2");
        assert_eq!(Setup::RoundTrip.log_channel(3), "aeron:udp?term-length=64m");
    }

    #[test]
    fn cases_that_the_chosen_cluster_does_not_support_are_left_out() {
        let titles = |length, shape: ClusterShape| -> Vec<&str> {
            cases(length, &shape).iter().map(|case| case.title).collect()
        };
        let default = ClusterShape::default();
        let all = titles(None, default);
        assert_eq!(all[4..6], ["cluster cold start", "cluster failover"]);
        assert_eq!(all[6..], ["cluster failover with equal timeouts", "cluster rolling restart"]);
        assert_eq!(titles(None, ClusterShape { members: 1, ..default }), all[..5]);
        assert_eq!(titles(None, ClusterShape { sessions: 2, ..default }), all[..4]);
        assert_eq!(titles(None, ClusterShape { sync_level: 1, ..default }), all[..4]);
        assert_eq!(titles(Some(64), default), ["cluster round trip", "cluster throughput"]);
    }
}
