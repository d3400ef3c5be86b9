//! Options that Aeron has and Coracle does not, and what a program does with each of them.
//!
//! One property file can serve driver, archive, cluster and application. So a program ignores the
//! options of other programs, and an unknown name causes a warning instead of an error.

use runtime::config::variable_name;
use runtime::event_log::EventOptions;

use super::deleted::{DELETED, successor};
use crate::options::gateway_options::GatewayOptions;
use crate::options::node_configuration::run_options::RunOptions;

/// Options that Coracle does not have: their names, the values for which Coracle behaves as Aeron
/// does, and a hint for users who set another value.
type UnsupportedOptions = (&'static [&'static str], &'static [&'static str], &'static str);

/// The options of Aeron that a program of Coracle does not have, although Aeron's counterpart uses
/// them.
#[derive(Debug)]
pub struct Program {
    /// If a user sets one of these options, the program prints a warning, because it behaves
    /// differently from Aeron's.
    without_effect: &'static [UnsupportedOptions],
    /// If a user sets one of these options, the program does not start, because it would be less
    /// secure than the user expects, or would not work with the other members.
    refused: &'static [UnsupportedOptions],
    /// Programs that this one runs in the same process.
    parts: &'static [&'static Self],
}

const NO_EXTENSIONS: &str = "Coracle loads no classes or libraries";

const ARCHIVE_SECRET: &str =
    "Coracle loads no classes: use coracle.archive.secret.file and coracle.archive.access";

/// Aeron's authenticator that accepts every client.
const DEFAULT_AUTHENTICATOR: &str = "io.aeron.security.DefaultAuthenticatorSupplier";

/// `coracle driver`.
pub static DRIVER: Program = Program {
    without_effect: &[
        (
            &["aeron.name.resolver.supplier"],
            &[
                "default",
                "driver",
                "csv_table",
                "aeron_default_name_resolver_supplier",
                "aeron_driver_name_resolver_supplier",
                "aeron_csv_table_name_resolver_supplier",
            ],
            "use DNS or /etc/hosts",
        ),
        (
            &["aeron.unicast.FlowControl.supplier", "aeron.unicast.flow.control.strategy"],
            &[
                "io.aeron.driver.DefaultUnicastFlowControlSupplier",
                "io.aeron.driver.UnicastFlowControl",
                "aeron_unicast_flow_control_strategy_supplier",
                "unicast_max",
            ],
            NO_EXTENSIONS,
        ),
        (
            &["aeron.PreferredMulticastFlowControl.asf"],
            &[],
            "set coracle.multicast.flow.control=tagged and aeron.flow.control.group.tag",
        ),
        (
            &["aeron.flow.control.sm.applicationSpecificFeedback"],
            &[],
            "set aeron.receiver.group.tag",
        ),
        (
            &["aeron.SendChannelEndpoint.supplier", "aeron.ReceiveChannelEndpoint.supplier"],
            &[
                "io.aeron.driver.DefaultSendChannelEndpointSupplier",
                "io.aeron.driver.DefaultReceiveChannelEndpointSupplier",
                // These classes differ from the defaults only by the packet loss that the
                // `aeron.debug.*.loss.rate` options below configure.
                "io.aeron.driver.ext.DebugSendChannelEndpointSupplier",
                "io.aeron.driver.ext.DebugReceiveChannelEndpointSupplier",
            ],
            NO_EXTENSIONS,
        ),
        (
            &[
                "aeron.agent.on.start.function",
                "aeron.driver.dynamic.libraries",
                "aeron.udp.channel.outgoing.interceptors",
                "aeron.udp.channel.transport.bindings.media",
                "aeron.conductor.udp.channel.transport.bindings.media",
            ],
            &["default"],
            NO_EXTENSIONS,
        ),
        (
            &["aeron.debug.receive.data.loss.rate"],
            &["0", "0.0"],
            "set aeron.udp.channel.incoming.interceptors=loss",
        ),
        (
            &[
                "aeron.debug.receive.control.loss.rate",
                "aeron.debug.send.control.loss.rate",
                "aeron.debug.send.data.loss.rate",
            ],
            &["0", "0.0"],
            "drop packets in the operating system instead, for example with tc-netem",
        ),
    ],
    refused: &[],
    parts: &[],
};

