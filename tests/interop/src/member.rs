//! Runs parts of a Coracle node, if the first argument of this program is `--member`. Otherwise the
//! program runs the tests. A test starts the program again in this role, as a separate process that
//! it can kill.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::authentication::{AcceptAll, AccessConfig, Authenticator};
use cluster::cluster_backup;
use cluster_service::Container;
use consensus::TimeUnit;
use node::{Members, Settings};
use runtime::agent::Together;
use runtime::idle::IdleStrategy;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

use crate::echo::Echo;

/// The first argument of a process with this role.
pub(crate) const ARGUMENT: &str = "--member";

/// Length in bytes of terms and of segment files.
const TERM_LENGTH: i32 = 1 << 20;

/// Runs the parts of a node that the arguments (`name=value`) select, until standard input ends.
/// Arguments whose names begin with `aeron.` are options of the consensus module.
pub(crate) fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    match launch_parts(arguments).and_then(serve) {
        Ok(()) => ExitCode::SUCCESS,
        Err(cause) => {
            eprintln!("member: {cause}");
            ExitCode::FAILURE
        }
    }
}

fn serve((agents, ports): (Vec<Box<dyn Agent>>, Ports)) -> Result<(), String> {
    println!("READY");
    let stop = Arc::new(AtomicBool::new(false));
    let stop_flag = Arc::clone(&stop);
    #[allow(clippy::disallowed_methods)] // This thread only waits for the end of the input.
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        stop_flag.store(true, Ordering::Release);
    });
    let agent = Box::new(Together::new("member", agents));
    let idle = IdleStrategy::Wait { yields: 10, span_max: Nanos::from_millis(1) };
    match os::thread::run(agent, idle, ports.network.as_ref(), &stop) {
        Halt::Terminated => Ok(()),
        failed => Err(failed.to_string()),
    }
}

/// Wraps an agent: if the agent fails, its name is added to the cause.
struct NamedAgent(Box<dyn Agent>);

impl Agent for NamedAgent {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        self.0.on_start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        self.0.do_work(now).map_err(|halt| match halt {
            Halt::Failed(cause) => Halt::Failed(format!("{}: {cause}", self.0.name())),
            other => other,
        })
    }

    fn on_close(&mut self, now: Now) {
        self.0.on_close(now);
    }
}

/// The arguments of a member.
struct Options(BTreeMap<String, String>);

impl Options {
    fn text(&self, name: &str) -> Result<&str, String> {
        self.0.get(name).map(String::as_str).ok_or_else(|| format!("{name}: missing argument"))
    }

    fn path(&self, name: &str) -> Result<PathBuf, String> {
        self.text(name).map(PathBuf::from)
    }

    fn client(&self) -> Result<client::Config, String> {
        Ok(client::Config { directory: self.path("aeron")?, ..Default::default() })
    }

    fn driver(&self) -> Result<driver::Config, String> {
        let mut config = driver::Config::at(self.path("aeron")?);
        config.terms.term_length = TERM_LENGTH;
        config.terms.ipc_term_length = TERM_LENGTH;
        if let Ok(keys) = self.path("keys") {
            let (id, exempt) = (
                self.text("aeron.cluster.member.id")?,
                self.text("exempt-hosts").unwrap_or_default(),
            );
            config.encryption.key_file = Some(keys.join(format!("member-{id}.key")));
            config.set("coracle.encryption.exempt.hosts", exempt).map_err(|it| it.to_string())?;
        }
        Ok(config)
    }

    fn archive(&self) -> Result<archive::Config, String> {
        let mut config = archive::Config::default();
        config.storage.directory = self.path("home")?.join("archive");
        config.storage.segment_file_length = TERM_LENGTH;
        config.control.channel = self.text("control")?.to_string();
        config.control.replication_channel = "aeron:udp?endpoint=127.0.0.1:0".to_string();
        Ok(config)
    }

    fn module(&self) -> Result<cluster::config::Config, String> {
        let mut config = cluster::config::Config::default();
        config.member.directory = self.path("home")?.join("cluster");
        config.channels.replication_channel = "aeron:udp?endpoint=127.0.0.1:0".to_string();
        for (name, value) in self.0.iter().filter(|(name, _)| name.starts_with("aeron.")) {
            config.set(name, value).map_err(|error| error.to_string())?;
        }
        if self.text("time-unit") == Ok("nanoseconds") {
            config.time_unit = TimeUnit::Nanos;
        }
        Ok(config)
    }

