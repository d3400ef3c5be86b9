//! Keeps a copy of the log and of the snapshots of a cluster, as Aeron's `ClusterBackup` does. The
//! members may be those of Coracle or of Aeron.
//!
//! The backup has an archive of its own, and writes a `recording.log` for its copies. So a new
//! member can start from the directories of the backup.
//!
//! ```text
//! backup -- query --> member             where are your log and your newest snapshot?
//! archive of the member -- snapshots --> archive of the backup, by replication
//! archive of the member -- log --------> archive of the backup, up to the commit position
//! container of a member -- files ------> directory of the backup: the feed that a snapshot names
//! ```
//! The copy of the log follows the cluster all the time, from its leader if possible. Queries for
//! new snapshots are repeated after [`Config::interval`]. If a copy fails, the backup takes another
//! member.
//!
//! A standby is a backup that also runs services, which execute the copied log: see
//! [`ClusterBackup::with_services`], and docs/operating/backup.md.

mod attempts;
mod completion;
mod connection;
mod damage;
mod file_lists;
mod file_requests;
mod files;
mod gauges;
mod keep;
mod log_copy;
mod member_list;
mod ownership;
mod plan;
mod pruning;
mod recording_log_sync;
mod replay;
mod round;
mod running;
mod search;
mod service_feed;
mod source_end;
mod tables;
mod term_scan;

use std::io;
use std::path::{Path, PathBuf};

use archive_client::{ArchiveClient, NoCredentials};
use client::{Client, FragmentAssembler, Pending, Subscription};
use consensus::{RecordingId, newest_snapshot};
use runtime::config::Setting as _;
use runtime::event_log::EventLog;
use runtime::files::Files;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};
use wire::position::{Position, StreamId};
use wire::uri::{ChannelUri, UriError, key};

use crate::features::queries::standby::{Admission, StandbyQueries};
use crate::files::identity::CopyIdentity;
use crate::files::recording_log::{RecordingLog, RecordingLogError};
use crate::log::archive::environment::{Cleanup, POLL_INTERVAL};
use crate::transport::authentication::Authenticator;
use crate::transport::room::Room;
pub use gauges::{COMPLETE_TIME_TYPE, ERRORS_TYPE, SOURCE_MEMBER_TYPE, SOURCE_POSITION_TYPE};
pub use keep::{KEEP_FILE_NAME, Keep};
use member_list::MemberList;
pub(crate) use member_list::remove_member_list;
pub use member_list::{MEMBERS_FILE_NAME, STOP_FILE_NAME, read_members};
use ownership::Ownership;
use recording_log_sync::RecordingLogSync;
use running::{Phase, Running, SingleCopy};
use service_feed::{FeedOptions, ServiceFeed};

/// This file is in a cluster directory while `coracle backup restore` fills the directory.
pub const RESTORING_FILE_NAME: &str = "restore.incomplete";

/// Checks that no interrupted restore has left a part of a copy in this cluster directory.
///
/// # Errors
/// One has, or an I/O error.
pub fn check_restore_is_complete(files: &dyn Files, directory: &Path) -> io::Result<()> {
    match files.entry(&directory.join(RESTORING_FILE_NAME))? {
        None => Ok(()),
        Some(_) => Err(io::Error::other(format!(
            "the restore into {} is not complete: repeat `coracle backup restore`",
            directory.display()
        ))),
    }
}