/// `coracle archive`.
pub static ARCHIVE: Program = Program {
    without_effect: &[
        (
            &["aeron.archive.recorder.idle.strategy", "aeron.archive.replayer.idle.strategy"],
            &["backoff", "org.agrona.concurrent.BackoffIdleStrategy"],
            "an archive has one thread: set aeron.archive.idle.strategy",
        ),
        (
            &["aeron.archive.threading.mode"],
            &["SHARED"],
            "an archive has one thread, as with SHARED",
        ),
    ],
    refused: &[
        (&["aeron.archive.authenticator.supplier"], &[DEFAULT_AUTHENTICATOR], ARCHIVE_SECRET),
        (
            &["aeron.archive.authorisation.service.supplier"],
            &["ALLOW_ALL"],
            "expected ALLOW_ALL. With DENY_ALL no client could use the archive, and Coracle loads \
             no classes: use coracle.archive.secret.file and coracle.archive.access",
        ),
    ],
    parts: &[],
};

/// `coracle archiving-driver`.
pub static ARCHIVING_DRIVER: Program =
    Program { without_effect: &[], refused: &[], parts: &[&DRIVER, &ARCHIVE] };

/// A program that runs only a service.
pub static SERVICE: Program = Program {
    without_effect: &[(
        &["aeron.cluster.service.delegating.error.handler"],
        &[],
        "errors of services are in their error logs, which coracle describe prints",
    )],
    refused: &[],
    parts: &[],
};

/// `coracle node`, and a program that runs a node with its services.
pub static NODE: Program = Program {
    without_effect: &[
        (
            &["aeron.cluster.replication.progress.interval"],
            &["0"],
            "members check the progress of replications at a fixed interval",
        ),
        (
            &["aeron.cluster.replication.progress.timeout"],
            &["10s", "10000000000"],
            "this timeout cannot be set",
        ),
    ],
    refused: &[
        (
            &["aeron.cluster.authenticator.supplier"],
            &[DEFAULT_AUTHENTICATOR],
            "Coracle loads no classes: use secret_file and coracle.cluster.access",
        ),
        (&["aeron.cluster.consensus.module.extension"], &[], NO_EXTENSIONS),
        (
            // Both of Aeron's timer services are accepted, because they fire the same timers.
            &["aeron.cluster.timer.service.supplier"],
            &[
                "io.aeron.cluster.WheelTimerServiceSupplier",
                "io.aeron.cluster.PriorityHeapTimerServiceSupplier",
            ],
            NO_EXTENSIONS,
        ),
        (
            &["aeron.cluster.accept.standby.snapshots"],
            &["false", "off", "0"],
            "members of Coracle cannot use the snapshots of standbys",
        ),
    ],
    parts: &[&DRIVER, &ARCHIVE, &SERVICE],
};

/// `coracle backup`.
pub static BACKUP: Program = Program {
    without_effect: &[
        (&["aeron.cluster.backup.source.type"], &["ANY"], "a backup copies from any member"),
        (
            &["cluster.backup.initial.replay.start"],
            &["BEGINNING"],
            "a backup copies all of the log that the member has",
        ),
    ],
    refused: &[],
    parts: &[&DRIVER, &ARCHIVE],
};

/// The programs that list unsupported options themselves, not only through their `parts`.
static PROGRAMS: [&Program; 5] = [&DRIVER, &ARCHIVE, &SERVICE, &NODE, &BACKUP];

