//! [`MergedOptions`]: merges the keys of a node with its properties. A key is a top-level entry of
//! the configuration file, such as `member_id`, or the flag for that entry.
//!
//! A source overrides those before it in this list: environment, configuration file, property
//! files, command line. Within the configuration file, properties override keys. The same holds
//! within the command line. There is one exception to this order: a property in the configuration
//! file overrides a value that is derived from a flag, such as `aeron.cluster.dir` from
//! `--directory`.

use std::path::Path;

use node::{Config, Profile, SettingsError, Threads};
use runtime::config::SettingError;

use super::variables::is_variable_ignored;
use crate::options::keys::{KEYS, Key, MEMBER_LIST_PROPERTIES};
use crate::options::node_options::{self, MEMBER_ID, MEMBERS, NodeOptions, NodeOptionsError};
use crate::options::properties::{
    DerivedValues, GivenOption, GivenOptions, OptionsError, Origin, set_in_all,
};
use crate::run::driver_threads::ThreadLayout;

const THREADING_MODE: &str = "aeron.threading.mode";

/// The keys and properties of a node, without those that another source overrides.
#[derive(Debug)]
pub(crate) struct MergedOptions {
    /// The values of the keys. [`MergedOptions::apply`] adds the properties for the node's parts:
    /// driver, archive, consensus module and services.
    pub(crate) options: NodeOptions,
    pub(crate) given: GivenOptions,
    /// The keys that are given, in the order of [`KEYS`].
    keys: Vec<(&'static Key, Origin)>,
}

impl MergedOptions {
    /// Adds a configuration file and flags to the given properties. `flag_of` returns the flag that
    /// sets a key, for messages.
    pub(crate) fn new(
        mut given: GivenOptions,
        file: Option<&Path>,
        mut flags: NodeOptions,
        flag_of: fn(&str) -> String,
    ) -> Result<Self, OptionsError> {
        let (mut options, lines) =
            file.map(NodeOptions::read_with_lines).transpose()?.unwrap_or_default();
        let line_of =
            |name: &str| Origin::ConfigurationFile(lines.get(name).cloned().unwrap_or_default());
        let in_file = options.properties.drain(..);
        let in_file = in_file.map(|(name, text)| GivenOption::new(&name, &text, line_of(&name)));
        let after_variables = given.options.partition_point(is_variable);
        given.options.splice(after_variables..after_variables, in_file);
        for (name, text) in flags.properties.drain(..) {
            given.add(&name, &text, "-D");
        }
        // A member list in a property file replaces the keys `members` and `hosts` of the
        // configuration file, so that this member's endpoints are derived from that list too.
        let member_list =
            given.last(MEMBERS).filter(|it| matches!(it.origin, Origin::PropertyFile(_)));
        let member_list = member_list.filter(|_| options.has_members());
        let has_replaced_members = member_list.is_some();
        if let Some(member_list) = member_list {
            (options.members, options.hosts) = (Some(member_list.value.clone()), None);
        }
        options.override_with(flags.clone());
        let keys = KEYS.iter().filter(|key| (key.get)(&options).is_some()).map(|key| {
            let is_flag = (key.get)(&flags).is_some();
            (key, if is_flag { Origin::Flag(flag_of(key.flag_name())) } else { line_of(key.name) })
        });
        let keys = keys.collect();
        let mut merged = Self { options, given, keys };
        if has_replaced_members && !flags.has_members() {
            merged.keys.retain(|(key, _)| key.name != "members");
        }
        merged.check_misplaced_keys()?;
        let secrets = merged.given.options.iter().filter(|it| it.name.ends_with(".secret.file"));
        let secrets: Vec<_> = secrets.filter(|it| !it.value.is_empty()).cloned().collect();
        merged.remove_overridden();
        let is_lost = |option: &&GivenOption| {
            merged.options.secret_file.is_none() && merged.given.last(&option.name).is_none()
        };
        match secrets.iter().find(is_lost) {
            Some(option) => Err(option.error(&format!(
                "a node with a configuration file or flags ignores this variable, and would run \
                 without a secret: set the key secret_file, or -D {}=FILE",
                option.name
            ))),
            None => Ok(merged),
        }
    }

