//! Reads options by property name from the environment, from property files and from a command
//! line. All programs read their options with this module: see docs/reference/options.md.
//!
//! [`Sources`] says where a program looks. [`GivenOptions`] is what the program has found there,
//! with the origin of each value. [`aeron`] defines how a program treats an option that Aeron has
//! and the program lacks.

pub mod aeron;
mod deleted;
mod file;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};
use std::io;
use std::path::{Path, PathBuf};

use runtime::Nanos;
use runtime::config::{OptionRow, SettingError, parse, variable_name};

use crate::options::directory_warning::directory_warning;
use crate::options::node_options::NodeOptionsError;
use aeron::{Program, Treatment};

/// Aeron's option to print the configuration. With this option the program continues, but with the
/// flag `--print-configuration` it exits.
const PRINT_CONFIGURATION: &str = "aeron.print.configuration";

/// The option with which tests drop received data: see
/// docs/reference/options.md, "Artificial loss".
const INTERCEPTORS: &str = "aeron.udp.channel.incoming.interceptors";

/// Maximum length in bytes of a property file.
const FILE_LENGTH_MAX: u64 = 16 << 20;

/// Why a program cannot start with its options.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// A property file cannot be read.
    #[error("{}: {error}{}", path.display(), hint_for_file(path, error))]
    Unreadable {
        /// Path of the property file.
        path: PathBuf,
        /// Error of the system.
        error: io::Error,
    },
    /// An option is missing, invalid or refused. If it is in a file or a variable, the text begins
    /// with that place.
    #[error("{0}")]
    Invalid(String),
    /// The configuration file or the flags of a node are invalid.
    #[error(transparent)]
    Node(#[from] NodeOptionsError),
}

/// Where a program looks for options. A value of a later field overrides one of an earlier field.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Sources {
    /// Environment variables by name. `AERON_MTU_LENGTH` sets `aeron.mtu.length`.
    pub variables: BTreeMap<String, String>,
    /// Property files in the syntax of Java. A later file overrides an earlier one.
    pub files: Vec<PathBuf>,
    /// Options from the command line, each as `NAME=VALUE`.
    pub properties: Vec<String>,
    /// Whether an unknown name that begins with `aeron.` or `coracle.` is an error. Otherwise it is
    /// a warning.
    pub is_strict: bool,
}

impl Sources {
    /// The variables of this process that can set options, without files and properties. An empty
    /// variable counts as unset.
    #[must_use]
    pub fn environment() -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let (name, value) = (name.into_string().ok()?, value.into_string().ok()?);
            let is_option = name.starts_with("AERON_") || name.starts_with("CORACLE_");
            (is_option && !value.is_empty()).then_some((name, value))
        });
        Self { variables: variables.collect(), ..Self::default() }
    }
}

/// Where an option was set. Each variant has the text that messages show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The name of an environment variable.
    Variable(String),
    /// `path:line` in the TOML file of a node.
    ConfigurationFile(String),
    /// `path:line` in a property file.
    PropertyFile(String),
    /// A flag on the command line.
    Flag(String),
}

impl Display for Origin {
    fn fmt(&self, target: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Variable(text)
        | Self::ConfigurationFile(text)
        | Self::PropertyFile(text)
        | Self::Flag(text)) = self;
        target.write_str(text)
    }
}

/// One value of an option.
#[derive(Clone, Debug)]
pub(crate) struct GivenOption {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) origin: Origin,
}

impl GivenOption {
    pub(crate) fn new(name: &str, value: &str, origin: Origin) -> Self {
        Self { name: name.trim().to_string(), value: value.trim().to_string(), origin }
    }

    /// Puts the file and the line, or the variable, in front of a message about this option.
    fn with_origin(&self, message: &dyn Display) -> String {
        match &self.origin {
            Origin::Flag(_) => message.to_string(),
            origin => format!("{origin}: {message}"),
        }
    }

    pub(crate) fn error(&self, message: &dyn Display) -> OptionsError {
        OptionsError::Invalid(self.with_origin(message))
    }

    pub(crate) fn warning(&self, message: &dyn Display) -> String {
        format!("warning: {}", self.with_origin(message))
    }
}

/// The options that a program computes from other options. Maps each property name to its value and
/// origin.
pub(crate) type DerivedValues = BTreeMap<&'static str, (String, String)>;

/// The options that a program was given, and the warnings for its user.
#[derive(Debug)]
pub struct GivenOptions {
    /// A later value of an option overrides an earlier one.
    pub(crate) options: Vec<GivenOption>,
    pub(crate) warnings: Vec<String>,
    program: &'static Program,
    /// All options that the program has.
    rows: Vec<OptionRow>,
    is_strict: bool,
}

