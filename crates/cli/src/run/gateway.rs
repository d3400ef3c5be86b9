//! `coracle gateway`: serves HTTP in front of a cluster.

use std::sync::atomic::Ordering;

use clap::{Arg, ArgMatches, Command, Error};
use host::gateway::{Gateway, GatewayOptions};
use runtime::Nanos;

use crate::Failure;
use crate::terminal::connection_flags::ConnectionFlags;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    cluster: ConnectionFlags,
    #[command(flatten)]
    flags: Flags,
}

pub(crate) fn run(Arguments { cluster, flags }: Arguments) -> Result<(), Failure> {
    let stop = os::signal::termination()?;
    let scheme = if flags.0.tls_certificate.is_some() { "https" } else { "http" };
    let gateway = Gateway::start(&cluster.members, cluster.options("gateway")?, flags.0)?;
    output::report(format_args!("gateway at {scheme}://{}", gateway.address()));
    // Acquire: pairs with the store of the signal handler.
    while !stop.load(Ordering::Acquire) {
        os::thread::sleep(Nanos::from_millis(50));
    }
    Ok(())
}

/// A flag for each option.
#[derive(Default)]
struct Flags(GatewayOptions);

impl clap::Args for Flags {
    fn augment_args(command: Command) -> Command {
        command.args(GatewayOptions::options().into_iter().map(|row| {
            let flag =
                Arg::new(row.field).long(&*row.field.replace('_', "-").leak()).value_name("VALUE");
            match row.default.as_str() {
                "false" => flag
                    .help(row.documentation)
                    .action(clap::ArgAction::Set)
                    .num_args(0)
                    .default_missing_value("true"),
                "" => flag.help(row.documentation),
                default => flag.help(format!("{} [default: {default}]", row.documentation)),
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches).map(|()| flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        GatewayOptions::options().iter().try_for_each(|row| {
            let text = matches.get_one::<String>(row.field);
            let result = text.map_or(Ok(()), |text| self.0.set(row.property, text));
            result.map_err(|error| Error::raw(clap::error::ErrorKind::InvalidValue, error))
        })
    }
}
