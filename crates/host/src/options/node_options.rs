//! [`NodeOptions`]: options of a node from a configuration file and from a command line.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use node::settings::BASE_PORT;
use node::{Config, Members, Profile, Settings, SettingsError};
use runtime::config::{Setting, SettingError};
use serde::de::IgnoredAny;
use toml::Spanned;

use super::keys::KEYS;
pub use super::keys::NodeOptions;
use crate::options::node_configuration::run_options::{AUTHORISATION, RunOptions};
use crate::options::properties::aeron::{self, Treatment};
use crate::options::properties::set_in_all;

pub(crate) const MEMBERS: &str = "aeron.cluster.members";
pub(crate) const MEMBER_ID: &str = "aeron.cluster.member.id";
const CLUSTER_ID: &str = "aeron.cluster.id";

/// Aeron's names for the keys `member_id` and `cluster_id`.
pub(crate) const ID_PROPERTIES: [&str; 2] = [MEMBER_ID, CLUSTER_ID];

/// If this is the only service name, the node runs no service.
const NO_SERVICE: &str = "none";

/// Maximum length in bytes of a configuration file.
const LENGTH_MAX: u64 = 1 << 20;

/// Why options are invalid.
#[derive(Debug, thiserror::Error)]
pub enum NodeOptionsError {
    /// The file cannot be read.
    #[error("{}: {error}", path.display())]
    Io {
        /// Path of the configuration file.
        path: PathBuf,
        /// Error of the system.
        error: io::Error,
    },
    /// A line of the file is invalid.
    #[error("{}:{line}: {cause}", path.display())]
    Line {
        /// Path of the configuration file.
        path: PathBuf,
        /// Line number, from 1.
        line: usize,
        /// The invalid key or value, and the expected one.
        cause: String,
    },
    /// An option without a default is missing.
    #[error("{0} must be given")]
    Missing(&'static str),
    /// Both `members` and `hosts` are given.
    #[error("members and hosts are both given: give only one of them")]
    Members,
    /// A property is not written as `NAME=VALUE`.
    #[error("{0}: expected NAME=VALUE")]
    Property(String),
    /// See [`SettingsError`].
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The path of the node's directory cannot be made absolute, or the system does not report the
    /// free space in `/dev/shm`.
    #[error("directory: {0}")]
    Directory(io::Error),
}

/// Names in a TOML table, with their positions in the file.
type SpannedNames = BTreeMap<Spanned<String>, IgnoredAny>;

/// The names of the properties in a file.
#[derive(serde::Deserialize)]
struct PropertyNames {
    #[serde(default)]
    properties: SpannedNames,
}

/// `path:line` of each key and property of a configuration file, by name.
pub(crate) type OriginsByName = BTreeMap<String, String>;

/// Sets a property in the configuration of a node. Also accepts the properties for the member id
/// and the cluster id.
pub(crate) fn set_property(
    config: &mut Config,
    name: &str,
    text: &str,
) -> Result<(), SettingError> {
    if ID_PROPERTIES.contains(&name) {
        config.cluster.set(name, text)
    } else {
        config.set(name, text)
    }
}

/// Checks a property in a configuration file. Unlike a property file, this file has no properties
/// of applications, so every unknown name is an error.
fn check_property(name: &str, text: &str) -> Result<(), String> {
    let in_parts = set_property(&mut Config::default(), name, text);
    match set_in_all(name, [in_parts, RunOptions::default().set(name, text)]) {
        Err(SettingError::Unknown(_)) => match aeron::NODE.strict_treatment(name, text) {
            Treatment::Ignore | Treatment::Warn(_) => Ok(()),
            refused => Err(refused.message(name, text).unwrap_or_default()),
        },
        result => result.map_err(|error| error.to_string()),
    }
}

/// Whether a configuration file may contain this property although [`Config::set`] does not know
/// it.
fn is_outside_config(name: &str, text: &str) -> bool {
    let is_unknown = matches!(Config::default().set(name, text), Err(SettingError::Unknown(_)));
    is_unknown && check_property(name, text).is_ok()
}

impl NodeOptions {
    /// Reads a file.
    ///
    /// # Errors
    /// The file cannot be read, is not TOML, or has an invalid key or value, whose line is
    /// reported.
    pub fn read(path: &Path) -> Result<Self, NodeOptionsError> {
        Ok(Self::read_with_lines(path)?.0)
    }

