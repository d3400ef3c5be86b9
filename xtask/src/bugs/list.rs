//! The list of known bugs in `xtask/bugs.toml`.

use std::collections::BTreeSet;
use std::path::Path;

use super::BugsError;

/// A known bug.
#[derive(Debug)]
pub(super) struct Bug {
    pub(super) name: String,
    /// What the changed code does wrong.
    pub(super) description: String,
    pub(super) test: SimulationTest,
    /// Number of seeds, or of disk images, within which the test must find the bug.
    pub(super) seeds: u64,
    /// The id of the invariant whose check must find the bug; `None` if any check may.
    pub(super) invariant: Option<String>,
    /// Further options of the program `simulate`.
    pub(super) options: Vec<String>,
    /// Empty if the option `--inject` switches the bug on.
    pub(super) edits: Vec<Edit>,
}

/// The simulation test that must find a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SimulationTest {
    /// Drivers and clients in the simulator.
    Transport,
    /// Whole clusters in the simulator.
    Cluster,
    /// Only the consensus cores.
    Core,
    /// Consensus cores, with corrupt recordings.
    CorruptLogs,
    /// Consensus cores, with replaced disks.
    Disks,
    /// Disk images as a kill or a power cut leaves them.
    CrashImages,
}

/// One change of the source text: `find` is replaced with `replace`. `INJECTED` in the new text
/// stands for the condition that the bug is switched on.
#[derive(Debug)]
pub(super) struct Edit {
    pub(super) file: String,
    pub(super) find: String,
    pub(super) replace: String,
}

impl SimulationTest {
    /// The name of the test in `xtask/bugs.toml`. `transport` and `cluster` are also subcommands of
    /// the program `simulate`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Transport => "transport",
            Self::Cluster => "cluster",
            Self::Core => "core",
            Self::CorruptLogs => "corruption",
            Self::Disks => "disks",
            Self::CrashImages => "crash",
        }
    }

    /// The seed with which the test begins.
    pub(super) const fn first_seed(self) -> u64 {
        match self {
            Self::Transport | Self::Cluster | Self::CrashImages => 1,
            Self::Core | Self::CorruptLogs | Self::Disks => 0,
        }
    }
}

/// Reads the list of known bugs.
pub(super) fn load(path: &Path) -> Result<Vec<Bug>, BugsError> {
    let text = std::fs::read_to_string(path)
        .map_err(|source| BugsError::Io { path: path.display().to_string(), source })?;
    let table: toml::Table =
        text.parse().map_err(|error: toml::de::Error| BugsError::List(error.to_string()))?;
    let bugs =
        tables_of(&table, "bug")?.iter().map(|it| parse_bug(it)).collect::<Result<Vec<_>, _>>()?;
    let names: BTreeSet<_> = bugs.iter().map(|bug| &bug.name).collect();
    if names.len() != bugs.len() {
        return Err(BugsError::List("two bugs have the same name".into()));
    }
    Ok(bugs)
}

fn parse_bug(table: &toml::Table) -> Result<Bug, BugsError> {
    let name = text_of(table, "name")?;
    let test = match &*text_of(table, "test")? {
        "transport" => SimulationTest::Transport,
        "cluster" => SimulationTest::Cluster,
        "core" => SimulationTest::Core,
        "corruption" => SimulationTest::CorruptLogs,
        "disks" => SimulationTest::Disks,
        "crash" => SimulationTest::CrashImages,
        other => return Err(BugsError::List(format!("{name}: test={other}: no such test"))),
    };
    let seeds = table.get("seeds").and_then(toml::Value::as_integer);
    let seeds = seeds.and_then(|it| u64::try_from(it).ok()).filter(|it| *it > 0);
    let seeds = seeds
        .ok_or_else(|| BugsError::List(format!("{name}: seeds: expected a number above 0")))?;
    let edit = |table: &toml::Table| {
        let (file, find) = (text_of(table, "file")?, text_of(table, "find")?);
        Ok(Edit { file, find, replace: text_of(table, "replace")? })
    };
    let options = text_of(table, "options").unwrap_or_default();
    let options: Vec<_> = options.split_whitespace().map(str::to_string).collect();
    let is_injected = options.iter().any(|option| option == "--inject");
    let edits = if is_injected { Vec::new() } else { tables_of(table, "edit")? };
    let edits = edits.into_iter().map(edit).collect::<Result<_, _>>()?;
    let (description, invariant) = (text_of(table, "what")?, text_of(table, "invariant").ok());
    Ok(Bug { name, description, test, seeds, invariant, options, edits })
}

fn tables_of<'a>(table: &'a toml::Table, key: &str) -> Result<Vec<&'a toml::Table>, BugsError> {
    let values = table.get(key).and_then(toml::Value::as_array);
    let tables = values.map(|array| array.iter().filter_map(toml::Value::as_table).collect());
    let tables = tables.filter(|rows: &Vec<_>| !rows.is_empty());
    tables.ok_or_else(|| BugsError::List(format!("{key}: expected a list of tables")))
}

fn text_of(table: &toml::Table, key: &str) -> Result<String, BugsError> {
    let value = table.get(key).and_then(toml::Value::as_str);
    let text = value.ok_or_else(|| BugsError::List(format!("a bug has no text {key}")))?;
    Ok(text.trim_matches('\n').to_string())
}
