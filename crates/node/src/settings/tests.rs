use std::path::Path;

use runtime::Nanos;
use wire::position::StreamId;

use archive::checksum::Checksum;
use archive::config::SyncLevel;

use super::*;

fn base_settings() -> Settings {
    let hosts = ["10.0.0.1", "10.0.0.2", "fe80::3"].map(str::to_string).to_vec();
    Settings::new("/node", 1, Members::Hosts { hosts, base_port: BASE_PORT })
}

#[test]
fn members_on_hosts_have_the_ports_of_aeron_samples() {
    let members = members::to_text(&base_settings().members().unwrap());
    let expected = "0,10.0.0.1:9002,10.0.0.1:9003,10.0.0.1:9004,10.0.0.1:0,10.0.0.1:9001|\
                    1,10.0.0.2:9102,10.0.0.2:9103,10.0.0.2:9104,10.0.0.2:0,10.0.0.2:9101|\
                    2,[fe80::3]:9202,[fe80::3]:9203,[fe80::3]:9204,[fe80::3]:0,[fe80::3]:9201";
    assert_eq!(members, expected);
    let listed = Settings { members: Members::Listed(members), ..base_settings() };
    assert_eq!(listed.members(), base_settings().members());
}

#[test]
fn options_are_copied_to_all_parts_that_need_them() {
    let config = Settings { cluster_id: 3, ..base_settings() }.config().unwrap();
    assert_eq!(config.driver.directory.path, Path::new("/node/aeron"));
    assert_eq!(config.client.directory, Path::new("/node/aeron"));
    assert_eq!(config.archive.storage.directory, Path::new("/node/archive"));
    assert_eq!(config.cluster.member.directory, Path::new("/node/cluster"));
    assert_eq!(config.services[0].directory, Path::new("/node/cluster"));
    assert_eq!((config.cluster.member.cluster_id, config.services[0].cluster_id), (3, 3));
    assert_eq!(config.archive.control.channel, "aeron:udp?endpoint=10.0.0.2:9101");
    let any_port = "aeron:udp?endpoint=10.0.0.2:0";
    assert_eq!(config.archive.control.replication_channel, any_port);
    assert_eq!(config.cluster.channels.replication_channel, any_port);
    // The id is cluster id * 100 + 100 + 20, where 20 is the default of
    // `aeron.archive.control.response.stream.id`: see `Config::set_response_stream`.
    assert_eq!(config.archive_client.response_stream_id, 420);
    assert_eq!(config.archive_client.control_channel, config.archive.control.local_channel);
    config.driver.check().unwrap();
    config.archive.check().unwrap();
    let checked = config.cluster.check().unwrap();
    assert_eq!((checked.own.id.0, checked.members.len()), (1, 3));
}