    pub(crate) fn read_with_lines(path: &Path) -> Result<(Self, OriginsByName), NodeOptionsError> {
        let text = read_text(path);
        let text = text.map_err(|error| NodeOptionsError::Io { path: path.into(), error })?;
        Self::parse_with_lines(&text, path)
    }

    /// Like [`NodeOptions::read`], for a text; `path` is for error messages.
    ///
    /// # Errors
    /// As [`NodeOptions::read`].
    pub fn parse(text: &str, path: &Path) -> Result<Self, NodeOptionsError> {
        Ok(Self::parse_with_lines(text, path)?.0)
    }

    fn parse_with_lines(
        text: &str,
        path: &Path,
    ) -> Result<(Self, OriginsByName), NodeOptionsError> {
        let line_at = |offset| text.bytes().take(offset).filter(|&byte| byte == b'\n').count() + 1;
        let error_in = |line, cause| NodeOptionsError::Line { path: path.into(), line, cause };
        let syntax_error = |error: toml::de::Error| {
            let offset = error.span().map_or(0, |span| span.start);
            error_in(line_at(offset), error.message().replace('\n', "; "))
        };
        let options: Self = toml::from_str(text).map_err(syntax_error)?;
        let keys: SpannedNames = toml::from_str(text).map_err(syntax_error)?;
        let PropertyNames { properties } = toml::from_str(text).map_err(syntax_error)?;
        let names = keys.into_keys().chain(properties.into_keys());
        let lines: BTreeMap<String, usize> =
            names.map(|name| (name.get_ref().clone(), line_at(name.span().start))).collect();
        let line_of = |name: &str| lines.get(name).copied().unwrap_or(1);
        if options.service.is_some() && options.services.is_some() {
            let cause = "service and services are both given: give only one of them";
            return Err(error_in(line_of("services"), cause.to_string()));
        }
        // Checks the properties here, where their lines are known.
        for (name, text) in &options.properties {
            check_property(name, text).map_err(|cause| error_in(line_of(name), cause))?;
        }
        let to_origin = |(name, line)| (name, format!("{}:{line}", path.display()));
        Ok((options, lines.into_iter().map(to_origin).collect()))
    }

    /// Overrides these options with those that are set in `other`. Used for command lines, which
    /// override files.
    ///
    /// If `other` sets `members` or `hosts`, neither of these two keys is kept from `self`. The
    /// same applies to `service` and `services`. The properties of `other` are added to those of
    /// `self`. If a property is in both, the value in `other` is used.
    pub fn override_with(&mut self, other: Self) {
        if other.members.is_some() || other.hosts.is_some() {
            self.members = None;
            self.hosts = None;
        }
        if other.service.is_some() || other.services.is_some() {
            self.service = None;
            self.services = None;
        }
        self.take_given(other);
    }

    /// Adds a property, as `name=value`.
    ///
    /// # Errors
    /// The text does not have this form.
    pub fn add_property(&mut self, property: &str) -> Result<(), NodeOptionsError> {
        let parts = property.split_once('=');
        let (name, value) =
            parts.ok_or_else(|| NodeOptionsError::Property(property.to_string()))?;
        self.properties.push((name.trim().to_string(), value.trim().to_string()));
        Ok(())
    }