    /// A key that is given as a property would pass for a property of the application.
    fn check_misplaced_keys(&mut self) -> Result<(), OptionsError> {
        for option in &self.given.options {
            let name = option.name.trim_start_matches('-').replace('-', "_").to_lowercase();
            let text = format!("{name} is a key of the configuration file, not a property");
            if name == "secret_file" && self.options.secret_file.is_none() {
                return Err(option.error(&format!(
                    "{text}, and the node would run without a secret: set the key, or the \
                     properties coracle.archive.secret.file and coracle.cluster.secret.file"
                )));
            }
            if name == "key_file" && self.options.key_file.is_none() && is_key_file(&option.value) {
                return Err(option.error(&format!("{text}, and the node would run in clear text")));
            }
            if matches!(option.origin, Origin::Flag(_)) && KEYS.iter().any(|key| key.name == name) {
                self.given.warnings.push(option.warning(&format!("{text}: it is not used")));
            }
        }
        Ok(())
    }

    fn remove_overridden(&mut self) {
        for option in std::mem::take(&mut self.given.options) {
            let name = &option.name;
            let warning = if let Some((key, origin)) = self.overriding_key(&option) {
                // No warning if the key sets only this property: users expect, for example, that
                // `--member-id` overrides `aeron.cluster.member.id` in a file.
                let is_expected = key.sets.len() + key.implies.len() == 1 && !is_variable(&option);
                (!is_expected).then(|| format!("{name} is not used, because {origin} overrides it"))
            } else if is_variable(&option)
                && self.options.has_directory_id_and_members()
                && is_variable_ignored(name)
            {
                Some(format!("{name} is not used: set it in a file or with -D"))
            } else {
                self.given.options.push(option);
                continue;
            };
            self.given.warnings.extend(warning.map(|text| option.warning(&text)));
        }
    }

    /// The key that overrides this property: it determines the same property, and its source has a
    /// higher priority.
    fn overriding_key(&self, option: &GivenOption) -> Option<&(&'static Key, Origin)> {
        let mut keys = self.keys.iter().rev();
        keys.find(|(key, origin)| {
            let is_flag = matches!(origin, Origin::Flag(_));
            key.determines(&option.name)
                && match option.origin {
                    Origin::Variable(_) => true,
                    Origin::PropertyFile(_) => is_flag,
                    // A property in the configuration file overrides a flag, unless the property is
                    // just Aeron's name for that flag.
                    Origin::ConfigurationFile(_) => is_flag && is_alias_of_key(&option.name),
                    Origin::Flag(_) => false,
                }
        })
    }

    /// Checks all given properties, and copies those for the node's parts to `self.options`. Also
    /// passes each property to `set_other`, which sets the program's other options.
    pub(crate) fn apply(
        &mut self,
        mut set_other: impl FnMut(&str, &str) -> Result<(), SettingError>,
    ) -> Result<(), OptionsError> {
        let (mut scratch, properties) = (Config::default(), &mut self.options.properties);
        self.given.apply(|name, text| {
            let result = node_options::set_property(&mut scratch, name, text);
            if result.is_ok() {
                properties.push((name.to_string(), text.to_string()));
            }
            set_in_all(name, [result, set_other(name, text)])
        })
    }

    /// Returns a threading option of the driver if it also applies to the whole node: that is, if
    /// it comes from a property file or the node has Aeron's defaults. Otherwise the keys `threads`
    /// and `idle` decide.
    pub(super) fn threading_option(&self, name: &str) -> Option<&GivenOption> {
        self.given.last(name).filter(|option| {
            matches!(option.origin, Origin::PropertyFile(_)) || self.options.has_aeron_defaults()
        })
    }

    /// Lets `aeron.threading.mode` select the threads of the node. If it asks for several threads
    /// and has no effect, warns of that.
    pub(super) fn choose_threads(&mut self) {
        let Some(mode) = self.given.last(THREADING_MODE) else { return };
        let is_shared = ["SHARED", "INVOKER"].contains(&&*mode.value.to_uppercase());
        let threads = self.options.threads.unwrap_or_default();
        if self.options.threads.is_none() && self.threading_option(THREADING_MODE).is_some() {
            self.options.threads =
                Some(if is_shared { Threads::Shared } else { Threads::Dedicated });
        } else if !is_shared && threads != Threads::Dedicated {
            let (value, threads) = (&mode.value, threads.word());
            let warning = mode
                .warning(&format!("{THREADING_MODE}={value} has no effect with threads={threads}"));
            self.given.warnings.push(warning);
        }
    }

    /// The options of all parts. Call [`MergedOptions::apply`] first.
    pub(crate) fn config(&mut self) -> Result<Config, OptionsError> {
        let (mut config, remark) =
            self.options.config().map_err(|error| self.add_context(error))?;
        self.given.check_driver(&mut config.driver)?;
        self.check_parts(&config)?;
        let remark = remark.map(|remark| format!("the driver's files are on disk: {remark}"));
        self.given.warnings.extend(remark);
        Ok(config)
    }

