use super::*;

/// Each member has an id and the endpoints for ingress, consensus, log, catch-up and archive.
const THREE_MEMBERS: &str = "0,a:1,a:2,a:3,a:0,a:5|1,b:1,b:2,b:3,b:0,b:5|2,c:1,c:2,c:3,c:0,c:5";

fn config() -> Config {
    let mut config = Config::default();
    for (property, text) in [
        ("aeron.cluster.members", THREE_MEMBERS),
        ("aeron.cluster.member.id", "1"),
        ("aeron.cluster.ingress.channel", "aeron:udp?term-length=64k"),
        ("aeron.cluster.replication.channel", "aeron:udp?endpoint=b:0"),
    ] {
        config.set(property, text).unwrap();
    }
    config
}

#[test]
fn the_options_that_aeron_requires_are_enough() {
    let settings = config().check().unwrap();
    assert_eq!(settings.own.consensus, "b:2");
    let core = &settings.consensus;
    assert_eq!((core.member_id, core.members.len()), (MemberId(1), 3));
    assert_eq!(core.ingress_endpoints, "0=a:1,1=b:1,2=c:1");
    assert_eq!((core.service_count, core.sessions_max), (1, 10));
    assert_eq!((core.app_version, core.log_term_length), (1, 64 << 20));
    assert_eq!(core.timeouts, Timeouts::aeron_defaults());
    assert_eq!(core.appointed_leader, None);
}

#[test]
fn the_term_length_of_the_log_channel_reaches_the_core() {
    let mut config = config();
    config.set("aeron.cluster.log.channel", "aeron:udp?term-length=256k").unwrap();
    assert_eq!(config.check().unwrap().consensus.log_term_length, 256 << 10);
}

#[test]
fn the_fast_timeouts_are_valid_and_equal_those_of_the_core() {
    let config = Config { timeouts: Config::fast().timeouts, ..config() };
    assert_eq!(config.check().unwrap().consensus.timeouts, Timeouts::fast());
}

#[test]
fn every_missing_option_is_named() {
    for property in [
        "aeron.cluster.members",
        "aeron.cluster.ingress.channel",
        "aeron.cluster.replication.channel",
    ] {
        let mut config = config();
        config.set(property, "").unwrap();
        assert_eq!(config.check().unwrap_err(), ConfigError::Missing(property));
    }
}

#[test]
fn the_error_for_an_invalid_option_contains_its_name() {
    let refused = |property: &str, text: &str| {
        let mut config = config();
        config.set(property, text).unwrap();
        config.check().unwrap_err()
    };
    let property = "aeron.cluster.member.id";
    assert_eq!(refused(property, "7"), ConfigError::Stranger { property, id: 7 });
    let property = "aeron.cluster.appointed.leader.id";
    assert_eq!(refused(property, "7"), ConfigError::Stranger { property, id: 7 });
    let property = "aeron.cluster.service.count";
    let range = ConfigError::Range { property, value: 11, low: 0, high: 10 };
    assert_eq!(refused(property, "11"), range);
    let log = "aeron.cluster.log.channel";
    assert_eq!(refused(log, "aeron:udp?term-id=4"), ConfigError::LogPosition);
    assert!(matches!(refused(log, "udp"), ConfigError::Channel { .. }));
    assert!(matches!(refused("aeron.cluster.members", "0,a"), ConfigError::Members(_)));
}

#[test]
fn a_canvass_timeout_below_twice_the_heartbeat_timeout_is_refused() {
    let mut config = config();
    // The default heartbeat timeout is 10 s.
    config.set("aeron.cluster.startup.canvass.timeout", "19s").unwrap();
    let expected = ConfigError::Timeouts {
        longer: "aeron.cluster.startup.canvass.timeout",
        factor: 2,
        shorter: "aeron.cluster.leader.heartbeat.timeout",
    };
    assert_eq!(config.check().unwrap_err(), expected);
}

#[test]
fn a_heartbeat_interval_of_0_is_refused() {
    let mut config = config();
    let interval = "aeron.cluster.leader.heartbeat.interval";
    config.set(interval, "0").unwrap();
    // There is no separate error for an interval of 0. The error says that the timeout must be at
    // least twice the interval, and that the interval must be more than 0.
    let expected = ConfigError::Timeouts {
        longer: "aeron.cluster.leader.heartbeat.timeout",
        factor: 2,
        shorter: interval,
    };
    assert_eq!(config.check().unwrap_err(), expected);
}

#[test]
fn every_option_has_a_unique_name_by_which_it_can_be_set() {
    let options = Config::options();
    let mut names: Vec<_> = options.iter().map(|option| option.property).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), options.len());
    let mut config = Config::default();
    for option in &options {
        config.set(option.property, &option.default).unwrap();
    }
    assert_eq!(config, Config::default());
    assert!(config.set("aeron.cluster.unheard.of", "1").is_err());
}

#[test]
fn the_clock_option_accepts_a_unit_or_the_name_of_an_aeron_clock_class() {
    let mut config = config();
    for (text, unit) in [
        ("io.aeron.cluster.NanosecondClusterClock", TimeUnit::Nanos),
        ("io.aeron.cluster.MillisecondClusterClock", TimeUnit::Millis),
        ("US", TimeUnit::Micros),
    ] {
        config.set(CLOCK, text).unwrap();
        assert_eq!(config.check().unwrap().consensus.time_unit, unit);
    }
    let error = config.set(CLOCK, "org.example.Clock").unwrap_err().to_string();
    assert!(error.starts_with("aeron.cluster.clock=org.example.Clock: expected ms, us"), "{error}");
}