    /// The names of the services that the node runs, in the order of their ids. An unnamed service
    /// is listed as an empty string. If `services` is set, `service` has no effect.
    ///
    /// If neither key is set, the node runs one service, or none if its members come from the
    /// property `aeron.cluster.members`.
    #[must_use]
    pub fn service_names(&self) -> Vec<String> {
        let default = if self.has_aeron_defaults() { NO_SERVICE } else { "" };
        let service = || vec![self.service.as_deref().unwrap_or(default).to_string()];
        let names = self.services.clone().unwrap_or_else(service);
        if names == [NO_SERVICE] { Vec::new() } else { names }
    }

    pub(crate) const fn has_members(&self) -> bool {
        self.members.is_some() || self.hosts.is_some()
    }

    /// Whether the keys alone say which member the node is, and where its files are.
    pub(crate) const fn has_directory_id_and_members(&self) -> bool {
        self.directory.is_some() && self.member_id.is_some() && self.has_members()
    }

    /// Whether only `aeron.cluster.members` gives the members, as for Aeron's
    /// `ClusteredMediaDriver`. The node then uses Aeron's defaults for directories, member id,
    /// profile and services.
    pub(crate) fn has_aeron_defaults(&self) -> bool {
        !self.has_members() && self.property(MEMBERS).is_some()
    }

    pub(crate) fn profile_or_default(&self) -> Profile {
        let default = if self.has_aeron_defaults() { Profile::Reference } else { Profile::Safe };
        self.profile.unwrap_or(default)
    }

    /// The last value of this property.
    fn property(&self, name: &str) -> Option<&str> {
        let last = self.properties.iter().rev().find(|(given, _)| given == name);
        last.map(|(_, text)| text.as_str())
    }

    /// Parses the id in the property `name`. Returns `fallback` if that property is not set.
    fn id(&self, name: &'static str, fallback: Option<i32>) -> Result<Option<i32>, SettingsError> {
        let parsed = self.property(name).map(|text| runtime::config::parse(name, text));
        Ok(parsed.transpose()?.or(fallback))
    }

    /// The configuration of all parts of the node. Chooses the driver's directory if none is set.
    ///
    /// The second value is a remark for the user: why the chosen directory is on disk and not in
    /// shared memory. There is no remark if the directory is in shared memory, or if the user has
    /// set the directory.
    ///
    /// # Errors
    /// As [`NodeOptions::settings`]. It also fails if the settings are invalid, if the system does
    /// not report the free space in `/dev/shm`, or if the properties name an authorisation service:
    /// only [`NodeConfiguration`](crate::NodeConfiguration) can apply that.
    pub fn config(&self) -> Result<(Config, Option<String>), NodeOptionsError> {
        if let Some(text) = self.property(AUTHORISATION).filter(|text| !text.is_empty()) {
            let cause = "this program does not support this property: use coracle.cluster.access"
                .to_string();
            let error = SettingError::Invalid { property: AUTHORISATION, text: text.into(), cause };
            return Err(SettingsError::from(error).into());
        }
        let mut settings = self.settings()?;
        let config = settings.config()?;
        if self.property("aeron.dir").is_some() || settings.aeron_directory.is_some() {
            return Ok((config, None));
        }
        let bytes = config.shared_memory();
        let choice =
            node::driver_directory::choose(&os::files::OsFiles, &settings.directory, bytes);
        let choice = choice.map_err(NodeOptionsError::Directory)?;
        settings.aeron_directory = Some(choice.directory);
        Ok((settings.config()?, choice.remark))
    }