/// Options of Aeron that every program ignores, because Coracle does not need them.
const IGNORED: &[&str] = &[
    "aeron.archive.max.catalog.entries",
    "aeron.archive.message.retry.attempts",
    "aeron.archive.recorder.cycle.threshold",
    "aeron.archive.replayer.cycle.threshold",
    "aeron.client.close.linger.duration",
    "aeron.client.idle.sleep.duration",
    "aeron.client.pre.touch.mapped.memory",
    "aeron.cluster.consensus.module.agent.role.name",
    "aeron.cluster.file.sync.level",
    "aeron.cluster.member.endpoints",
    "aeron.cluster.service.class.name",
    "aeron.cluster.standby.snapshot.notification.processing.delay",
    "aeron.cluster.ticks.per.wheel",
    "aeron.cluster.wheel.tick.resolution",
    "aeron.debug.receive.control.loss.seed",
    "aeron.debug.receive.data.loss.seed",
    "aeron.debug.send.control.loss.seed",
    "aeron.debug.send.data.loss.seed",
    "aeron.debug.timeout",
    "aeron.driver.connect",
    "aeron.driver.cpuset.warnings.as.errors",
    "aeron.driver.resource.free.limit",
    "aeron.enable.experimental.features",
    "aeron.event.buffer.length",
    "aeron.event.log.reader.classname",
    "aeron.fallback.logger",
    "aeron.name.resolver.csv.lookup.table.args",
    "aeron.network.publication.max.messages.per.send",
    "aeron.pre.touch.mapped.memory",
    super::PRINT_CONFIGURATION,
    "aeron.receiver.io.vector.capacity",
    "aeron.secure.random.algorithm",
    "aeron.sender.io.vector.capacity",
    "aeron.thread.naming",
    "aeron.use.windows.high.res.timer",
];

/// Prefixes of the names of further options that every program ignores. These options belong to
/// Aeron's samples and tools, and to parts of Aeron whose options Coracle does not have.
const IGNORED_GROUPS: [&str; 8] = [
    "aeron.cluster.tool.",
    "aeron.cluster.tutorial.",
    "aeron.driver.async.executor.",
    "aeron.driver.native.resource.agent.",
    "aeron.log.inspector.",
    "aeron.sample.",
    "aeron.samples.",
    "aeron.stress.",
];

