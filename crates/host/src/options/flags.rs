//! The command line of a node. `coracle node` and the programs of users both take it from here.

mod keys;

use std::path::{Path, PathBuf};

use runtime::config::OptionRow;

use super::node_options::NodeOptions;
use super::properties::Sources;
use keys::KeyFlags;

/// Options come from the environment (`AERON_TERM_BUFFER_LENGTH=64k`), then from the files, then
/// from `--property`. A later value replaces an earlier one.
#[derive(clap::Args)]
pub struct PropertyFlags {
    /// Set an option, such as aeron.term.buffer.length=64k.
    #[arg(long = "property", short = 'D', value_name = "NAME=VALUE")]
    pub(crate) properties: Vec<String>,
    /// List every option with its default, and exit.
    #[arg(long)]
    pub options: bool,
    /// Print every option with its value and where it was set, and exit.
    #[arg(long)]
    pub print_configuration: bool,
    /// Refuse unknown names that begin with aeron. or coracle., instead of printing a warning.
    #[arg(long)]
    strict: bool,
    /// Property files, as for Aeron: NAME=VALUE on each line. The files may also contain options of
    /// other programs. See docs/reference/options.md.
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

impl PropertyFlags {
    /// Collects the sources of options: these arguments and the environment.
    #[must_use]
    pub fn sources(&self) -> Sources {
        self.add_to(Sources::environment())
    }

    fn add_to(&self, mut sources: Sources) -> Sources {
        sources.files.clone_from(&self.files);
        sources.properties.clone_from(&self.properties);
        sources.is_strict = self.strict;
        sources
    }

    /// The output of `--options`: each option with its default and its documentation.
    #[must_use]
    pub fn list(rows: &[OptionRow]) -> String {
        let text = |it: &OptionRow| {
            format!("{}={}\n    {}\n", it.property, it.default, it.documentation.trim())
        };
        rows.iter().map(text).collect()
    }
}

/// Flags override property files, which override the configuration file. Sizes are written as 64k
/// or 16m.
#[derive(clap::Args)]
pub struct NodeFlags {
    /// Configuration file in TOML; see docs/reference/configuration.md. A file whose name ends with
    /// .toml can also be given as a plain argument, without --config.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyFlags,
    /// Take the place of this member's old machine, which must no longer run. This node sends its
    /// endpoints to the other members: see docs/operating/membership.md.
    #[arg(long)]
    replace: bool,
    /// Make the standby or backup in this directory the only member of a new cluster, after the old
    /// cluster was lost: see docs/operating/restore.md.
    #[arg(long, conflicts_with = "replace")]
    promote: bool,
    /// With --promote: do not check whether the old cluster still answers.
    #[arg(long, requires = "promote")]
    force: bool,
    /// Serve metrics, health checks and a status page at HOST:PORT, or at a port on the loopback
    /// interface; the same as -D coracle.monitor.address=ADDRESS.
    #[arg(long, value_name = "ADDRESS")]
    monitor: Option<String>,
    /// Run as a standby of the cluster with these consensus endpoints: see
    /// docs/operating/standby.md.
    #[arg(long, value_name = "ENDPOINTS", conflicts_with_all = ["replace", "promote"])]
    pub standby: Option<String>,
    /// The flags that other commands have too.
    #[command(flatten)]
    pub properties: PropertyFlags,
}

impl NodeFlags {
    /// The configuration file, the keys that override it, and `environment` with the properties.
    ///
    /// # Errors
    /// There are two configuration files.
    pub fn sources(
        &self,
        environment: Sources,
    ) -> Result<(Option<PathBuf>, NodeOptions, Sources), String> {
        let mut sources = self.properties.add_to(environment);
        let promotion = if self.force { "force" } else { "true" };
        let properties = [
            ("coracle.monitor.address", self.monitor.as_deref()),
            ("coracle.cluster.replace", self.replace.then_some("true")),
            ("coracle.standby.promote", self.promote.then_some(promotion)),
            ("coracle.standby.of", self.standby.as_deref()),
        ];
        let given = properties.into_iter().filter_map(|(name, it)| Some(format!("{name}={}", it?)));
        sources.properties.extend(given);
        let (mut files, property_files): (Vec<_>, _) =
            sources.files.drain(..).partition(|path| has_extension(path, "toml"));
        sources.files = property_files;
        files.extend(self.config.clone());
        if let [first, second, ..] = &files[..] {
            let (first, second) = (first.display(), second.display());
            return Err(format!("{first} and {second}: expected only one configuration file"));
        }
        Ok((files.pop(), self.keys.0.clone(), sources))
    }
}

pub(crate) fn has_extension(path: &Path, expected: &str) -> bool {
    path.extension().is_some_and(|it| it.eq_ignore_ascii_case(expected))
}