runtime::config! {
    /// Options of a backup, with the names that Aeron's `ClusterBackup` has for them.
    pub struct Config {
        /// Id of the cluster, for the labels of counters.
        cluster_id: i32 = 0, "aeron.cluster.id";
        /// Consensus endpoints of the members, joined by commas: `host:port,...`; required.
        consensus_endpoints: String = String::new(), "aeron.cluster.consensus.endpoints";
        /// Channel, with an endpoint, on which members reply to the backup; required.
        consensus_channel: String = String::new(), "aeron.cluster.consensus.channel";
        /// Stream of queries and replies.
        consensus_stream_id: i32 = 108, "aeron.cluster.consensus.stream.id";
        /// Endpoint on which the backup receives the log: `host:port`; required.
        catchup_endpoint: String = String::new(), "aeron.cluster.backup.catchup.endpoint";
        /// Channel, without an endpoint, on which the backup receives the log.
        catchup_channel: String = String::from("aeron:udp"), "aeron.cluster.backup.catchup.channel";
        /// Stream on which the archives of the members receive requests.
        archive_stream_id: i32 = 10, "aeron.archive.control.stream.id";
        /// Stream of the log.
        log_stream_id: i32 = 100, "aeron.cluster.log.stream.id";
        /// Directory of recording.log.
        directory: PathBuf = PathBuf::from("aeron-cluster"), "aeron.cluster.dir";
        /// How often to ask for new snapshots.
        interval: Nanos = Nanos::from_secs(3_600), "aeron.cluster.backup.interval";
        /// How long to wait for the reply of a member.
        response_timeout: Nanos = Nanos::from_secs(5), "aeron.cluster.backup.response.timeout";
        /// How long a copy may make no progress.
        progress_timeout: Nanos = Nanos::from_secs(10), "aeron.cluster.backup.progress.timeout";
        /// Longest pause after errors. The first pause is 50 ms, and each further error doubles it.
        cool_down: Nanos = Nanos::from_secs(30), "aeron.cluster.backup.cool.down.interval";
        /// How many snapshots to keep, in place of a period. Older ones, and the log before them,
        /// are deleted.
        keep_snapshots: u32 = 0, "coracle.cluster.keep.snapshots";
        /// The period of which each point stays restorable, such as 30d, or all. The copy records
        /// it. If unset, the recorded one applies, and 7d in a new copy.
        keep: Option<Keep> = None, "coracle.cluster.backup.keep";
    }
}

impl Config {
    const fn keeps_period(&self) -> bool {
        matches!(self.keep, Some(Keep::For(_)))
    }

    fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.consensus_endpoints.split(',').map(str::trim).filter(|endpoint| !endpoint.is_empty())
    }

    /// The channel on which members reply. Queries are sent on a channel with the same media and
    /// interface, and with the member's endpoint.
    fn consensus_uri(&self) -> Result<ChannelUri, UriError> {
        ChannelUri::parse(&self.consensus_channel)
    }

    /// The channel of the log, without a session id.
    fn catchup_uri(&self) -> Result<ChannelUri, UriError> {
        let channel = ChannelUri::parse(&self.catchup_channel)?;
        Ok(channel.with(key::ENDPOINT, &self.catchup_endpoint))
    }

    /// Address at which the archives of members reach the backup.
    fn host(&self) -> &str {
        self.catchup_endpoint.rsplit_once(':').map_or("", |(host, _)| host)
    }

    fn check(&self) -> Result<(), LaunchError> {
        if self.endpoints().next().is_none() {
            return Err(LaunchError::Missing("aeron.cluster.consensus.endpoints"));
        }
        let property = "aeron.cluster.consensus.channel";
        let channel =
            self.consensus_uri().map_err(|cause| LaunchError::Channel { property, cause })?;
        if !channel.has(key::ENDPOINT) {
            return Err(LaunchError::NoEndpoint(property));
        }
        let port = self.catchup_endpoint.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        if self.host().is_empty() || port.is_none_or(|port: u16| port == 0) {
            return Err(LaunchError::CatchupEndpoint(self.catchup_endpoint.clone()));
        }
        let property = "aeron.cluster.backup.catchup.channel";
        self.catchup_uri().map(drop).map_err(|cause| LaunchError::Channel { property, cause })
    }
}

/// Receives messages for the operator: which copies were made, and errors after which the backup
/// continues by itself. Other errors, such as a failed change of `recording.log`, end the backup:
/// its agent returns [`Halt::Failed`].
pub type Report = Box<dyn FnMut(&str) + Send>;