impl GivenOptions {
    /// Reads the options for a program. `rows` are all options that the program has.
    ///
    /// # Errors
    /// A file cannot be read or parsed, or a property is not written as `NAME=VALUE`.
    pub fn read(
        sources: &Sources,
        program: &'static Program,
        rows: Vec<OptionRow>,
    ) -> Result<Self, OptionsError> {
        let mut options = Vec::new();
        let names = rows.iter().map(|row| row.property).chain(program.unsupported_names());
        // A name may occur twice in `names`. Each variable is removed when it is found, so that it
        // is added only once.
        let mut variables = sources.variables.clone();
        for name in names.chain([PRINT_CONFIGURATION]) {
            if let Some((variable, value)) = variables.remove_entry(&variable_name(name)) {
                options.push(GivenOption::new(name, &value, Origin::Variable(variable)));
            }
        }
        let warnings = variables.keys().filter_map(|variable| {
            let nearest = aeron::misspelled_variable(variable)?;
            Some(format!(
                "warning: the variable {variable} sets no option: did you mean {nearest}?"
            ))
        });
        let warnings = warnings.collect();
        for path in &sources.files {
            options.extend(parse_file(path, &read_file(path)?)?);
        }
        for property in &sources.properties {
            let parts = property.split_once('=');
            let (name, value) =
                parts.ok_or_else(|| NodeOptionsError::Property(property.clone()))?;
            options.push(GivenOption::new(name, value, Origin::Flag("-D".to_string())));
        }
        Ok(Self { options, warnings, program, rows, is_strict: sources.is_strict })
    }

    /// Adds the value of an option that has a flag of its own, such as `--dir`.
    pub fn add(&mut self, name: &str, value: &dyn Display, flag: &str) {
        let origin = Origin::Flag(flag.to_string());
        self.options.push(GivenOption::new(name, &value.to_string(), origin));
    }

    /// Calls `set` with the name and the value of each option. `set` returns
    /// [`SettingError::Unknown`] for an option that the program does not have, which may then cause
    /// a warning.
    ///
    /// # Errors
    /// A value is invalid, or the program refuses an option that it does not have.
    pub fn apply(
        &mut self,
        mut set: impl FnMut(&str, &str) -> Result<(), SettingError>,
    ) -> Result<(), OptionsError> {
        // The last value of each option that the program does not have.
        let mut unsupported = BTreeMap::new();
        let mut warnings = Vec::new();
        for option in &self.options {
            let (name, value) = (option.name.as_str(), option.value.as_str());
            match set(name, value) {
                Ok(()) => warnings.extend(self.warning_about_unit(option)),
                Err(SettingError::Unknown(_)) => {
                    unsupported.insert(name, option);
                }
                // An invalid list of interceptors causes only a warning, because the value may be
                // valid for Aeron's driver, which can load interceptors from a library.
                Err(error) if name == INTERCEPTORS => {
                    warnings.push(option.with_origin(&format!("ignored: {error}")));
                }
                Err(error) => return Err(option.error(&error)),
            }
        }
        for option in unsupported.into_values() {
            warnings.extend(self.warning_about_unsupported(option)?);
        }
        self.warnings.extend(warnings);
        Ok(())
    }

    /// A timeout below 1 ms without a unit was probably meant in milliseconds.
    fn warning_about_unit(&self, option: &GivenOption) -> Option<String> {
        let GivenOption { name, value, .. } = option;
        let row = self.rows.iter().find(|row| row.property == name)?;
        let is_timeout = name.ends_with(".timeout") && row.default.ends_with('s');
        let span: Nanos = parse(row.property, value).ok().filter(|_| is_timeout)?;
        let is_short = (1..1_000_000).contains(&span.0) && value.parse::<u64>().is_ok();
        let text = || format!("{name}={value} is in nanoseconds: write {value}ms or {value}ns");
        is_short.then(|| option.warning(&text()))
    }

    /// The warning about an option that the program does not have, if there is a reason for one.
    fn warning_about_unsupported(
        &self,
        option: &GivenOption,
    ) -> Result<Option<String>, OptionsError> {
        let GivenOption { name, value, .. } = option;
        let treatment = self.program.treatment(name, value);
        let Some(text) = treatment.message(name, value) else { return Ok(None) };
        match treatment {
            Treatment::Refuse(_) => Err(option.error(&text)),
            Treatment::Unknown(_) if self.is_strict => Err(option.error(&text)),
            _ => Ok(Some(option.warning(&text))),
        }
    }

    /// Checks the options of a driver, and adds the warning of `aeron.dir.warn.if.exists`.
    /// Coracle's driver has no threading mode `INVOKER`, so this replaces that mode by `SHARED` and
    /// adds a warning.
    ///
    /// # Errors
    /// The value of an option is not allowed.
    pub fn check_driver(&mut self, config: &mut driver::Config) -> Result<(), OptionsError> {
        // An empty value often comes from an unset shell variable.
        if let Some(option) = self.last("coracle.key.file").filter(|it| it.value.trim().is_empty())
            && matches!(option.origin, Origin::Flag(_))
        {
            return Err(option.error(&"coracle.key.file is empty: for clear text, leave it out"));
        }
        config.check().map_err(|error| match self.last(error.first) {
            Some(option) => {
                option.error(&format!("{}={}: {}", option.name, option.value, error.cause))
            }
            None => OptionsError::Invalid(error.to_string()),
        })?;
        let mode = &mut config.agents.threading_mode;
        mode.make_ascii_uppercase();
        if *mode == "INVOKER" {
            // In this mode of Aeron, the program that embeds the driver runs the agents on one of
            // its own threads.
            self.warnings.push(format!("warning: aeron.threading.mode={mode}: the same as SHARED"));
            *mode = "SHARED".to_string();
        }
        self.warnings.extend(directory_warning(config));
        Ok(())
    }

