//! [`NodeConfiguration`]: the options of a node, read from its configuration file, command-line
//! flags, property files and the environment.

pub(crate) mod merged;
mod probe;
pub(crate) mod promotion;
pub(crate) mod run_options;
mod variables;

use std::fmt::Write as _;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use cluster::cluster_backup::Keep;
use cluster::retention::config::BY;
use cluster_service::ClusteredService;
use node::{Config, Profile, Threads};
use runtime::config::OptionRow;

use crate::monitor::{EventFormat, Monitor, MonitorOptions, Observer, Place};
use crate::options::gateway_options::GatewayOptions;
use crate::options::node_options::NodeOptions;
use crate::options::own_name::name_warning;
use crate::options::port_warning::port_warning;
use crate::options::properties::{
    GivenOptions, OptionsError, Sources, aeron, options_of_all, set_in_all,
};
use crate::options::snapshots::{add_defaults, growth_warning};
use crate::run::node_threads::{Node, NodeStartError, add_desk, standby};
use merged::MergedOptions;
use promotion::Promotion;
use run_options::RunOptions;

/// All options of a node, from all sources. docs/reference/options.md says which source overrides
/// which.
#[derive(Debug)]
pub struct NodeConfiguration {
    /// The options of the driver, the archive, the consensus module and the services. A program may
    /// change them before the launch.
    pub config: Config,
    run: RunOptions,
    gateway: GatewayOptions,
    merged: MergedOptions,
}

impl NodeConfiguration {
    /// Reads the options of a node. `file` is its configuration file in TOML, and `flags` has the
    /// keys that are given on the command line.
    ///
    /// # Errors
    /// See [`OptionsError`].
    pub fn read(
        file: Option<&Path>,
        flags: NodeOptions,
        sources: &Sources,
    ) -> Result<Self, OptionsError> {
        Self::from_merged(Self::merge(file, flags, sources)?)
    }

    /// The first half of [`NodeConfiguration::read`], after which the caller may change the keys
    /// (the top-level entries of the configuration file).
    pub(crate) fn merge(
        file: Option<&Path>,
        flags: NodeOptions,
        sources: &Sources,
    ) -> Result<MergedOptions, OptionsError> {
        let given = GivenOptions::read(sources, &aeron::NODE, Self::options())?;
        MergedOptions::new(given, file, flags, |key| format!("--{}", key.replace('_', "-")))
    }

    /// The second half of [`NodeConfiguration::read`].
    pub(crate) fn from_merged(mut merged: MergedOptions) -> Result<Self, OptionsError> {
        let (mut run, mut gateway) = (RunOptions::default(), GatewayOptions::default());
        gateway.listen.clone_from(&merged.options.gateway);
        merged
            .apply(|name, text| set_in_all(name, [run.set(name, text), gateway.set(name, text)]))?;
        merged.choose_threads();
        let config = merged.config()?;
        let shared_idle = merged.threading_option("aeron.shared.idle.strategy");
        if config.threads != Threads::Dedicated && shared_idle.is_some() {
            run.cluster_idle = run.cluster_idle.or(Some(config.driver.agents.shared_idle));
        }
        if let (Some(_), Some(_), Some(option)) = (
            run.authorisation,
            config.cluster_access.access,
            merged.given.last(run_options::AUTHORISATION),
        ) {
            let cause = "coracle.cluster.access is set too: give only one of them";
            return Err(option.error(&format!("{}={}: {cause}", option.name, option.value)));
        }
        // An empty value often comes from an unset shell variable. It must not turn a standby into
        // a member.
        if let (None, Some(option)) = (&run.standby_of, merged.given.last("coracle.standby.of")) {
            return Err(option.error(&format!("{} is empty: expected host:port,...", option.name)));
        }
        merged.given.warnings.extend(port_warning(&config));
        merged
            .given
            .warnings
            .extend(name_warning(&config, run.standby_of.as_deref().unwrap_or("")));
        Ok(Self { config, run, gateway, merged })
    }

    /// All properties of a node with their defaults, ordered by name.
    #[must_use]
    pub fn options() -> Vec<OptionRow> {
        let ids = cluster::config::MemberConfig::options();
        let mut rows = options_of_all([
            Config::options(),
            RunOptions::options(),
            GatewayOptions::options(),
            ids,
        ]);
        rows.sort_by_key(|row| row.property);
        rows
    }

    /// The keys of the configuration file and of the flags together.
    #[must_use]
    pub const fn keys(&self) -> &NodeOptions {
        &self.merged.options
    }

    /// The given properties, with the warnings for the user.
    pub const fn given(&mut self) -> &mut GivenOptions {
        &mut self.merged.given
    }

    /// Returns one line for each option, with its value and its origin.
    #[must_use]
    pub fn text(&self) -> String {
        self.text_for(None)
    }

    /// Like [`NodeConfiguration::text`], if the caller may know whether a service is typed.
    pub(crate) fn text_for(&self, is_typed: Option<bool>) -> String {
        let keys = self.keys();
        let profile = match keys.profile_or_default() {
            Profile::Safe => "safe",
            Profile::Reference => "aeron-defaults",
        };
        let services = self.config.services.iter().map(cluster_service::Config::display_name);
        let services = services.reduce(|all, name| format!("{all},{name}"));
        let mut text = String::new();
        for (key, value) in [
            ("profile", profile),
            ("service", services.as_deref().unwrap_or("none")),
            ("threads", self.config.threads.word()),
            ("idle", self.config.idle.word()),
        ] {
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{key}={value}  [{}]", self.merged.origin_of_key(key));
        }
        let mut derived = self.merged.derived_values(&self.config);
        add_defaults(&mut derived, &self.config.cluster.snapshots, is_typed);
        text + &self.merged.given.configuration_with(&derived)
    }