    /// Checks the options for errors that would make the launch fail. The check runs here so that
    /// `--print-configuration` reports these errors too.
    fn check_parts(&self, config: &Config) -> Result<(), OptionsError> {
        let mut archive = config.archive.clone();
        // The check of the access options needs the secret, which is read only at the launch.
        archive.access = archive::config::AccessConfig::default();
        let errors = [
            ThreadLayout::new(&config.driver).err().map(|it| it.to_string()),
            archive.check().err().map(|error| error.to_string()),
            config.cluster.check().err().map(|error| error.to_string()),
        ];
        let Some(text) = errors.into_iter().flatten().next() else { return Ok(()) };
        // Looks for a given property in the error text, to report where that property was set.
        let mut words = text.split([' ', '=', ':', ',']);
        Err(match words.find_map(|word| self.given.last(word)) {
            Some(option) => option.error(&text),
            None => OptionsError::Invalid(text),
        })
    }

    /// Extends the error message with the origin of the invalid option, such as a file and a line.
    /// If a key is missing and no members are given, the message suggests `aeron.cluster.members`.
    fn add_context(&self, error: NodeOptionsError) -> OptionsError {
        let option = match &error {
            NodeOptionsError::Settings(SettingsError::Stranger(_)) => {
                self.given.last(MEMBER_ID).or_else(|| self.given.last(MEMBERS))
            }
            NodeOptionsError::Settings(
                SettingsError::Members(_) | SettingsError::NoMembers | SettingsError::Endpoint(_),
            ) => self.given.last(MEMBERS),
            NodeOptionsError::Missing(_) if !self.options.has_members() => {
                // Appends the warnings, because one of them may show that the user has misspelled
                // `aeron.cluster.members`.
                let warnings = self.given.warnings.iter().map(|warning| format!("\n{warning}"));
                let warnings: String = warnings.collect();
                return OptionsError::Invalid(format!(
                    "{error}, or the property {MEMBERS}{warnings}"
                ));
            }
            _ => None,
        };
        match option {
            Some(option) => option.error(&error),
            None => error.into(),
        }
    }

    /// Where the value of `profile`, `service`, `threads` or `idle` comes from.
    pub(super) fn origin_of_key(&self, name: &str) -> String {
        let given = self.keys.iter().find(|(key, _)| key.flag_name() == name);
        let origin = match (given, name) {
            (Some((_, origin)), _) => return origin.to_string(),
            (None, "threads") if self.options.threads.is_some() => "from aeron.threading.mode",
            (None, "service") if self.options.services.is_some() => "the program",
            (None, "profile" | "service") if self.options.has_aeron_defaults() => {
                "default with aeron.cluster.members"
            }
            (None, _) => "default",
        };
        origin.to_string()
    }

    /// The values in `config` that follow from the keys and the profile.
    pub(crate) fn derived_values(&self, config: &Config) -> DerivedValues {
        let mut without_profile = self.options.clone();
        without_profile.profile = Some(Profile::Reference);
        let without_profile = without_profile.settings().ok().and_then(|it| it.config().ok());
        let without_profile = without_profile.as_ref().unwrap_or(config).derived_values();
        let defaults = Config::default().derived_values();
        let mut derived = DerivedValues::new();
        for (name, value) in config.derived_values() {
            let key = self.keys.iter().rev().find(|(key, _)| key.determines(name));
            let origin = match key {
                Some((_, origin)) => origin.to_string(),
                None if defaults.get(name) == Some(&value) => continue,
                None if without_profile.get(name) != Some(&value) => "profile safe".to_string(),
                None if MEMBER_LIST_PROPERTIES.contains(&name) => format!("from {MEMBERS}"),
                None => "default for nodes".to_string(),
            };
            derived.insert(name, (value, origin));
        }
        derived
    }
}

fn is_variable(option: &GivenOption) -> bool {
    matches!(option.origin, Origin::Variable(_))
}

/// Whether this property is Aeron's name for the value of a key.
fn is_alias_of_key(property: &str) -> bool {
    node_options::ID_PROPERTIES.contains(&property)
        || ["aeron.cluster.clock", "aeron.cluster.idle.strategy"].contains(&property)
}

/// An application may have a property `key_file` of its own.
fn is_key_file(path: &str) -> bool {
    let path = Path::new(path);
    let read = || os::read_only::read(path, security::FILE_LENGTH_MAX);
    path.is_file() && read().is_ok_and(|bytes| security::KeyFile::parse(&bytes).is_ok())
}