    /// The settings of the node. A relative directory is resolved from the working directory.
    ///
    /// The settings lack the idle strategies of `aeron.cluster.idle.strategy` and
    /// `aeron.archive.idle.strategy`, and the authorisation service of the cluster.
    /// [`NodeConfiguration`](crate::NodeConfiguration) applies these.
    ///
    /// # Errors
    /// A required option is missing, `members` and `hosts` are both given, or the directory cannot
    /// be made absolute.
    pub fn settings(&self) -> Result<Settings, NodeOptionsError> {
        let has_aeron_defaults = self.has_aeron_defaults();
        let directory =
            self.directory.as_deref().or_else(|| has_aeron_defaults.then(|| Path::new(".")));
        let directory = directory.ok_or(NodeOptionsError::Missing("directory"))?;
        let directory = std::path::absolute(directory).map_err(NodeOptionsError::Directory)?;
        self.check_paths()?;
        let members = match (&self.members, &self.hosts, self.property(MEMBERS)) {
            (Some(_), Some(_), _) => return Err(NodeOptionsError::Members),
            (Some(members), None, _) => Members::Listed(members.clone()),
            (None, Some(hosts), _) => {
                let base_port = self.base_port.unwrap_or(BASE_PORT);
                Members::Hosts { hosts: hosts.clone(), base_port }
            }
            (None, None, Some(members)) => Members::Listed(members.to_string()),
            (None, None, None) => return Err(NodeOptionsError::Missing("members or hosts")),
        };
        let member_id = self.id(MEMBER_ID, self.member_id)?;
        let member_id = member_id.or_else(|| has_aeron_defaults.then_some(0));
        let member_id = member_id.ok_or(NodeOptionsError::Missing("member_id"))?;
        // The user's own properties come last, so that they override those of the keys.
        let mut properties = self.properties_of_keys(&directory);
        // If the driver's directory is Aeron's default or comes from `aeron.dir`, it is not deleted
        // at shutdown, as in Aeron.
        let is_aerons_default = self.directory.is_none() && self.aeron_directory.is_none();
        if is_aerons_default || self.property("aeron.dir").is_some() {
            properties.push(("aeron.dir.delete.on.shutdown".to_string(), "false".to_string()));
        }
        let user_properties =
            self.properties.iter().filter(|(name, text)| !is_outside_config(name, text));
        properties.extend(user_properties.cloned());
        let shared_directory = self.directory.is_none().then(runtime::config::default_directory);
        let defaults = Settings::new(directory, member_id, members);
        Ok(Settings {
            aeron_directory: self.aeron_directory.clone().or(shared_directory),
            cluster_id: self.id(CLUSTER_ID, self.cluster_id)?.unwrap_or(defaults.cluster_id),
            profile: self.profile_or_default(),
            threads: self.threads.unwrap_or_default(),
            idle: self.idle.unwrap_or_default(),
            term_length: self.term_length,
            services: self.service_names(),
            properties,
            ..defaults
        })
    }

    /// Refuses what a template or a shell should have filled in.
    fn check_paths(&self) -> Result<(), SettingsError> {
        let refuse = |property, path: &Path, cause: &str| {
            let (text, cause) = (path.display().to_string(), cause.to_string());
            Err(SettingError::Invalid { property, text, cause }.into())
        };
        if let Some(path) = self.secret_file.as_ref().filter(|it| it.show().trim().is_empty()) {
            let cause = "expected the path of a file. For a node without a secret, leave it out";
            return refuse("secret_file", path, cause);
        }
        if let Some(path) = self.key_file.as_ref().filter(|it| it.show().trim().is_empty()) {
            return refuse("key_file", path, "expected the path of a file");
        }
        // An earlier version may have made a directory of that name.
        match self.directory.as_ref().filter(|it| it.starts_with("~") && !it.exists()) {
            Some(path) => refuse("directory", path, "only a shell expands ~: give the whole path"),
            None => Ok(()),
        }
    }