    /// Demands the secret in the argument `secret`, if there is one, except from the members in
    /// `exempt`.
    fn authenticator(&self) -> Result<Box<dyn Authenticator>, String> {
        let secret = archive_client::Secret::new(self.text("secret").unwrap_or_default());
        let mut access = AccessConfig { secret, ..AccessConfig::default() };
        let exempt = self.text("exempt").unwrap_or_default();
        access.set("coracle.cluster.secret.exempt.members", exempt).map_err(|it| it.to_string())?;
        Ok(access.authenticator())
    }

    /// Options of a backup of the cluster whose members have the endpoints in `consensus`.
    fn backup(&self) -> Result<cluster_backup::Config, String> {
        Ok(cluster_backup::Config {
            consensus_endpoints: self.text("consensus")?.to_string(),
            consensus_channel: format!("aeron:udp?endpoint={}", self.text("replies")?),
            catchup_endpoint: self.text("log")?.to_string(),
            directory: self.path("home")?.join("cluster"),
            interval: Nanos::from_secs(1),
            cool_down: Nanos::from_secs(1),
            ..Default::default()
        })
    }

    /// Options of a whole node, whose service runs in another process.
    fn node(&self) -> Result<node::Config, String> {
        let members = Members::Listed(self.text("aeron.cluster.members")?.to_string());
        let member_id = self.text("aeron.cluster.member.id")?;
        let member_id = member_id.parse().map_err(|_| format!("invalid member id {member_id}"))?;
        let settings = Settings {
            aeron_directory: Some(self.path("aeron")?),
            term_length: Some(TERM_LENGTH),
            services: Vec::new(),
            ..Settings::new(self.path("home")?, member_id, members)
        };
        settings.config().map_err(|error| error.to_string())
    }

    fn container(&self) -> Result<cluster_service::Config, String> {
        let directory = self.path("home")?.join("cluster");
        Ok(cluster_service::Config { directory, ..Default::default() })
    }
}

/// Launches the parts in the argument `parts`, in their order.
fn launch_parts(
    arguments: impl Iterator<Item = String>,
) -> Result<(Vec<Box<dyn Agent>>, Ports), String> {
    let mut options = BTreeMap::new();
    for argument in arguments {
        let (name, value) = argument.split_once('=').ok_or("expected name=value")?;
        options.insert(name.to_string(), value.to_string());
    }
    let options = Options(options);
    let ports = os::ports(None).map_err(|error| error.to_string())?;
    let mut agents = Vec::new();
    for part in options.text("parts")?.split(',') {
        let agent = options.launch(part, &ports).map_err(|cause| format!("{part}: {cause}"))?;
        agents.push(Box::new(NamedAgent(agent)) as _);
    }
    Ok((agents, ports))
}

impl Options {
    fn launch(&self, part: &str, ports: &Ports) -> Result<Box<dyn Agent>, String> {
        let now = os::clock::now();
        let client = self.client()?;
        match part {
            "driver" => {
                let agents = driver::launch(self.driver()?, ports, now);
                agents.map(|agents| Box::new(agents.together()) as _).map_err(|it| it.to_string())
            }
            "node" => {
                let accept = Box::new(AcceptAll);
                let agents = node::launch(self.node()?, Vec::new(), accept, ports, now);
                agents.map(|agents| Box::new(agents.together()) as _).map_err(|it| it.to_string())
            }
            "archive" => {
                let allow = Box::new(archive::AllowAll);
                let archive = archive::launch(self.archive()?, client, allow, ports, now);
                archive.map(|it| Box::new(it) as _).map_err(|it| it.to_string())
            }
            "module" => {
                let authenticator = self.authenticator()?;
                let archive = archive_client::Config::default();
                let config = self.module()?;
                let module = cluster::launch(config, client, archive, authenticator, ports, now);
                module.map(|it| Box::new(it) as _).map_err(|it| it.to_string())
            }
            "container" => {
                let service = Box::new(Echo::default());
                let container = Container::launch(self.container()?, client, service, ports, now);
                container.map(|it| Box::new(it) as _).map_err(|it| it.to_string())
            }
            "backup" => {
                let archive = archive_client::Config::default();
                let report = Box::new(|text: &str| eprintln!("backup: {text}"));
                let config = self.backup()?;
                let backup = cluster_backup::launch(config, client, archive, report, ports, now);
                backup.map(|it| Box::new(it) as _).map_err(|it| it.to_string())
            }
            _ => Err("no such part of a node".to_string()),
        }
    }
}
