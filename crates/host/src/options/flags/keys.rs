//! [`KeyFlags`]: a flag for each key of a node's configuration file.

use std::ffi::{OsStr, OsString};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::error::{Error, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::options::keys::{KEYS, Key, NodeOptions};

pub(super) struct KeyFlags(pub(super) NodeOptions);

fn keys() -> impl Iterator<Item = &'static Key> {
    KEYS.iter().filter(|key| !key.value_name.is_empty())
}

fn flag(key: &'static Key) -> Arg {
    let mut help = key.meaning.to_string();
    help.extend(key.is_list.then_some(" Separate the values by commas."));
    help.extend((!key.default.is_empty()).then(|| format!(" [default: {}]", key.default)));
    let check = |text: OsString| (key.set)(&mut NodeOptions::default(), &text).map(|()| text);
    Arg::new(key.name)
        .long(&*key.flag_name().replace('_', "-").leak())
        .value_name(key.value_name)
        .help(help)
        .action(if key.is_list { ArgAction::Append } else { ArgAction::Set })
        .value_parser(OsStringValueParser::new().try_map(check))
}

impl clap::Args for KeyFlags {
    fn augment_args(command: Command) -> Command {
        command.args(keys().map(flag)).mut_arg("members", |it| it.conflicts_with("hosts"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for KeyFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut flags = Self(NodeOptions::default());
        flags.update_from_arg_matches(matches).map(|()| flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        for key in keys() {
            let Some(values) = matches.get_raw(key.name) else { continue };
            let text = values.collect::<Vec<_>>().join(OsStr::new(","));
            (key.set)(&mut self.0, &text).map_err(|it| Error::raw(ErrorKind::InvalidValue, it))?;
        }
        Ok(())
    }
}
