use std::path::PathBuf;

use consensus::TimeUnit;
use runtime::Nanos;
use runtime::idle::IdleStrategy;

use super::*;

const MEMBERS: &str = "aeron.cluster.members=\
    0,127.0.0.1:1,127.0.0.1:2,127.0.0.1:3,127.0.0.1:4,127.0.0.1:5|\
    1,127.0.0.2:1,127.0.0.2:2,127.0.0.2:3,127.0.0.2:4,127.0.0.2:5|\n";

const BASIC_TOML: &str = "directory = '/node'\nmember_id = 0\nhosts = ['127.0.0.1', '127.0.0.1']\n\
                    term_length = '64k'\n";

/// The sources of a node's configuration. Empty texts stand for missing files.
#[derive(Default)]
struct Input<'a> {
    variables: &'a [(&'a str, &'a str)],
    toml: &'a str,
    properties: &'a str,
    flags: NodeOptions,
}

impl Input<'_> {
    /// Reads the options. Messages and origins name the files `node.toml` and `a.properties`.
    fn read(self) -> Result<(NodeConfiguration, Vec<String>, String), String> {
        let name =
            format!("coracle-input-{}-{:?}", std::process::id(), std::thread::current().id());
        let base = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&base).unwrap();
        let write = |name: &str, text: &str| {
            std::fs::write(base.join(name), text).unwrap();
            (!text.is_empty()).then(|| base.join(name))
        };
        let variables =
            self.variables.iter().map(|(name, text)| (name.to_string(), text.to_string()));
        let files = write("a.properties", self.properties).into_iter().collect();
        let sources = Sources { variables: variables.collect(), files, ..Sources::default() };
        let result =
            NodeConfiguration::read(write("node.toml", self.toml).as_deref(), self.flags, &sources);
        std::fs::remove_dir_all(&base).unwrap();
        let shorten = |text: String| text.replace(&format!("{}/", base.display()), "");
        let mut node = result.map_err(|error| shorten(error.to_string()))?;
        let warnings = node.given().take_warnings().into_iter().map(shorten);
        // The remark about too little shared memory depends on the machine.
        let warnings = warnings.filter(|text| text.starts_with("warning: ")).collect();
        let text = shorten(node.text());
        Ok((node, warnings, text))
    }

    fn config(self) -> Config {
        self.read().unwrap().0.config
    }
}

#[test]
fn a_list_of_members_is_enough_and_gives_the_defaults_of_aeron() {
    let config = Input { properties: MEMBERS, ..Input::default() }.config();
    let here = std::env::current_dir().unwrap();
    assert_eq!(config.cluster.member.directory, here.join("aeron-cluster"));
    assert_eq!(config.archive.storage.directory, here.join("aeron-archive"));
    assert_eq!(config.client.directory, runtime::config::default_directory());
    assert_eq!(config.cluster.timeouts.leader_heartbeat_timeout, Nanos::from_secs(10));
    assert_eq!((config.services.len(), config.cluster.member.service_count), (0, 1));
    assert_eq!(config.archive.control.channel, "aeron:udp?endpoint=127.0.0.1:5");
}

#[test]
fn a_property_file_sets_ids_clock_and_threads() {
    let properties = &format!(
        "{MEMBERS}aeron.cluster.member.id=1\naeron.cluster.id=4\naeron.cluster.service.count=2\n\
         aeron.cluster.clock=io.aeron.cluster.NanosecondClusterClock\n\
         aeron.threading.mode=DEDICATED\naeron.cluster.idle.strategy=yield\nmy.own=1"
    );
    let (node, warnings, _) = Input { properties, ..Input::default() }.read().unwrap();
    let member = &node.config.cluster.member;
    assert_eq!((member.member_id, member.cluster_id, member.service_count), (1, 4, 2));
    assert_eq!(node.config.archive.control.channel, "aeron:udp?endpoint=127.0.0.2:5");
    assert_eq!(node.config.cluster.time_unit, TimeUnit::Nanos);
    assert_eq!(node.config.threads, Threads::Dedicated);
    assert_eq!((node.run.cluster_idle, warnings), (Some(IdleStrategy::Yield), vec![]));
}

#[test]
fn each_source_overrides_those_before_it() {
    let id_of = |sources: usize| {
        let toml = if sources > 1 { "member_id = 2" } else { "" };
        let toml = &format!("directory = '/node'\nhosts = {:?}\n{toml}", ["127.0.0.1"; 5]);
        let properties = if sources > 2 { "aeron.cluster.member.id=3" } else { "" };
        let flags = NodeOptions { member_id: (sources > 3).then_some(4), ..NodeOptions::default() };
        let variables = &[("AERON_CLUSTER_MEMBER_ID", "1")];
        Input { variables, toml, properties, flags }.config().cluster.member.member_id
    };
    assert_eq!([1, 2, 3, 4].map(id_of), [1, 2, 3, 4]);
}

