//! `coracle node`: runs a node of a cluster in the foreground.

use cluster_service::ClusteredService;
use coracle::NodeConfiguration;
pub(crate) use host::flags::NodeFlags as Arguments;
use host::properties::Sources;
use node::EchoService;
use order_book::OrderBookService;

use crate::Failure;
use crate::run::properties;
use crate::terminal::output;

/// A standby is configured like a node that is the only member of its cluster: see
/// docs/operating/standby.md.
#[derive(clap::Args)]
#[group(id = "of-cluster")]
#[command(mut_arg("standby", |it| it.hide(true)))]
pub(crate) struct StandbyArguments {
    /// Consensus endpoints of the cluster's members, separated by commas: host:port,...
    #[arg(long, value_name = "ENDPOINTS", conflicts_with_all = ["replace", "promote", "standby"])]
    of: String,
    #[command(flatten)]
    node: Arguments,
}

pub(crate) fn run_standby(
    StandbyArguments { of, mut node }: StandbyArguments,
) -> Result<(), Failure> {
    node.standby = Some(of);
    run(&node)
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    if arguments.properties.options {
        return properties::list(&NodeConfiguration::options());
    }
    let mut configuration = configure(arguments)?;
    host::monitor::console::set_format(configuration.event_format());
    let names = configuration.keys().service_names();
    let services = names.iter().map(|name| service(name)).collect::<Result<Vec<_>, _>>()?;
    properties::report(&arguments.properties, &configuration.text(), configuration.given())?;
    if arguments.properties.print_configuration {
        return Ok(());
    }
    let config = &configuration.config;
    let member = config.cluster.member.clone();
    let title = match configuration.standby_of() {
        Some(_) => "standby".to_string(),
        None => format!("member {}", member.member_id),
    };
    let stop = os::signal::termination()?;
    let _event_log = os::event_log::start(&config.events)?;
    let node = configuration.launch_unless(services, &stop)?;
    output::report(format_args!(
        "{title} of cluster {} runs {} in {}, driver in {}",
        member.cluster_id,
        describe(&names),
        member.directory.display(),
        node.directory().display()
    ));
    if let Some(address) = node.monitor_address() {
        output::report(format_args!("monitor at http://{address}"));
    }
    // This process runs the services with the lowest ids.
    let first_external = i32::try_from(names.len()).unwrap_or(i32::MAX);
    let directory = member.services_directory.as_ref().unwrap_or(&member.directory);
    for service_id in first_external..member.service_count {
        output::report(format_args!(
            "service {service_id} runs in a process of its own: start it with aeron.dir={} \
             aeron.cluster.dir={} aeron.cluster.service.id={service_id}",
            node.directory().display(),
            directory.display()
        ));
    }
    // Blocks until the node ends by itself, or a termination signal sets `stop`.
    node.wait_unless(&stop).map_err(|error| output::printable(&error.to_string()))?;
    output::report(format_args!("{title} closed"));
    Ok(())
}

fn configure(arguments: &Arguments) -> Result<NodeConfiguration, Failure> {
    let (file, keys, sources) = arguments.sources(Sources::environment())?;
    Ok(NodeConfiguration::read(file.as_deref(), keys, &sources)?)
}

/// Creates the service with this name. An empty name stands for the default.
pub(crate) fn service(name: &str) -> Result<Box<dyn ClusteredService>, Failure> {
    #[cfg(feature = "bench")]
    if let Some(service) = bench::service(name) {
        return Ok(service);
    }
    match name {
        "" | "echo" => Ok(Box::new(EchoService::default())),
        "order-book" => Ok(Box::new(OrderBookService::default())),
        "exchange" => Ok(Box::<coracle::typed::Typed<exchange::Exchange>>::default()),
        _ => Err(format!("service={name}: expected echo, order-book, exchange or none").into()),
    }
}

/// Text for the user: which services the node runs.
fn describe(names: &[String]) -> String {
    match names {
        [] => "no service".to_string(),
        [name] if name.is_empty() => "echo".to_string(),
        _ => names.join(" and "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use node::Threads;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn parse(line: &[&str]) -> Arguments {
        CommandLine::try_parse_from(["node"].iter().chain(line)).unwrap().arguments
    }

    #[test]
    fn flags_alone_configure_a_node() {
        let arguments = parse(&[
            "--directory=/node",
            "--member-id=1",
            "--hosts=127.0.0.1,127.0.0.2,127.0.0.3",
            "--term-length=64k",
            "--threads=dedicated",
            "--time-unit=us",
            "-Daeron.cluster.max.sessions=7",
        ]);
        let config = configure(&arguments).unwrap().config;
        assert_eq!((config.cluster.member.member_id, config.driver.terms.term_length), (1, 65_536));
        assert_eq!(
            (config.threads, config.cluster.time_unit.in_nanos()),
            (Threads::Dedicated, 1_000)
        );
        assert_eq!(config.cluster.limits.max_sessions, 7);
        // The ports of member 1 begin at 9100. Its archive has the second port.
        assert_eq!(config.archive.control.channel, "aeron:udp?endpoint=127.0.0.2:9101");
    }

    #[test]
    fn invalid_flags_and_unknown_services_are_refused() {
        assert!(CommandLine::try_parse_from(["node", "--profile=fast"]).is_err());
        assert!(CommandLine::try_parse_from(["node", "--hosts=a", "--members=x"]).is_err());
        assert!(CommandLine::try_parse_from(["node", "--directory", ""]).is_err());
        let error = service("book").err().unwrap().to_string();
        assert_eq!(error, "service=book: expected echo, order-book, exchange or none");
        assert!(service("order-book").is_ok());
        let error = configure(&parse(&["--config=b.toml", "A.TOML"])).unwrap_err().to_string();
        assert_eq!(error, "A.TOML and b.toml: expected only one configuration file");
    }

    #[test]
    fn the_service_flag_selects_one_several_or_no_services() {
        let keys = |line: &[&str]| parse(line).sources(Sources::default()).unwrap().1;
        let names = |line: &[&str]| describe(&keys(line).service_names());
        assert_eq!(names(&[]), "echo");
        assert_eq!(names(&["--service=order-book"]), "order-book");
        assert_eq!(names(&["--service=echo,order-book"]), "echo and order-book");
        assert_eq!(names(&["--service=echo", "--service=order-book"]), "echo and order-book");
        assert_eq!(names(&["--service", "none"]), "no service");
    }
}
