use super::*;

fn sources(properties: &[&str]) -> Sources {
    Sources {
        properties: properties.iter().map(ToString::to_string).collect(),
        ..Sources::default()
    }
}

/// Sets these options of a driver. Returns its configuration and the warnings.
fn apply(sources: &Sources) -> Result<(driver::Config, Vec<String>), String> {
    let mut config = driver::Config::default();
    let given = GivenOptions::read(sources, &aeron::DRIVER, driver::Config::options());
    let mut given = given.map_err(|error| error.to_string())?;
    given.apply(|name, value| config.set(name, value)).map_err(|error| error.to_string())?;
    Ok((config, given.take_warnings()))
}

#[test]
fn a_property_sets_its_option_and_an_invalid_value_is_refused() {
    let (config, warnings) = apply(&sources(&["aeron.term.buffer.length = 64K"])).unwrap();
    assert_eq!((config.terms.term_length, warnings.len()), (64 << 10, 0));
    let syntax_error = apply(&sources(&["aeron.term.buffer.length"])).unwrap_err();
    assert_eq!(syntax_error, "aeron.term.buffer.length: expected NAME=VALUE");
    let value_error = apply(&sources(&["aeron.term.buffer.length=much"])).unwrap_err();
    assert!(value_error.starts_with("aeron.term.buffer.length=much: expected"), "{value_error}");
}

#[test]
fn a_program_warns_once_about_each_option_that_it_lacks_or_does_not_know() {
    // The last two cause no warning: an option of the archive, and one of another program.
    let mut given = sources(&[
        "aeron.mtu.lenght=1408",
        "aeron.mtu.lenght=4096",
        "aeron.agent.on.start.function=begin",
        "aeron.archive.dir=x",
        "my.own.property=1",
    ]);
    let unknown = "no option is called aeron.mtu.lenght: did you mean aeron.mtu.length?";
    let expected = [
        "warning: aeron.agent.on.start.function has no effect in Coracle: Coracle loads no classes \
         or libraries",
        &format!("warning: {unknown}"),
    ];
    assert_eq!(apply(&given).unwrap().1, expected);
    given.is_strict = true;
    assert_eq!(apply(&given).unwrap_err(), unknown);
}

#[test]
fn messages_name_the_variable_that_is_invalid_or_misspelled() {
    let with_variable = |name: &str| {
        let variables = [(name.to_string(), "long".to_string())].into();
        apply(&Sources { variables, is_strict: true, ..Sources::default() }).map(|it| it.1)
    };
    let invalid = with_variable("AERON_MTU_LENGTH").unwrap_err();
    assert!(invalid.starts_with("AERON_MTU_LENGTH: aeron.mtu.length=long: expected"), "{invalid}");
    let warning = "warning: the variable AERON_MTU_LENGHT sets no option: did you mean \
                   AERON_MTU_LENGTH?";
    assert_eq!(with_variable("AERON_MTU_LENGHT").unwrap(), [warning]);
    for other in ["AERON_BUILD_DIR", "AERON_ARCHIVE_DIR", "CORACLE_BIN"] {
        assert_eq!(with_variable(other).unwrap(), [""; 0], "{other}");
    }
}

#[test]
fn the_error_for_an_unreadable_file_has_the_cause() {
    let error = |file: &str| {
        apply(&Sources { files: vec![PathBuf::from(file)], ..Sources::default() }).unwrap_err()
    };
    let hint = ": extract this file from Aeron's jar, for example with unzip";
    let in_jar = error("low-latency.properties");
    assert!(in_jar.starts_with("low-latency.properties: ") && in_jar.ends_with(hint), "{in_jar}");
    assert!(!error("no-such.properties").ends_with(hint));
    assert_eq!(error("/dev/zero"), "/dev/zero: longer than 16 MiB");
}

/// The options of a driver and its archive, from a file with this text.
fn given_in_file(text: &str) -> GivenOptions {
    let rows = options_of_all([driver::Config::options(), archive::Config::options()]);
    let mut given = GivenOptions::read(&sources(&[]), &aeron::ARCHIVING_DRIVER, rows).unwrap();
    given.options = parse_file(Path::new("app.properties"), text.as_bytes()).unwrap();
    given
}

#[test]
fn the_configuration_shows_where_each_value_comes_from_and_omits_application_properties() {
    let mut given = given_in_file(
        "# options\naeron.mtu.length: 1400\ncoracle.archive.wal=true\n\
         aeron.cluster.id=3\ndatabase.password=swordfish\naeron.password=swordfish",
    );
    given.add("aeron.dir", &"/dev/shm/app", "--dir");
    let configuration = given.configuration();
    for line in [
        "aeron.dir=/dev/shm/app  [--dir]",
        "aeron.mtu.length=1400  [app.properties:2]",
        "aeron.ipc.mtu.length=1408  [default]",
        "coracle.archive.wal=true  [app.properties:3]",
        "aeron.cluster.id=3  [app.properties:4, not used by this program]",
    ] {
        assert!(configuration.lines().any(|it| it == line), "no line {line} in {configuration}");
    }
    assert!(!configuration.contains("swordfish"), "{configuration}");
}

#[test]
fn a_value_that_the_driver_refuses_is_reported_with_its_line() {
    // The driver refuses an MTU of 1400, because it is not a multiple of 32.
    let (mut given, mut config) =
        (given_in_file("\naeron.mtu.length=1400"), driver::Config::default());
    given.apply(|name, value| config.set(name, value)).unwrap();
    let error = given.check_driver(&mut config).unwrap_err().to_string();
    assert!(error.starts_with("app.properties:2: aeron.mtu.length=1400: expected "), "{error}");
}

#[test]
fn an_option_is_unknown_only_if_no_part_has_it() {
    let set = |name: &str, text: &str| {
        let (mut archive, mut client) = (archive::Config::default(), client::Config::default());
        set_in_all(name, [archive.set(name, text), client.set(name, text)])
    };
    assert_eq!(set("aeron.driver.timeout", "7s"), Ok(()));
    assert!(matches!(set("aeron.driver.timeout", "long"), Err(SettingError::Invalid { .. })));
    assert_eq!(set("aeron.no.such", "1"), Err(SettingError::Unknown("aeron.no.such".to_string())));
    let rows = options_of_all([driver::Config::options(), client::Config::options()]);
    assert_eq!(rows.iter().filter(|row| row.property == "aeron.dir").count(), 1);
}