#[test]
fn a_node_with_a_configuration_file_ignores_variables_for_directories_ids_and_safety() {
    let variables = &[
        ("AERON_DIR", "/dev/shm/other"),
        ("AERON_CLUSTER_ID", "9"),
        ("AERON_ARCHIVE_CONTROL_CHANNEL", "aeron:udp?endpoint=other:8010"),
        ("AERON_ARCHIVE_DIR_DELETE_ON_START", "true"),
        ("AERON_ARCHIVE_FILE_SYNC_LEVEL", "0"),
        ("AERON_TERM_BUFFER_LENGTH", "1g"),
        ("CORACLE_CLUSTER_ACCESS", "all"),
    ];
    let (node, warnings, _) =
        Input { variables, toml: BASIC_TOML, ..Input::default() }.read().unwrap();
    let without = Input { toml: BASIC_TOML, ..Input::default() }.config();
    assert_eq!(format!("{:?}", node.config), format!("{without:?}"));
    assert_eq!(warnings.len(), variables.len(), "{warnings:?}");
    let directory = "warning: AERON_DIR: aeron.dir is not used, because node.toml:1 overrides it";
    assert!(warnings.iter().any(|warning| warning == directory), "{warnings:?}");
}

#[test]
fn a_node_with_a_configuration_file_accepts_variables_for_tuning() {
    let variables = &[("AERON_MTU_LENGTH", "8k"), ("AERON_CLUSTER_IDLE_STRATEGY", "spin")];
    let (node, warnings, _) =
        Input { variables, toml: BASIC_TOML, ..Input::default() }.read().unwrap();
    assert_eq!((node.config.driver.terms.mtu, warnings), (8_192, vec![]));
    assert_eq!(node.run.cluster_idle, Some(IdleStrategy::Spin));
}

#[test]
fn a_flag_overrides_directories_in_a_property_file_but_not_in_the_configuration_file() {
    let flags = NodeOptions { directory: Some("/flag".into()), ..NodeOptions::default() };
    let toml = &format!("{BASIC_TOML}[properties]\n'aeron.cluster.dir' = '/toml'");
    let properties = "aeron.archive.dir=/file";
    let (node, warnings, _) = Input { toml, properties, flags, ..Input::default() }.read().unwrap();
    assert_eq!(node.config.cluster.member.directory, PathBuf::from("/toml"));
    assert_eq!(node.config.archive.storage.directory, PathBuf::from("/flag/archive"));
    let warning = "aeron.archive.dir is not used, because --directory overrides it";
    assert_eq!(warnings, [format!("warning: a.properties:1: {warning}")]);
}

#[test]
fn the_members_in_a_property_file_replace_the_hosts_of_the_configuration_file() {
    let (node, _, text) =
        Input { toml: BASIC_TOML, properties: MEMBERS, ..Input::default() }.read().unwrap();
    assert_eq!(node.config.archive.control.channel, "aeron:udp?endpoint=127.0.0.1:5");
    assert!(text.contains("profile=safe  [default]\n"), "{text}");
    assert!(text.contains("endpoint=127.0.0.1:5  [from aeron.cluster.members]\n"), "{text}");
}

#[test]
fn with_a_configuration_file_only_property_files_can_set_the_threading_mode() {
    let toml = &format!("{BASIC_TOML}[properties]\n'aeron.threading.mode' = 'DEDICATED'");
    let (node, warnings, _) = Input { toml, ..Input::default() }.read().unwrap();
    let warning = "node.toml:6: aeron.threading.mode=DEDICATED has no effect with threads=auto";
    assert_eq!(
        (node.config.threads, warnings),
        (Threads::Auto, vec![format!("warning: {warning}")])
    );
    let properties = "aeron.threading.mode=SHARED\naeron.shared.idle.strategy=spin";
    let (node, ..) = Input { toml, properties, ..Input::default() }.read().unwrap();
    assert_eq!(node.run.cluster_idle, Some(IdleStrategy::Spin));
}