/// What a program does with an option that it does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Treatment {
    /// Nothing: the option belongs to another program, or makes no difference.
    Ignore,
    /// The program prints a warning with this hint.
    Warn(&'static str),
    /// The program does not start, for this reason.
    Refuse(&'static str),
    /// Neither Aeron nor Coracle has the option. The program suggests the most similar name.
    Unknown(Option<&'static str>),
}

impl Treatment {
    /// The text of the warning or the error. Only the text for a refused option contains the value.
    /// Other texts leave it out, because the value of an unknown property may be a password.
    pub(crate) fn message(self, name: &str, value: &str) -> Option<String> {
        Some(match self {
            Self::Ignore => return None,
            Self::Warn(hint) => format!("{name} has no effect in Coracle: {hint}"),
            Self::Refuse(cause) => format!("{name}={value}: {cause}"),
            Self::Unknown(None) => format!("no option is called {name}"),
            Self::Unknown(Some(known)) => {
                format!("no option is called {name}: did you mean {known}?")
            }
        })
    }
}

impl Program {
    /// Like [`Program::treatment`], but for a source that cannot contain properties of
    /// applications, such as a node's TOML file. There, every name that neither Aeron nor Coracle
    /// has is unknown, whatever it begins with.
    pub(crate) fn strict_treatment(&self, name: &str, value: &str) -> Treatment {
        if is_known(name) || successor(name).is_some() {
            self.treatment(name, value)
        } else {
            Treatment::Unknown(most_similar(name))
        }
    }

    /// Names of the options that the program refuses or warns about. The caller looks for them in
    /// the environment too.
    pub(super) fn unsupported_names(&self) -> Vec<&'static str> {
        let own = names(self.refused).chain(names(self.without_effect));
        let own = own.chain(DELETED.map(|row| row.0));
        own.chain(self.parts.iter().flat_map(|part| part.unsupported_names())).collect()
    }

    /// What the program does with an option that it does not have.
    pub(super) fn treatment(&self, name: &str, value: &str) -> Treatment {
        if let Some(successor) = successor(name) {
            return Treatment::Refuse(successor);
        }
        let mut by_parts = self.parts.iter().map(|part| part.treatment(name, value));
        let is_reported = |it: &Treatment| matches!(it, Treatment::Warn(_) | Treatment::Refuse(_));
        if let Some(treatment) = by_parts.find(is_reported) {
            return treatment;
        }
        let find =
            |rows: &'static [UnsupportedOptions]| rows.iter().find(|row| row.0.contains(&name));
        let makes_no_difference = |row: &UnsupportedOptions| {
            value.is_empty() || row.1.iter().any(|same| same.eq_ignore_ascii_case(value))
        };
        match (find(self.refused), find(self.without_effect)) {
            (Some(row), _) if !makes_no_difference(row) => Treatment::Refuse(row.2),
            (_, Some(row)) if !makes_no_difference(row) => Treatment::Warn(row.2),
            (None, None) if is_unknown(name) => Treatment::Unknown(most_similar(name)),
            _ => Treatment::Ignore,
        }
    }
}

fn names(rows: &'static [UnsupportedOptions]) -> impl Iterator<Item = &'static str> {
    rows.iter().flat_map(|row| row.0).copied()
}

/// Whether the name looks like that of an option, but no program has this option.
fn is_unknown(name: &str) -> bool {
    let lower_case = name.to_ascii_lowercase();
    let is_option = lower_case.starts_with("aeron.") || lower_case.starts_with("coracle.");
    is_option && !is_known(name)
}

fn is_known(name: &str) -> bool {
    IGNORED_GROUPS.iter().any(|group| name.starts_with(group)) || known_names().contains(&name)
}

/// The names of all options of Aeron and Coracle, except those of [`IGNORED_GROUPS`].
pub(super) fn known_names() -> Vec<&'static str> {
    let parts = [
        driver::Config::options(),
        client::Config::options(),
        archive::Config::options(),
        archive_client::Config::options(),
        cluster::config::Config::options(),
        cluster::authentication::AccessConfig::options(),
        cluster::cluster_backup::Config::options(),
        RunOptions::options(),
        GatewayOptions::options(),
        cluster_service::Config::options(),
        cluster_client::Config::options(),
        EventOptions::options(),
    ];
    let mut all: Vec<_> = parts.into_iter().flatten().map(|row| row.property).collect();
    for program in PROGRAMS {
        all.extend(names(program.without_effect).chain(names(program.refused)));
    }
    all.extend(IGNORED);
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the environment variable of a known option, if `variable` differs from it in one or two
/// letters. A name that differs more, such as `AERON_HOME`, is assumed to belong to a script.
pub(super) fn misspelled_variable(variable: &str) -> Option<String> {
    let known = known_names().into_iter().map(variable_name);
    let (edit_count, most_similar) =
        known.map(|known| (edit_distance(variable, &known), known)).min()?;
    (1..=2).contains(&edit_count).then_some(most_similar)
}

/// The known name that differs least from `name`, if at most a quarter of the letters differ.
fn most_similar(name: &str) -> Option<&'static str> {
    let names = known_names().into_iter().map(|known| (edit_distance(name, known), known));
    names.min().filter(|(edits, _)| *edits <= name.len() / 4).map(|(_, known)| known)
}

/// The Levenshtein distance: how many bytes must be inserted, removed or replaced to turn one text
/// into the other. Ignores case.
fn edit_distance(left: &str, right: &str) -> usize {
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (left_index, from) in left.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = left_index + 1;
        for (right_index, to) in right.bytes().enumerate() {
            let replaced = diagonal + usize::from(!from.eq_ignore_ascii_case(&to));
            diagonal = row[right_index + 1];
            row[right_index + 1] = replaced.min(diagonal + 1).min(row[right_index] + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_other_programs_and_of_applications_are_ignored() {
        for name in [
            "my.own.property",
            "agrona.disable.bounds.checks",
            "aeron.archive.dir",
            "aeron.archive.threading.mode",
            "aeron.archive.authenticator.supplier",
            "aeron.cluster.member.id",
            "aeron.cluster.ingress.endpoints",
            "aeron.cluster.clock",
            "aeron.cluster.backup.interval",
            "aeron.sample.messages",
            "aeron.pre.touch.mapped.memory",
            "aeron.client.pre.touch.mapped.memory",
            "aeron.print.configuration",
            "coracle.cluster.wal",
        ] {
            assert_eq!(DRIVER.treatment(name, "x"), Treatment::Ignore, "{name}");
        }
        assert_eq!(ARCHIVE.treatment("aeron.threading.mode", "x"), Treatment::Ignore);
    }

    #[test]
    fn an_unsupported_option_causes_a_warning_unless_its_value_makes_no_difference() {
        let treatment = |value| ARCHIVE.treatment("aeron.archive.threading.mode", value);
        assert_eq!((treatment("shared"), treatment("")), (Treatment::Ignore, Treatment::Ignore));
        assert_eq!(
            treatment("DEDICATED"),
            Treatment::Warn("an archive has one thread, as with SHARED")
        );
        // The default of Aeron's C driver.
        let unicast = DRIVER.treatment(
            "aeron.unicast.FlowControl.supplier",
            "aeron_unicast_flow_control_strategy_supplier",
        );
        assert_eq!(unicast, Treatment::Ignore);
        let loss = DRIVER.treatment("aeron.debug.send.data.loss.rate", "0.1");
        assert_eq!(
            loss,
            Treatment::Warn(
                "drop packets in the operating system instead, for example with tc-netem"
            )
        );
        // Without a rate of loss, this class behaves as the default does.
        let endpoints = DRIVER.treatment(
            "aeron.SendChannelEndpoint.supplier",
            "io.aeron.driver.ext.DebugSendChannelEndpointSupplier",
        );
        assert_eq!(endpoints, Treatment::Ignore);
    }

    #[test]
    fn an_archive_does_not_start_without_the_access_control_that_was_configured() {
        let authenticator =
            |class| ARCHIVE.treatment("aeron.archive.authenticator.supplier", class);
        assert!(matches!(authenticator("org.example.Passwords"), Treatment::Refuse(_)));
        let default = authenticator("io.aeron.security.DefaultAuthenticatorSupplier");
        assert_eq!(default, Treatment::Ignore);
    }

    #[test]
    fn a_combined_program_treats_unsupported_options_as_its_parts_do() {
        let treatment = |name| ARCHIVING_DRIVER.treatment(name, "x");
        assert!(matches!(treatment("aeron.driver.dynamic.libraries"), Treatment::Warn(_)));
        assert!(matches!(treatment("aeron.archive.recorder.idle.strategy"), Treatment::Warn(_)));
        let authenticator = "aeron.archive.authenticator.supplier";
        assert!(matches!(treatment(authenticator), Treatment::Refuse(_)));
        assert!(ARCHIVING_DRIVER.unsupported_names().contains(&authenticator));
        assert_eq!(treatment("aeron.cluster.clock"), Treatment::Ignore);
        assert!(matches!(treatment("aeron.no.such"), Treatment::Unknown(_)));
    }

    #[test]
    fn a_node_accepts_the_stock_classes_of_aeron_and_refuses_others() {
        for (name, stock) in [
            ("aeron.cluster.authenticator.supplier", DEFAULT_AUTHENTICATOR),
            ("aeron.archive.authorisation.service.supplier", "ALLOW_ALL"),
            ("aeron.cluster.timer.service.supplier", "io.aeron.cluster.WheelTimerServiceSupplier"),
            ("aeron.cluster.consensus.module.extension", ""),
            ("aeron.cluster.accept.standby.snapshots", "FALSE"),
        ] {
            assert_eq!(NODE.treatment(name, stock), Treatment::Ignore, "{name}");
            assert!(matches!(NODE.treatment(name, "org.example.Own"), Treatment::Refuse(_)));
            assert_eq!(SERVICE.treatment(name, "org.example.Own"), Treatment::Ignore, "{name}");
        }
    }

    #[test]
    fn for_an_unknown_name_the_most_similar_one_is_suggested() {
        let suggestion = |name| match DRIVER.treatment(name, "1") {
            Treatment::Unknown(suggestion) => suggestion,
            other => panic!("{name}: {other:?}"),
        };
        assert_eq!(suggestion("aeron.term.bufer.lenght"), Some("aeron.term.buffer.length"));
        assert_eq!(suggestion("Aeron.MTU.Length"), Some("aeron.mtu.length"));
        assert_eq!(suggestion("coracle.reserved.port"), Some("coracle.reserved.ports"));
        assert_eq!(suggestion("aeron.no.such"), None);
    }

    #[test]
    fn coracle_has_none_of_the_options_that_are_listed_as_unsupported() {
        let rows = [node::Config::options(), cluster::cluster_backup::Config::options()].concat();
        let programs = PROGRAMS.into_iter();
        let missing = programs.flat_map(|it| names(it.without_effect).chain(names(it.refused)));
        for name in missing.chain(IGNORED.iter().copied()) {
            assert!(rows.iter().all(|row| row.property != name), "{name}");
        }
    }
}
