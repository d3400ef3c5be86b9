//! `coracle doctor`: finds out why a node would not start on this host, or would be slow.

mod feed;
mod host;
mod keys;
mod network;
mod storage;

use std::path::PathBuf;

use ::host::monitor::Observer;
use ::host::path_mtu::{self, Finding};
use ::host::properties::Sources;
use cluster::members::{self, ClusterMember};
use cluster::present_members;
use consensus::MemberId;
use coracle::{NodeConfiguration, NodeOptions};
use serde_json::json;

use crate::Failure;
use crate::inspect::log_end;
use crate::terminal::output::{NegativeResult, Report, printable};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The node's configuration file (.toml) and property files. If you give the node's directory
    /// instead, default options are assumed, and ports, host names and the paths to other members
    /// are not checked.
    #[arg(value_name = "FILE", default_value = ".")]
    paths: Vec<PathBuf>,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

/// The result of one check. The text of a warning or a failure also says what to do.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Ok(String),
    /// The node would start, but may be slow or unreliable.
    Warning(String),
    /// The node would not start, or cannot write its files.
    Failure(String),
}

impl Verdict {
    fn name_and_text(&self) -> (&'static str, &str) {
        match self {
            Self::Ok(text) => ("ok", text),
            Self::Warning(text) => ("warning", text),
            Self::Failure(text) => ("failure", text),
        }
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let checks = check_all(arguments);
    Report::print(arguments.json, |report| {
        report.begin_list(&json!({}), "checks")?;
        for (subject, verdict) in &checks {
            let (result, text) = verdict.name_and_text();
            report.item(
                || json!({"subject": subject, "result": result, "text": text}),
                || format!("{result:<8} {subject:<15} {}", printable(text)),
            )?;
        }
        report.end_list("")
    })?;
    let has_failure = checks.iter().any(|(_, verdict)| matches!(verdict, Verdict::Failure(_)));
    if has_failure { Err(NegativeResult.into()) } else { Ok(()) }
}

/// The other members, after all changes that this member has stored.
fn other_members(config: &node::Config) -> Vec<ClusterMember> {
    let member = &config.cluster.member;
    let (configured, own) =
        (members::parse(&member.members).unwrap_or_default(), MemberId(member.member_id));
    let files = std::sync::Arc::new(crate::repair::recordings::ReadOnlyFiles) as _;
    let mut all =
        present_members(&files, &member.directory, own, &configured).unwrap_or(configured);
    all.retain(|it| it.id != own);
    all
}

/// The subject and the verdict of each check.
fn check_all(arguments: &Arguments) -> Vec<(&'static str, Verdict)> {
    let (node, has_files) = match read_config(&arguments.paths) {
        Ok(result) => result,
        Err(error) => return vec![("configuration", Verdict::Failure(error.to_string()))],
    };
    let (is_member, mut config) = (node.standby_of().is_none(), node.config);
    let mut checks = Vec::new();
    if has_files {
        let mut observer = Observer::at_path(&config.cluster.member.directory, None);
        let is_running = observer.status(os::clock::now()).driver.is_running;
        checks.push(("configuration", Verdict::Ok("all options are valid".to_string())));
        checks.extend(::host::exposed_secret(&config).map(|it| ("secret", Verdict::Warning(it))));
        checks.push(("encryption", keys::check(&mut config, is_member)));
        checks.push(("log growth", storage::check_growth(&config)));
        checks.push(("names", network::check_names(&config)));
        checks.push(("ports", network::check_ports(&config, is_running)));
        checks.extend(check_paths(&config).map(|verdict| ("path MTU", verdict)));
    }
    let archive = &config.archive.storage.directory;
    let threshold = u64::try_from(config.archive.storage.low_storage_space_threshold).unwrap_or(0);
    checks.extend([
        ("socket buffers", network::check_socket_buffers(&config)),
        ("shared memory", storage::check_shared_memory(&config)),
        ("file system", storage::check_file_system(archive)),
        ("disk space", storage::check_free_space(archive, threshold)),
        ("disk speed", storage::check_sync_time(archive)),
        ("clock", host::check_clock(&config.cluster.member.directory)),
        ("CPU", host::check_cpu(&config)),
    ]);
    checks.extend(feed::check(&config).map(|verdict| ("feed", verdict)));
    checks
}

fn check_paths(config: &node::Config) -> impl Iterator<Item = Verdict> {
    let log = log_end::read(&config.cluster.member.directory, &config.archive.storage.directory);
    let recorded_mtu = log.ok().flatten().map(|(_, recording)| recording.mtu_length);
    path_mtu::check(config, &other_members(config), recorded_mtu).into_iter().map(|finding| {
        match finding {
            Finding::Carries(text) => Verdict::Ok(text),
            Finding::Drops(text) | Finding::NotChecked(text) => Verdict::Warning(text),
        }
    })
}

/// Reads the node's configuration. Also returns true if `paths` names configuration files, and
/// false if `paths` names the node's directory.
fn read_config(paths: &[PathBuf]) -> Result<(NodeConfiguration, bool), Failure> {
    let is_toml = |path: &&PathBuf| path.extension().is_some_and(|it| it == "toml");
    let (mut flags, mut sources) = (NodeOptions::default(), Sources::environment());
    let file = paths.iter().find(is_toml);
    match paths {
        [directory] if directory.is_dir() => {
            flags.directory = Some(directory.clone());
            flags.member_id = Some(0);
            flags.hosts = Some(vec!["127.0.0.1".to_string()]);
        }
        _ => sources.files = paths.iter().filter(|&path| Some(path) != file).cloned().collect(),
    }
    let has_files = flags.directory.is_none();
    let mut node = NodeConfiguration::read(file.map(PathBuf::as_path), flags, &sources)?;
    node.config.read_secrets(&os::read_only::read)?;
    Ok((node, has_files))
}

/// The trimmed text of a file in `/proc` or `/sys`; `None` if this system does not have the file.
fn read_kernel_file(path: &str) -> Option<String> {
    std::fs::read_to_string(path).ok().map(|text| text.trim().to_string())
}