    /// The consensus endpoints of the cluster's members, if the node is a standby, which copies the
    /// cluster's log without being a member. `--promote` and `--replace` override
    /// `coracle.standby.of`, so that the standby's configuration file can stay as it is.
    #[must_use]
    pub fn standby_of(&self) -> Option<&str> {
        let is_promoted =
            self.run.promotion != Promotion::Off || self.config.cluster.member.replace;
        self.run.standby_of.as_deref().filter(|_| !is_promoted)
    }

    /// Starts the node with these services, one for each of [`NodeOptions::service_names`]. Also
    /// starts its [`Monitor`]. Depending on the options, the node runs as a standby, or promotes a
    /// standby's directory to that of a member: see docs/operating/restore.md.
    ///
    /// # Errors
    /// See [`NodeStartError`].
    pub fn launch(self, services: Vec<Box<dyn ClusteredService>>) -> Result<Node, NodeStartError> {
        self.launch_unless(services, &AtomicBool::new(false))
    }

    /// Like [`NodeConfiguration::launch`]. If `stop` is set during the checks of a promotion or a
    /// replacement, which take seconds, fails without a change.
    ///
    /// # Errors
    /// See [`NodeStartError`].
    pub fn launch_unless(
        mut self,
        mut services: Vec<Box<dyn ClusteredService>>,
        stop: &AtomicBool,
    ) -> Result<Node, NodeStartError> {
        let standby_of = self.standby_of().map(str::to_string);
        let is_chosen = self.keys().snapshot_by.is_some() || self.given().last(BY).is_some();
        let Self { mut config, run, gateway, .. } = self;
        let is_typed = services.iter_mut().any(|it| it.as_managed().is_some());
        if !is_chosen && is_typed {
            config.cluster.snapshots.by = config.cluster.snapshots.default_by;
        }
        // Services in other processes are unknown.
        let are_all_here =
            usize::try_from(config.cluster.member.service_count) == Ok(services.len());
        let known_typed = (is_typed || are_all_here).then_some(is_typed);
        let growth = growth_warning(&config, known_typed, standby_of.is_none());
        config.read_secrets(&os::read_only::read)?;
        exposed_secret(&config).iter().for_each(|warning| standby::report(warning));
        let ports = os::ports(None)?;
        // A promotion and the gateway need the mode. A standby chooses it at its launch.
        if standby_of.is_none() {
            config.choose_encryption(None, &ports).map_err(node::LaunchError::from)?;
        }
        node::config::check_key(&config, standby_of.is_none(), &ports, os::clock::now())
            .map_err(node::LaunchError::from)?;
        let change = match standby_of {
            None => promotion::prepare(&config, run.promotion, stop, standby::report)?,
            Some(_) => None,
        };
        let authenticator = run.authorise(config.cluster_access.authenticator());
        let desk = add_desk(&mut config);
        let observer = Observer::new(Place::of_node(&config));
        let options = MonitorOptions {
            listen: run.monitor_address.clone(),
            event_format: run.event_format,
            event_file: config.events.file.clone(),
            notifies_systemd: true,
        };
        // A standby's file may have the key for the time after its promotion.
        let has_gateway = gateway.listen.is_some() && standby_of.is_none();
        let gateway = has_gateway.then(|| start_gateway(&config, gateway)).transpose()?;
        let directory = config.cluster.member.directory.clone();
        let mut node = match &standby_of {
            Some(members) => {
                Node::launch_standby(config, (members, run.standby_interval), services, &run)?
            }
            None => Node::launch_with(config, services, authenticator, &ports, &run)?,
        };
        // The launch of a new standby has recorded its period.
        let has_period = || matches!(Keep::read(&ports.files, &directory), Ok(Keep::For(_)));
        let growth = growth.filter(|_| standby_of.is_none() || !has_period());
        growth.iter().for_each(|warning| standby::report(warning));
        (node.change, node.gateway) = (change, gateway);
        node.monitor = Some(Monitor::start_with(&observer, &options, desk)?);
        Ok(node)
    }

    /// Text for the first log line: which member or standby the node is, and where its files are.
    pub(crate) fn role_text(&self) -> String {
        let (member, kind) =
            (&self.config.cluster.member, self.standby_of().map_or("member", |_| "standby"));
        format!("{kind} {} in {}", member.member_id, member.directory.display())
    }

    /// The format of the node's events.
    #[must_use]
    pub const fn event_format(&self) -> EventFormat {
        self.run.event_format
    }
}

/// A warning if every user of this host may read or change a secret file of the node.
#[must_use]
pub fn exposed_secret(config: &Config) -> Option<String> {
    use std::os::unix::fs::PermissionsExt as _;
    let files = [&config.archive.access.secret, &config.cluster_access.secret].map(|it| it.file());
    let encryption = &config.driver.encryption;
    let others = [encryption.key_file.as_deref(), encryption.second_secret.file()];
    files.into_iter().chain(others).flatten().find_map(|path| {
        let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o777;
        let path = path.display();
        let text = || {
            format!(
                "secret file {path} has mode {mode:o}, so every user has access: run chmod o= on it"
            )
        };
        (mode & 0o006 != 0).then(text)
    })
}

#[cfg(feature = "gateway")]
fn start_gateway(
    config: &Config,
    options: GatewayOptions,
) -> std::io::Result<Box<dyn Send + Sync>> {
    Ok(Box::new(crate::gateway::Gateway::of_node(config, options)?))
}

#[cfg(not(feature = "gateway"))]
fn start_gateway(_: &Config, _: GatewayOptions) -> std::io::Result<Box<dyn Send + Sync>> {
    Err(std::io::Error::other("this program was built without the feature gateway"))
}

#[cfg(test)]
mod tests;