    /// Removes the warnings that have arisen so far, and returns them. Each is one line.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Whether `aeron.print.configuration` asks the program to print its options at the start.
    #[must_use]
    pub fn is_printed_at_start(&self) -> bool {
        let option = self.last(PRINT_CONFIGURATION);
        option.is_some_and(|option| parse(PRINT_CONFIGURATION, &option.value) == Ok(true))
    }

    /// Returns one line for each option of the program, with its value and its origin. After these
    /// come the options that were given but that the program does not use, if Aeron or Coracle
    /// knows their names. Other properties are left out, because those of an application may be
    /// passwords.
    #[must_use]
    pub fn configuration(&self) -> String {
        self.configuration_with(&DerivedValues::new())
    }

    pub(crate) fn configuration_with(&self, derived: &DerivedValues) -> String {
        let mut text = String::new();
        // An option that was renamed is listed only under its present name.
        for row in &self.rows {
            let given = self.last(row.property).map(|it| (it.value.clone(), it.origin.to_string()));
            let (value, origin) = given
                .or_else(|| derived.get(row.property).cloned())
                .unwrap_or_else(|| (row.default.clone(), "default".to_string()));
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{}={value}  [{origin}]", row.property);
        }
        let mut unused = aeron::known_names();
        unused.retain(|name| *name != PRINT_CONFIGURATION && !self.has(name));
        for GivenOption { name, value, origin } in unused.iter().filter_map(|it| self.last(it)) {
            let _ = writeln!(text, "{name}={value}  [{origin}, not used by this program]");
        }
        text
    }

    /// Whether the program has an option with this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.rows.iter().any(|row| row.property == name)
    }

    /// The last value given for this option, under its present or its former name.
    pub(crate) fn last(&self, name: &str) -> Option<&GivenOption> {
        self.options.iter().rev().find(|option| option.name == name)
    }
}

/// Combines what the parts of a program have returned for one option. The option is unknown only if
/// no part has it.
///
/// # Errors
/// The first error of a part that has the option, or [`SettingError::Unknown`].
pub fn set_in_all(
    name: &str,
    results: impl IntoIterator<Item = Result<(), SettingError>>,
) -> Result<(), SettingError> {
    let is_known = |result: &Result<(), _>| !matches!(result, Err(SettingError::Unknown(_)));
    let known = results.into_iter().filter(is_known).reduce(Result::and);
    known.unwrap_or_else(|| Err(SettingError::Unknown(name.to_string())))
}

/// Combines the options of a program's parts into one list. If several parts have the same option,
/// the list contains that option once.
#[must_use]
pub fn options_of_all(parts: impl IntoIterator<Item = Vec<OptionRow>>) -> Vec<OptionRow> {
    let mut rows: Vec<OptionRow> = Vec::new();
    for row in parts.into_iter().flatten() {
        if rows.iter().all(|earlier| earlier.property != row.property) {
            rows.push(row);
        }
    }
    rows
}

/// Property files in the jar of Aeron. Aeron's scripts name them as if they were in the current
/// directory, because Java programs find them in the jar.
const FILES_IN_JAR: [&str; 5] = [
    "aeron-ipc.properties",
    "aeron-throughput.properties",
    "debug-loss-10.properties",
    "high-stream-count.properties",
    "low-latency.properties",
];

fn hint_for_file(path: &Path, error: &io::Error) -> &'static str {
    let is_in_jar = FILES_IN_JAR.iter().any(|name| path == Path::new(name));
    if is_in_jar && error.kind() == io::ErrorKind::NotFound {
        ": extract this file from Aeron's jar, for example with unzip"
    } else {
        ""
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, OptionsError> {
    let unreadable = |error| OptionsError::Unreadable { path: path.into(), error };
    let bytes = os::read_only::read(path, FILE_LENGTH_MAX + 1).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_LENGTH_MAX {
        return Err(unreadable(io::Error::new(io::ErrorKind::FileTooLarge, "longer than 16 MiB")));
    }
    Ok(bytes)
}

/// The options in a property file with this content.
fn parse_file(path: &Path, bytes: &[u8]) -> Result<Vec<GivenOption>, OptionsError> {
    // The text of the error begins with the number of the line.
    let invalid = |error| OptionsError::Invalid(format!("{}:{error}", path.display()));
    let options = file::parse(bytes).map_err(invalid)?.into_iter().map(|property| {
        let line = format!("{}:{}", path.display(), property.line);
        GivenOption::new(&property.name, &property.value, Origin::PropertyFile(line))
    });
    Ok(options.collect())
}

#[cfg(test)]
mod tests;