#[test]
fn the_printed_configuration_has_the_value_and_the_origin_of_every_option() {
    let (_, _, text) = Input {
        variables: &[("AERON_MTU_LENGTH", "8k")],
        toml: &format!("\u{feff}{BASIC_TOML}secret_file = '/etc/secret'").replace('\n', "\r\n"),
        properties: "\u{feff}aeron.cluster.max.sessions=7\r\npassword=swordfish\r\n",
        flags: NodeOptions { member_id: Some(1), ..NodeOptions::default() },
    }
    .read()
    .unwrap();
    for line in [
        "aeron.mtu.length=8k  [AERON_MTU_LENGTH]",
        "aeron.cluster.dir=/node/cluster  [node.toml:1]",
        "coracle.cluster.secret.file=/etc/secret  [node.toml:5]",
        "aeron.cluster.max.sessions=7  [a.properties:1]",
        "aeron.cluster.member.id=1  [--member-id]",
        "aeron.cluster.leader.heartbeat.timeout=400ms  [profile safe]",
        "aeron.cluster.ingress.channel=aeron:udp  [default for nodes]",
        "aeron.cluster.clock=ms  [default]",
    ] {
        assert!(text.lines().any(|it| it == line), "no line {line} in {text}");
    }
    assert!(!text.contains("swordfish"));
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let error = |line: &str| {
        Input { properties: &format!("{MEMBERS}{line}"), ..Input::default() }.read().unwrap_err()
    };
    for (line, expected) in [
        ("aeron.cluster.member.id=2", "member id 2 is not among the members"),
        ("aeron.cluster.members=0,a:1", "members: member '0,a:1' has 2 fields"),
        ("aeron.cluster.id=x", "aeron.cluster.id=x: expected a whole number"),
        ("aeron.threading.mode=FAST", "aeron.threading.mode=FAST: "),
        ("coracle.standby.of=", "coracle.standby.of is empty"),
        ("aeron.cluster.service.count=99", "aeron.cluster.service.count=99: expected 0 to 10"),
        ("aeron.archive.file.sync.level=2", "aeron.archive.catalog.file.sync.level must not be"),
        ("aeron.mtu.length=1400", "aeron.mtu.length=1400: expected"),
        (
            "aeron.cluster.consensus.module.extension=x",
            "aeron.cluster.consensus.module.extension=x: ",
        ),
        (
            "aeron.cluster.authorisation.service.supplier=DENY_ALL\ncoracle.cluster.access=all",
            "aeron.cluster.authorisation.service.supplier=DENY_ALL: coracle.cluster.access is set",
        ),
    ] {
        assert!(error(line).starts_with(&format!("a.properties:2: {expected}")), "{}", error(line));
    }
}

#[test]
fn the_error_for_missing_members_shows_a_misspelled_property() {
    let properties = "aeron.cluster.membres=0,a:1,a:2,a:3,a:4,a:5";
    let misspelled = Input { properties, ..Input::default() }.read().unwrap_err();
    assert!(misspelled.ends_with("did you mean aeron.cluster.members?"), "{misspelled}");
    let nothing = Input::default().read().unwrap_err();
    assert_eq!(nothing, "directory must be given, or the property aeron.cluster.members");
}

#[test]
fn a_secret_that_is_meant_but_would_not_be_set_is_refused() {
    let variables = &[("CORACLE_CLUSTER_SECRET_FILE", "/secret")];
    let basic = || Input { toml: BASIC_TOML, ..Input::default() };
    let mut flags = NodeOptions::default();
    flags.add_property("secret-file=/secret").unwrap();
    let empty = format!("{BASIC_TOML}secret_file = ''");
    for input in [
        Input { toml: &empty, ..basic() },
        Input { variables, ..basic() },
        Input { properties: "secret_file=/secret", ..basic() },
        Input { flags, ..basic() },
    ] {
        let error = input.read().unwrap_err();
        assert!(error.contains("without a secret"), "{error}");
    }
    let toml = &format!("{BASIC_TOML}secret_file = '/other'");
    assert!(Input { variables, toml, ..basic() }.read().is_ok());
}

#[test]
fn values_that_were_probably_meant_otherwise_are_reported() {
    let toml = &BASIC_TOML.replace("/node", "~/node");
    assert!(Input { toml, ..Input::default() }.read().unwrap_err().contains("only a shell"));
    let properties = "aeron.cluster.session.timeout=5000";
    let (_, warnings, _) =
        Input { toml: BASIC_TOML, properties, ..Input::default() }.read().unwrap();
    assert!(warnings.concat().contains("is in nanoseconds: write 5000ms"), "{warnings:?}");
}

#[test]
fn the_printed_configuration_has_all_that_keys_and_profile_have_set() {
    let toml = "directory = '/node'\nmember_id = 0\nhosts = ['127.0.0.1']";
    let (node, _, text) = Input { toml, ..Input::default() }.read().unwrap();
    assert!(text.contains("\naeron.cluster.max.sessions=2000  [profile safe]\n"), "{text}");
    let values = node.config.derived_values();
    let parts =
        [driver::Config::options(), archive::Config::options(), cluster::config::Config::options()];
    let names = parts.concat().into_iter().map(|row| row.property);
    let names = names.chain(crate::options::keys::KEYS.iter().flat_map(|key| key.sets.to_vec()));
    assert_eq!(names.filter(|name| !values.contains_key(name)).collect::<Vec<_>>(), [""; 0]);
}