/// Why a backup cannot be launched.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// A required option is empty.
    #[error("{0} must be set")]
    Missing(&'static str),
    /// A channel that needs an endpoint has none.
    #[error("{0} must have an endpoint")]
    NoEndpoint(&'static str),
    /// An invalid channel.
    #[error("{property}: {cause}")]
    Channel {
        /// The option.
        property: &'static str,
        /// The parser's error.
        cause: UriError,
    },
    /// The endpoint for the log has no host, or no port.
    #[error("aeron.cluster.backup.catchup.endpoint={0}: expected host:port")]
    CatchupEndpoint(String),
    /// The copy is to delete old points, but its archive does not sync.
    #[error(
        "coracle.cluster.backup.keep: without syncs, a power cut after a deletion could lose the \
         whole copy: keep all, or let the archive sync"
    )]
    Unsynced,
    /// Another process uses the directory.
    #[error("{} is in use by another process", .0.display())]
    Locked(PathBuf),
    /// A member has used the directory. A backup would mix its log with that of the member.
    #[error("{} is the directory of a member: use another one", .0.display())]
    Member(PathBuf),
    /// See [`RecordingLogError`].
    #[error(transparent)]
    RecordingLog(#[from] RecordingLogError),
    /// The directory cannot be read or created.
    #[error("{}: {source}", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// A backup: an agent with its own client of the driver.
pub struct ClusterBackup {
    config: Config,
    archive_config: archive_client::Config,
    /// `None` unless this is a standby.
    services: Option<FeedOptions>,
    admission: Option<Admission>,
    /// See [`ClusterBackup::once`].
    single_copy_timeout: Option<Nanos>,
    /// See [`ClusterBackup::with_damage`].
    suspects: Vec<(RecordingId, Option<Position>)>,
    ports: Ports,
    stage: Stage,
}

enum Stage {
    /// Connects to the driver.
    ConnectingToDriver(Box<(client::Connecting, StartupContext)>),
    /// Connects to the archive of the backup, and opens the stream of replies.
    ConnectingToArchive(Box<ConnectingToArchive>),
    Running(Box<Running>),
    Ended,
}

/// What `launch` has opened.
struct StartupContext {
    members: MemberList,
    recording_log: RecordingLog,
    recording_log_sync: RecordingLogSync,
    identity: CopyIdentity,
    ownership: Ownership,
    report: Report,
    events: EventLog,
}

struct ConnectingToArchive {
    client: Client,
    startup: StartupContext,
    subscribing: Pending<Subscription>,
    replies: Option<Subscription>,
    connecting: archive_client::Connecting,
    archive: Option<ArchiveClient>,
}

/// Opens the directory of the backup, and returns the agent. The agent connects to the driver with
/// the options in `aeron`, and then to an archive with the options in `archive`. That archive must
/// belong to this backup alone.
///
/// The secret in `archive` is also sent to the members and to their archives. `report` receives
/// messages for the operator. This function blocks on file access.
///
/// # Errors
/// See [`LaunchError`].
pub fn launch(
    config: Config,
    aeron: client::Config,
    archive: archive_client::Config,
    mut report: Report,
    ports: &Ports,
    now: Now,
) -> Result<ClusterBackup, LaunchError> {
    config.check()?;
    let directory = config.directory.as_path();
    let failed = |source| LaunchError::Io { path: directory.to_path_buf(), source };
    let mut ownership = Ownership::take(&config, &aeron.directory, ports, now)?;
    let keep = keep::choose(&ports.files, &config).map_err(failed)?;
    if let Some(period @ Keep::For(_)) = keep {
        report(&format!("the copy keeps each point of the last {}", period.show()));
    }
    let has_wal = true;
    let (mut recording_log, mut findings) = RecordingLog::open(&ports.files, directory, has_wal)?;
    // Truncates the file at an incomplete entry, which a crash can leave.
    findings.extend(recording_log.cut().map_err(failed)?);
    for finding in &findings {
        report(finding);
        ownership.mark_file.record_error(now, finding);
    }
    let connecting = Client::connect(aeron, ports, now);
    let startup = StartupContext {
        members: MemberList::open(ports, directory).map_err(failed)?,
        recording_log,
        recording_log_sync: RecordingLogSync::new(ports),
        identity: CopyIdentity::open(ports, directory).map_err(failed)?,
        ownership,
        report,
        events: ports.event_log(),
    };
    Ok(ClusterBackup {
        config: Config { keep, ..config },
        archive_config: archive,
        services: None,
        admission: None,
        single_copy_timeout: None,
        suspects: Vec::new(),
        ports: ports.clone(),
        stage: Stage::ConnectingToDriver(Box::new((connecting, startup))),
    })
}

fn failed(error: impl std::fmt::Display) -> Halt {
    Halt::Failed(error.to_string())
}

impl ClusterBackup {
    /// Makes this backup a standby: it feeds its copy of the log to the containers of services that
    /// use the same driver and archive. The number of services and their channels are taken from
    /// `member`, the options of a cluster member.
    #[must_use]
    pub fn with_services(mut self, member: &crate::options::config::Config) -> Self {
        self.services = Some(FeedOptions {
            cluster_id: member.member.cluster_id,
            service_count: usize::try_from(member.member.service_count).unwrap_or(0),
            channels: member.channels.clone(),
        });
        self
    }

    /// Lets consumers read the feeds of the services at the ingress endpoint of `member`.
    pub fn serve_feed(
        &mut self,
        member: &crate::config::Config,
        authenticator: Box<dyn Authenticator>,
        (ports, driver_directory): (&Ports, &Path),
    ) -> Result<(), crate::config::ConfigError> {
        let (settings, channels) = (member.check()?, member.channels.clone());
        let room = Room::new(&ports.files, driver_directory);
        self.admission = Some(Admission { settings, channels, authenticator, room });
        Ok(())
    }

    /// Lets the agent end with [`Halt::Terminated`] once the copy has all that the leader had
    /// committed after the start. It ends with [`Halt::Failed`] if the members refuse it, if its
    /// attempts keep failing, or if it can copy nothing from a leader for `timeout`.
    #[must_use]
    pub const fn once(mut self, timeout: Nanos) -> Self {
        self.single_copy_timeout = Some(timeout);
        self
    }

    /// Names recordings of the copy, each with a position at which it is damaged, so that the
    /// backup repairs them before it calls the copy complete.
    #[must_use]
    pub fn with_damage(mut self, places: &[(i64, i64)]) -> Self {
        let suspect = |&(id, position)| (RecordingId(id), Some(Position(position)));
        self.suspects = places.iter().map(suspect).collect();
        self
    }

    fn connect_to_driver(
        &mut self,
        mut connecting: Box<(client::Connecting, StartupContext)>,
        now: Now,
    ) -> Result<Work, Halt> {
        let Some(client) = connecting.0.poll(now).map_err(failed)? else {
            let due = connecting.0.next_deadline();
            self.stage = Stage::ConnectingToDriver(connecting);
            return Ok(Work::NONE.due(due));
        };
        let (_, startup) = *connecting;
        let handle = client.handle();
        let stream_id = StreamId(self.config.consensus_stream_id);
        let subscribing = handle.add_subscription(&self.config.consensus_channel, stream_id);
        let (config, credentials) = (self.archive_config.clone(), Box::new(NoCredentials));
        let connecting = ArchiveClient::connect(config, credentials, &handle, now);
        self.stage = Stage::ConnectingToArchive(Box::new(ConnectingToArchive {
            client,
            startup,
            subscribing,
            replies: None,
            connecting: connecting.map_err(failed)?,
            archive: None,
        }));
        Ok(Work::done(1))
    }

    fn connect_to_archive(
        &mut self,
        mut stage: Box<ConnectingToArchive>,
        now: Now,
    ) -> Result<Work, Halt> {
        let work = stage.client.do_work(now).map_err(failed)?;
        if stage.replies.is_none() {
            stage.replies = stage.subscribing.poll().map_err(failed)?;
        }
        if stage.archive.is_none() {
            stage.archive = stage.connecting.poll(now).map_err(failed)?;
        }
        if stage.replies.is_none() || stage.archive.is_none() {
            self.stage = Stage::ConnectingToArchive(stage);
            return Ok(work.due(now.mono + POLL_INTERVAL));
        }
        let ConnectingToArchive {
            client,
            startup,
            replies: Some(replies),
            archive: Some(archive),
            ..
        } = *stage
        else {
            return Err(Halt::Terminated);
        };
        let mut running = self.running(startup, (client, archive, replies), now);
        running.want_files();
        self.stage = Stage::Running(Box::new(running));
        Ok(Work::done(1))
    }

    fn running(
        &mut self,
        startup: StartupContext,
        (client, mut archive, replies): (Client, ArchiveClient, Subscription),
        now: Now,
    ) -> Running {
        let StartupContext {
            members,
            recording_log,
            recording_log_sync,
            identity,
            ownership,
            report,
            events,
        } = startup;
        let earlier_copies = Some(log_copy::find_copies(&mut archive, &self.config));
        let gauges = gauges::initial_counters(&client.handle(), self.config.cluster_id);
        let feed = self.services.clone().map(|options| ServiceFeed::new(options, &client.handle()));
        // A service that loads a damaged snapshot would end the standby, at each start.
        let count = self.services.as_ref().map(|options| options.service_count);
        let loaded = count.and_then(|count| newest_snapshot(&recording_log.snapshots(), count));
        let parts = recording_log.snapshots().into_iter();
        let parts =
            parts.filter(|it| loaded.as_ref().is_some_and(|set| set.position == it.position));
        self.suspects.extend(parts.map(|entry| (entry.recording_id, None)));
        Running {
            files: files::SnapshotFiles::new(&self.ports, feed.is_some()),
            lacks_files: true,
            damage: damage::Damage::new(std::mem::take(&mut self.suspects)),
            completion: completion::Completion::default(),
            queries: self.admission.take().map(|it| StandbyQueries::new(&client.handle(), it)),
            config: self.config.clone(),
            archive_config: self.archive_config.clone(),
            client,
            archive,
            replies,
            assembler: FragmentAssembler::new(),
            recording_log,
            gauges,
            report,
            events,
            recording_log_sync,
            identity,
            earlier_copies,
            has_log: false,
            ownership,
            phase: Phase::Disconnected,
            search: None,
            next_search: now.mono,
            known_session: None,
            single_copy: self.single_copy_timeout.map(|timeout| SingleCopy::new(timeout, now)),
            connection: None,
            cleanup: Cleanup::default(),
            scanned_position: None,
            members,
            feed,
            pruning: pruning::Pruning::default(),
            attempts: attempts::Attempts::new(),
            next_stop_check: now.mono,
        }
    }
}

impl Agent for ClusterBackup {
    fn name(&self) -> &str {
        "cluster-backup"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::ConnectingToDriver(connecting) => self.connect_to_driver(connecting, now),
            Stage::ConnectingToArchive(stage) => self.connect_to_archive(stage, now),
            Stage::Running(mut running) => {
                let work = running.do_work(now);
                // Keeps the backup even after an error, because `on_close` closes it.
                self.stage = Stage::Running(running);
                work
            }
            Stage::Ended => Err(Halt::Terminated),
        }
    }

    fn on_close(&mut self, _now: Now) {
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::ConnectingToDriver(_) | Stage::Ended => {}
            Stage::ConnectingToArchive(mut stage) => stage.client.close(),
            Stage::Running(mut running) => running.close(),
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::cluster::node_state::FILE_NAME as NODE_STATE_FILE;

    use super::*;
    use crate::testing;

    fn config() -> Config {
        Config {
            consensus_endpoints: "a:2, b:2".to_string(),
            consensus_channel: "aeron:udp?endpoint=c:3".to_string(),
            catchup_endpoint: "c:4".to_string(),
            directory: PathBuf::from("/backup"),
            ..Config::default()
        }
    }

    fn launch(config: Config, ports: &Ports) -> Result<ClusterBackup, LaunchError> {
        let (aeron, archive) = (client::Config::default(), archive_client::Config::default());
        super::launch(config, aeron, archive, Box::new(|_| {}), ports, Now::default())
    }

    #[test]
    fn incomplete_options_are_refused() {
        assert_eq!(config().endpoints().collect::<Vec<_>>(), ["a:2", "b:2"]);
        assert_eq!((config().host(), config().check().is_ok()), ("c", true));
        let refused = |change: fn(&mut Config)| {
            let mut config = config();
            change(&mut config);
            config.check().unwrap_err().to_string()
        };
        type Change = fn(&mut Config);
        let cases: [(Change, &str); 4] = [
            (|it| it.consensus_endpoints.clear(), "consensus.endpoints must be set"),
            (|it| it.consensus_channel = "aeron:udp".into(), "channel must have an endpoint"),
            (|it| it.catchup_endpoint = "c:0".into(), "c:0: expected host:port"),
            (|it| it.catchup_endpoint = "c".into(), "c: expected host:port"),
        ];
        for (change, expected) in cases {
            let text = refused(change);
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn a_locked_directory_and_the_directory_of_a_member_are_refused() {
        let (_world, ports) = testing::ports();
        let first = launch(config(), &ports).unwrap();
        assert!(matches!(launch(config(), &ports), Err(LaunchError::Locked(_))));
        drop(first);
        assert!(launch(config(), &ports).is_ok());
        let state = config().directory.join(NODE_STATE_FILE);
        ports.files.create(&state).unwrap();
        assert!(matches!(launch(config(), &ports), Err(LaunchError::Member(_))));
    }
}