    /// Returns properties for the keys and defaults that have no field in [`Settings`].
    /// `directory` is the node's directory, or the working directory if the key `directory` is not
    /// given.
    fn properties_of_keys(&self, directory: &Path) -> Vec<(String, String)> {
        let mut properties = Vec::new();
        if self.directory.is_none() {
            properties.push(("aeron.archive.dir", directory.join("aeron-archive").show()));
            properties.push(("aeron.cluster.dir", directory.join("aeron-cluster").show()));
        }
        for key in KEYS {
            properties.extend(key.sets.iter().filter_map(|&name| Some((name, (key.get)(self)?))));
        }
        properties.into_iter().map(|(name, text)| (name.to_string(), text)).collect()
    }
}

fn read_text(path: &Path) -> io::Result<String> {
    let bytes = os::read_only::read(path, LENGTH_MAX + 1)?;
    if bytes.len() as u64 > LENGTH_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "longer than 1 MiB"));
    }
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "not UTF-8: save it as UTF-8");
    runtime::text::decode(&bytes).map(String::from).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use consensus::TimeUnit;
    use node::{Idle, Threads};

    use super::*;

    const ALL_OPTIONS: &str = r#"
        directory = "/var/lib/orders"
        aeron_directory = "/dev/shm/orders"
        cluster_id = 2
        member_id = 1
        hosts = ["a", "b", "c"]
        base_port = 20000
        profile = "aeron-defaults"
        threads = "dedicated"
        idle = "spin"
        term_length = "1m"
        time_unit = "ns"
        service = "orders"
        secret_file = "/etc/orders.secret"

        [properties]
        "aeron.cluster.session.timeout" = "5s"
        "aeron.cluster.max.sessions" = 50
    "#;

    fn parse(text: &str) -> Result<NodeOptions, NodeOptionsError> {
        NodeOptions::parse(text, Path::new("node.toml"))
    }

    #[test]
    fn a_file_can_set_every_option() {
        let settings = parse(ALL_OPTIONS).unwrap().settings().unwrap();
        assert_eq!(settings.directory, Path::new("/var/lib/orders"));
        assert_eq!(settings.aeron_directory.as_deref(), Some(Path::new("/dev/shm/orders")));
        assert_eq!((settings.cluster_id, settings.member_id), (2, 1));
        let hosts = ["a", "b", "c"].map(str::to_string).to_vec();
        assert_eq!(settings.members, Members::Hosts { hosts, base_port: 20_000 });
        // `Reference` is the variant for the profile `aeron-defaults`.
        assert_eq!(settings.profile, Profile::Reference);
        assert_eq!((settings.threads, settings.idle), (Threads::Dedicated, Idle::Spin));
        assert_eq!(settings.term_length, Some(1 << 20));
        assert_eq!(settings.services, ["orders"]);
        let config = settings.config().unwrap();
        assert_eq!(config.cluster.limits.max_sessions, 50);
        assert_eq!(config.cluster.time_unit, TimeUnit::Nanos);
        assert_eq!(config.archive.access.secret.show(), "/etc/orders.secret");
        assert_eq!(config.cluster_access.secret.show(), "/etc/orders.secret");
    }

    #[test]
    fn an_invalid_key_or_value_is_reported_with_file_line_and_cause() {
        let refused = |text: &str| parse(text).unwrap_err().to_string();
        let unknown = refused("member_id = 1\nmember = 2\n");
        assert!(unknown.starts_with("node.toml:2: unknown field `member`"), "{unknown}");
        let word = refused("\n\nprofile = \"fast\"\n");
        assert_eq!(word, "node.toml:3: fast is not one of safe, aeron-defaults");
        let kind = refused("cluster_id = \"x\"");
        assert!(kind.starts_with("node.toml:1: x: expected"), "{kind}");
        assert!(refused("directory = ").starts_with("node.toml:1: "));
        let property = refused("[properties]\n\"aeron.mtu.length\" = 1408\n\"aeron.no.such\" = 1");
        assert_eq!(property, "node.toml:3: no option is called aeron.no.such");
        let value = refused("[properties]\n\"aeron.mtu.length\" = \"long\"");
        assert!(value.starts_with("node.toml:2: aeron.mtu.length=long: expected"), "{value}");
        let table = refused("[properties]\naeron.mtu.length = 1408");
        assert!(table.contains("aeron: expected a string, a number"), "{table}");
    }

    #[test]
    fn a_command_line_overrides_a_file() {
        let mut options = parse(ALL_OPTIONS).unwrap();
        let mut line = NodeOptions {
            member_id: Some(2),
            members: Some("2,h:1,h:2,h:3,h:0,h:5".to_string()),
            ..NodeOptions::default()
        };
        line.add_property("aeron.cluster.max.sessions = 60").unwrap();
        options.override_with(line);
        let settings = options.settings().unwrap();
        assert_eq!(settings.member_id, 2);
        assert!(matches!(settings.members, Members::Listed(_)));
        let config = settings.config().unwrap();
        assert_eq!(config.cluster.limits.max_sessions, 60);
        assert!(options.add_property("x").is_err());
    }

    #[test]
    fn a_node_runs_one_service_several_or_none() {
        let names = |text: &str| parse(text).unwrap().service_names();
        assert_eq!(names(""), [""]);
        assert_eq!(names("service = \"orders\""), ["orders"]);
        assert_eq!(names("services = [\"orders\", \"prices\"]"), ["orders", "prices"]);
        assert_eq!(names("service = \"none\""), [""; 0]);
        let both = parse("service = \"a\"\nservices = [\"b\"]").unwrap_err().to_string();
        assert!(both.starts_with("node.toml:2: service and services are both given"), "{both}");
        let mut options = parse("services = [\"orders\", \"prices\"]").unwrap();
        options.override_with(parse("service = \"none\"").unwrap());
        assert_eq!(options.service_names(), [""; 0]);
    }

    #[test]
    fn options_of_services_can_be_set_in_a_file() {
        let text = "[properties]\n\"aeron.cluster.app.version\" = 512";
        assert_eq!(parse(text).unwrap().properties.len(), 1);
    }

    #[test]
    fn a_file_may_have_every_property_of_aeron_that_a_node_does_not_refuse() {
        let with = |line: &str| parse(&format!("{ALL_OPTIONS}\n{line}"));
        let lines = "'aeron.cluster.member.id' = 2\n'aeron.cluster.id' = 7\n\
                     'aeron.cluster.idle.strategy' = 'noop'\n'aeron.cluster.file.sync.level' = 1";
        let member = with(lines).unwrap().config().unwrap().0.cluster.member;
        assert_eq!((member.member_id, member.cluster_id), (2, 7));
        let refused = |line| with(line).unwrap_err().to_string();
        assert!(
            refused("'aeron.cluster.authenticator.supplier' = 'x'").contains("loads no classes")
        );
        assert!(refused("'aeron.mtu.lenght' = 1").ends_with("did you mean aeron.mtu.length?"));
        assert!(refused("threads = 'shared'").ends_with("no option is called threads"));
    }

    #[test]
    fn an_authorisation_service_is_not_dropped_silently() {
        let options = parse(&format!("{ALL_OPTIONS}\n'{AUTHORISATION}' = 'DENY_ALL'")).unwrap();
        assert!(options.config().unwrap_err().to_string().contains("does not support"));
    }

    #[test]
    fn missing_and_conflicting_options_are_reported() {
        let error = |text: &str| parse(text).unwrap().settings().unwrap_err().to_string();
        assert_eq!(error(""), "directory must be given");
        assert_eq!(error("directory = \"x\""), "members or hosts must be given");
        assert_eq!(error("directory = \"x\"\nhosts = [\"a\"]"), "member_id must be given");
        let both = "directory = \"x\"\nmember_id = 0\nhosts = [\"a\"]\nmembers = \"\"";
        assert_eq!(error(both), "members and hosts are both given: give only one of them");
        let missing = NodeOptions::read(Path::new("/no/such/node.toml")).unwrap_err();
        assert!(missing.to_string().starts_with("/no/such/node.toml: "));
    }
}