#[test]
fn all_parts_of_a_node_get_the_secret_of_its_archive() {
    let property = |name: &str, text: &str| (name.to_string(), text.to_string());
    let files = vec![
        property("coracle.archive.secret.file", "/etc/archive"),
        property("coracle.cluster.secret.file", "/etc/cluster"),
    ];
    let mut config = Settings { properties: files, ..base_settings() }.config().unwrap();
    config.read_secrets(&|path, _| Ok(path.to_str().unwrap().as_bytes().to_vec())).unwrap();
    assert_eq!(config.archive.access.secret.bytes(), b"/etc/archive");
    assert_eq!(config.archive_client.secret.bytes(), b"/etc/archive");
    assert_eq!(config.services[0].archive_secret.bytes(), b"/etc/archive");
    assert_eq!(config.cluster_access.secret.bytes(), b"/etc/cluster");
    let read_only = vec![property("coracle.archive.access", "read-only")];
    let error = Settings { properties: read_only, ..base_settings() }.config().unwrap_err();
    let expected = "coracle.archive.access=read-only: coracle.archive.secret.file must be set too";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn reading_the_secrets_keeps_options_that_a_program_has_changed() {
    let mut config = base_settings().config().unwrap();
    config.archive_client.control_stream_id = 77;
    // No option names a secret file, so nothing is read. If the function is called, the test fails.
    config.read_secrets(&|_, _| Err(std::io::Error::other("not called"))).unwrap();
    assert_eq!(config.archive_client.control_stream_id, 77);
}

#[test]
fn both_profiles_sync_and_differ_in_timeouts_and_lengths() {
    let safe = base_settings().config().unwrap();
    let storage = &safe.archive.storage;
    assert_eq!(storage.file_sync_level, SyncLevel::Data);
    assert_eq!(storage.catalog_file_sync_level, SyncLevel::Data);
    assert_eq!(storage.record_checksum, Some(Checksum::Crc32c));
    assert_eq!(safe.cluster.timeouts.leader_heartbeat_timeout, Nanos::from_millis(400));
    // `Reference` is the profile `aeron-defaults`.
    let defaults = Settings { profile: Profile::Reference, ..base_settings() }.config().unwrap();
    let storage = archive::config::StorageConfig {
        directory: "/node/archive".into(),
        ..archive::config::StorageConfig::default()
    };
    assert_eq!(defaults.archive.storage, storage);
    assert!(storage.file_sync_level == SyncLevel::Data && storage.record_checksum.is_some());
    assert!(storage.has_wal() && defaults.cluster.member.wal);
    assert_eq!(defaults.driver.terms, driver::config::TermConfig::default());
    assert_eq!(defaults.cluster.timeouts, cluster::config::TimeoutsConfig::default());
    assert_eq!(defaults.cluster.channels.log_channel, "aeron:udp?term-length=64m");
    // The term buffers of the log are four times as long as with the profile `safe`, so the node
    // needs clearly more memory.
    assert!(defaults.shared_memory() > 3 * safe.shared_memory() / 2);
}

#[test]
fn the_stream_id_of_archive_responses_can_be_set() {
    let mut config = Settings { cluster_id: 3, ..base_settings() }.config().unwrap();
    config.set("aeron.archive.control.response.stream.id", "50").unwrap();
    // The id is calculated again whenever another option is set. The result must be the same.
    config.set("aeron.archive.message.timeout", "3s").unwrap();
    // The consensus module uses the id 3 * 100 + 100 + 50. The service stores the value 50
    // unchanged, and calculates its id from that value when it connects to the archive.
    assert_eq!(config.archive_client.response_stream_id, 450);
    assert_eq!(config.services[0].archive_response_stream_id, 50);
}

#[test]
fn a_node_without_services_uses_the_stream_id_of_archive_responses_too() {
    let stream = |properties: &[(&str, &str)]| {
        let properties = properties.iter().map(|(name, text)| (name.to_string(), text.to_string()));
        let properties = properties.collect();
        let settings = Settings { cluster_id: 3, services: vec![], properties, ..base_settings() };
        settings.config().unwrap().archive_client.response_stream_id
    };
    let later = ("aeron.cluster.max.sessions", "7");
    assert_eq!(stream(&[later]), 420);
    assert_eq!(stream(&[("aeron.archive.control.response.stream.id", "50"), later]), 450);
}

#[test]
fn the_term_length_applies_to_all_streams() {
    let settings = Settings { term_length: Some(64 << 10), ..base_settings() };
    let config = settings.config().unwrap();
    assert_eq!(config.driver.terms.term_length, 65_536);
    assert_eq!(config.cluster.channels.log_channel, "aeron:udp?term-length=65536");
    // A segment file is as long as two term buffers.
    assert_eq!(config.archive.storage.segment_file_length, 131_072);
    config.archive.check().unwrap();
    let invalid_length = Settings { term_length: Some(100_000), ..base_settings() };
    assert_eq!(invalid_length.config().unwrap_err(), SettingsError::TermLength(100_000));
}

#[test]
fn properties_are_set_in_all_parts_and_override_settings() {
    let property = |name: &str, text: &str| (name.to_string(), text.to_string());
    let properties = vec![
        property("aeron.dir", "/elsewhere"),
        property("aeron.archive.message.timeout", "3s"),
        property("aeron.archive.control.channel", "aeron:udp?endpoint=10.0.0.2:7"),
        property("aeron.archive.local.control.stream.id", "77"),
        property("aeron.archive.control.stream.id", "78"),
        property("aeron.cluster.session.timeout", "20s"),
        property("aeron.cluster.app.version", "512"),
    ];
    let config = Settings { properties, ..base_settings() }.config().unwrap();
    assert_eq!(config.client.directory, Path::new("/elsewhere"));
    let timeout = Nanos::from_secs(3);
    assert_eq!(config.archive_client.message_timeout, timeout);
    assert_eq!(config.services[0].archive_timeout, timeout);
    assert_eq!(config.archive.control.channel, "aeron:udp?endpoint=10.0.0.2:7");
    assert_eq!(config.archive_client.control_channel, "aeron:ipc?term-length=64k");
    assert_eq!(config.archive_client.control_stream_id, 77);
    assert_eq!(config.cluster.other_archives_stream, Some(StreamId(78)));
    assert_eq!(config.services[0].archive_control_stream_id, 77);
    assert_eq!(config.cluster.timeouts.session_timeout, Nanos::from_secs(20));
    assert_eq!(config.cluster.app_version.0, 512);
}

#[test]
fn a_node_waits_for_services_in_other_processes() {
    // How many services the consensus module waits for.
    let service_count = |services: &[&str], properties: &[(&str, &str)]| {
        let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        let settings = Settings {
            services: services.iter().map(ToString::to_string).collect(),
            properties: properties.iter().map(owned).collect(),
            ..base_settings()
        };
        let config = settings.config().unwrap();
        assert_eq!(config.services.len(), services.len());
        config.cluster.member.service_count
    };
    // A node without services expects one in another process.
    assert_eq!((service_count(&["a", "b"], &[]), service_count(&[], &[])), (2, 1));
    let property = ("aeron.cluster.service.count", "3");
    assert_eq!((service_count(&["a"], &[property]), service_count(&[], &[property])), (3, 3));
}

#[test]
fn a_node_without_services_accepts_service_options() {
    let mut config = Settings { services: Vec::new(), ..base_settings() }.config().unwrap();
    config.set("aeron.cluster.app.version", "512").unwrap();
    config.set("aeron.cluster.service.snapshot.threshold", "5s").unwrap();
    assert_eq!(config.cluster.app_version.0, 512);
    let invalid = config.set("aeron.cluster.service.snapshot.threshold", "long");
    assert!(matches!(invalid, Err(SettingError::Invalid { .. })));
}

#[test]
fn unknown_and_derived_properties_are_refused() {
    let mut config = base_settings().config().unwrap();
    for name in ["aeron.no.such", "aeron.cluster.member.id", "aeron.cluster.service.id"] {
        assert_eq!(config.set(name, "1"), Err(SettingError::Unknown(name.to_string())));
    }
    assert!(matches!(
        config.set("aeron.archive.file.sync.level", "9"),
        Err(SettingError::Invalid { property: "aeron.archive.file.sync.level", .. })
    ));
    let names: Vec<&str> = Config::options().iter().map(|row| row.property).collect();
    assert!(names.is_sorted() && names.contains(&"aeron.mtu.length"));
    assert!(!names.contains(&"aeron.cluster.member.id"));
}

#[test]
fn invalid_settings_are_refused_with_the_cause() {
    let error = |settings: Settings| settings.config().unwrap_err().to_string();
    let not_a_member = Settings { member_id: 7, ..base_settings() };
    assert_eq!(error(not_a_member), "member id 7 is not among the members");
    let no_members = Settings { members: Members::Listed(String::new()), ..base_settings() };
    assert_eq!(error(no_members), "no members are given");
    let hosts = vec!["a".to_string(), "b".to_string()];
    let high = Members::Hosts { hosts, base_port: 65_500 };
    let high = Settings { members: high, ..base_settings() };
    let expected = "base port 65500 is too high: a port of member 1 would exceed 65535";
    assert_eq!(error(high), expected);
    let without_port = Members::Listed("1,a:1,a:2,a:3,a:0,a".to_string());
    assert_eq!(
        error(Settings { members: without_port, ..base_settings() }),
        "endpoint a is not host:port"
    );
}

#[test]
fn the_error_for_an_unknown_word_lists_the_valid_ones() {
    assert_eq!("aeron-defaults".parse(), Ok(Profile::Reference));
    assert_eq!("eager-wait".parse(), Ok(Idle::Rest));
    let error = "fast".parse::<Profile>().unwrap_err();
    assert_eq!(error.to_string(), "fast is not one of safe, aeron-defaults");
    // A thread without sockets cannot wait for datagrams.
    assert_eq!(Idle::Wait.strategy(false), IdleStrategy::BACKOFF);
}

#[test]
fn old_snapshots_are_removed_only_by_a_node_that_syncs() {
    let members = Members::Hosts { hosts: vec!["a".to_string()], base_port: BASE_PORT };
    let mut settings = Settings::new("/node", 0, members);
    settings.properties.push(("coracle.cluster.keep.snapshots".to_string(), "2".to_string()));
    assert!(settings.config().is_ok());
    settings.properties.push(("aeron.archive.file.sync.level".to_string(), "0".to_string()));
    let error = settings.config().unwrap_err().to_string();
    assert!(error.starts_with("coracle.cluster.keep.snapshots=2: without syncs"), "{error}");
}

#[test]
fn hosts_are_read_as_clients_read_them() {
    let read = |list: &str| {
        let hosts = list.split(',').map(str::to_string).collect();
        let members =
            Settings::new("/node", 0, Members::Hosts { hosts, base_port: 9_000 }).members();
        let ingress = |all: Vec<ClusterMember>| all.into_iter().map(|it| it.ingress).collect();
        members.map(ingress).map_err(|error| error.to_string())
    };
    let expected = ["a:9002", "[::1]:9102", "[fe80::1%eth0]:9202"].map(String::from).to_vec();
    assert_eq!(read(" a, ::1 ,[fe80::1%eth0],"), Ok(expected));
    for list in ["a:9000", "a,,b", "a b", "0=a", "[::1]:9000", "udp://a"] {
        assert!(read(list).is_err_and(|it| it.contains("without a port")), "{list}");
    }
    assert_eq!(read(" "), Err("no members are given".to_string()));
}

#[test]
fn members_on_one_host_share_its_cores_unless_a_number_is_given() {
    let cores = |hosts: [&str; 3], given: Option<&str>| {
        let hosts = hosts.map(str::to_string).to_vec();
        let mut settings =
            Settings::new("/node", 1, Members::Hosts { hosts, base_port: BASE_PORT });
        settings.properties.extend(given.map(|it| ("coracle.cores".into(), it.into())));
        let mut config = settings.config().unwrap();
        config.choose_cores(16);
        [config.cores, config.services[0].cores]
    };
    assert_eq!(cores(["a", "b", "c"], None), [16; 2]);
    assert_eq!(cores(["a", "a", "a"], None), [5; 2]);
    assert_eq!(cores(["a", "a", "a"], Some("24")), [24; 2]);
}
