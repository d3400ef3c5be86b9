//! Runs your service on several servers, so that it continues when one of them fails. All of them
//! execute the same log of messages, which Raft replicates. Compatible with Aeron 1.47.
//!
//! # A service and its client
//!
//! This program is a member of a cluster. Start it on three hosts, each with a
//! [configuration file](NodeOptions) that has `directory`, `member_id` and `hosts`:
//!
//! ```no_run
//! use coracle::typed::{Client, ClientError, Context, QueryContext, Service, State, Table};
//!
//! #[derive(Default, State)]
//! pub struct Visits(Table<String, u64>);
//!
//! impl Service for Visits {
//!     type Command = String;
//!     type Query = String;
//!     type Answer = u64;
//!
//!     fn execute(&mut self, _: &mut Context<'_, Self>, name: String) -> u64 {
//!         self.0.update_or_default(name, |visits| { *visits += 1; *visits })
//!     }
//!
//!     fn query(&self, _: &QueryContext<'_>, name: String) -> u64 {
//!         self.0.get(&name).copied().unwrap_or(0)
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     coracle::typed::run::<Visits>()
//! }
//!
//! // A client finds the leader, and the next one after a failure. Each command is executed once.
//! fn visit() -> Result<u64, ClientError> {
//!     Client::<Visits>::connect("host1,host2,host3")?.execute(&"world".into())
//! }
//! ```
//!
//! # What you need
//!
//! | to | use |
//! |---|---|
//! | write a service and its client | [`typed`] |
//! | handle the bytes yourself | [`service::ClusteredService`], and the rest of [`service`] |
//! | test it on a simulated cluster under faults | the module `testkit` |
//! | run it | [`run_service`], [`run_services`] or [`ServiceProgram`] as `main`; [`run_service_container`] beside a node in another process |
//! | embed a node in a larger program | [`NodeConfiguration`], [`Node`], [`ServiceContainer`]. Its events go to `tracing` |
//! | send requests and queries, blocking or async | [`ClusterConnection`], [`ConnectOptions`]; [`ClusterSession`] for a plain session as in Aeron |
//! | watch and control a member | [`monitor`], [`cluster_control`] |
//! | publish and subscribe without a cluster | [`Driver`], [`Client`], [`prelude`] |
//! | record and replay streams | [`Archive`], [`ArchiveSession`] |
//!
//! The other modules have the options and clients of single parts, such as [`driver::Config`]. The
//! crates `coracle-*` from which they come are internal: depend only on this one.
//!
//! # Cargo features
//!
//! | feature | adds |
//! |---|---|
//! | `gateway`, the default | the module `gateway`: HTTP, WebSocket and TLS |
//! | `testkit` | the module `testkit`, for `[dev-dependencies]` |
//!
//! A program that is only a client can depend on `coracle-connection` instead, which is
//! [`connection`] alone.

// Layer 7 of ARCHITECTURE.md: the public API. It lists what the manual shows, and the types that
// those signatures need.

#![forbid(unsafe_code)]

pub mod typed;

#[doc(inline)]
pub use ::cluster_client::{FeedError, FeedEvent, FeedPlace, TableCopy};
#[doc(inline)]
pub use ::driver::config::Encryption;
#[doc(inline)]
pub use coracle_connection as connection;
#[doc(inline)]
pub use coracle_connection::{
    ClusterConnection, ConnectOptions, ConnectionError, FeedSubscription, ReportCursor,
    SubscribeOptions,
};
#[doc(inline)]
pub use host::{
    Archive, ArchiveSession, ArchiveSessionError, ArchiveStartError, ArchiveThreadOptions, Client,
    ClientStartError, ClusterSession, ClusterSessionError, Driver, DriverStartError, Node,
    NodeConfiguration, NodeOptions, NodeOptionsError, NodeStartError, ServiceContainer,
    ServiceProgram, ServiceStartError, Wait, run_service, run_service_container, run_services,
};
#[cfg(feature = "testkit")]
#[doc(inline)]
pub use service_test as testkit;

/// Everything that is needed to write a service.
pub mod service {
    pub use cluster_service::cluster::GaugeId;
    pub use cluster_service::deduplication::RestoreError;
    pub use cluster_service::requests::MessageTooLong;
    pub use cluster_service::snapshot::{InvalidRecord, encode_words, split_words};
    pub use cluster_service::{
        Admission, CloseReason, Cluster, ClusterSessionId, ClusteredService, Deduplication,
        DeduplicationLimits, EventTooLong, LeadershipTerm, MessageClaim, Outbox, OutboxError,
        OutboxLimits, Payload, Query, QueryError, Role, SendError, SnapshotWriter, StateHasher,
        Step, TimeUnit, TimerId, Timers,
    };
    pub use runtime::{Nanos, Now, Work};
}

/// What most programs need, such as this one, which publishes and subscribes:
///
/// ```no_run
/// use coracle::prelude::*;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let driver = Driver::launch(coracle::driver::Config::default())?;
/// let client = Client::connect(coracle::client::Config::default())?;
/// let mut subscription = client.add_subscription("aeron:ipc", StreamId(10)).wait()?;
/// let publication = client.add_publication("aeron:ipc", StreamId(10)).wait()?;
/// match publication.offer(b"hello") {
///     Ok(position) => println!("the stream is at {}", position.0),
///     Err(OfferError::BackPressured | OfferError::AdminAction) => println!("offer again"),
///     Err(error) => return Err(error.into()),
/// }
/// subscription.poll(10, |fragment| println!("{:?}", fragment.payload()));
/// client.close();
/// driver.close()?;
/// # Ok(())
/// # }
/// ```
pub mod prelude {
    #[doc(no_inline)]
    pub use crate::service::ClusteredService;
    #[doc(no_inline)]
    pub use crate::{Client, ClusterConnection, Driver, Wait};
    pub use client::{
        Action, AddError, ClientEvent, ExclusivePublication, Fragment, FragmentAssembler, Image,
        ImageEvent, OfferError, Pending, Publication, Subscription,
    };
    pub use wire::position::{Position, SessionId, StreamId};
}

/// The options of an [`Archive`], and the check of its clients.
pub mod archive {
    pub use archive::{AllowAll, Authenticator, Config, LaunchError, Verdict};

    /// The groups of options in [`Config`].
    pub mod config {
        pub use archive::config::{
            AccessConfig, ControlConfig, EventsConfig, LimitsConfig, StorageConfig, SyncLevel,
        };
    }
}

/// Records and replays streams without blocking: see docs/clients/recording.md.
pub mod archive_client {
    pub use archive_client::{
        ArchiveClient, ArchiveError, ArchiveErrorCode, Config, ConnectError, Connecting,
        Credentials, Disconnected, FixedCredentials, FromAnswer, MergeError, MergeParameters,
        NoCredentials, PersistentParameters, PersistentSubscription, PersistentSubscriptionError,
        PersistentSubscriptionEvent, Recording, RecordingEvent, RecordingEvents, RecordingMatch,
        RecordingPosition, RecordingSignal, RecordingSignalEvent, RecordingSubscription,
        ReplayLength, ReplayMerge, ReplayParameters, ReplaySession, ReplicationParameters, Request,
        RequestError, ResponseReplay, ResponseReplayError, SourceLocation, StartPosition,
    };
}

/// Publications, subscriptions and counters of a media driver.
pub mod client {
    pub use client::{
        Action, AddError, Block, ChannelStatus, Claim, Client, ClientError, ClientEvent, ClientId,
        Config, ConnectError, Connecting, CorrelationId, Counter, CounterId, CounterReader,
        CounterTypeId, CountersReader, DriverState, ErrorCode, ExclusivePublication, Fragment,
        FragmentAssembler, Handle, Header, Image, ImageEvent, OfferError, Pending, Publication,
        Subscription,
    };
}

/// The consensus module of a node.
pub mod cluster {
    /// Decides which clients get a session: see [`Node::launch_on`](crate::Node::launch_on).
    pub mod authentication {
        pub use cluster::authentication::{
            AcceptAll, AccessConfig, Authenticator, MemberAccess, Verdict,
        };
    }

    /// The options of the consensus module.
    pub mod config {
        pub use cluster::config::{
            ChannelsConfig, Config, LimitsConfig, MemberConfig, TimeoutsConfig,
        };
    }
}

/// Clients of a cluster that the caller polls: see docs/bytes/polling.md.
pub mod cluster_client {
    pub use cluster_client::{
        AdminResponseCode, ClusterClient, Config, Credentials, EgressEvent, ExactlyOnce,
        ExactlyOnceError, ExactlyOnceEvent, ExactlyOnceOptions, FixedCredentials, IngressClaim,
        LogIdentity, NoCredentials, OfferError, QueryAnswer, QueryClient, QueryFailure,
        QueryOptions, SessionError, SnapshotAnswer, SubmitError,
    };

    /// Numbers messages as [`ExactlyOnce`] does, without a session.
    pub mod numbered {
        pub use cluster_client::numbered::{Answer, Earlier, Numbered, TooLongAnswer, WindowFull};
    }

    /// Receives the reports of a service: see docs/bytes/reports.md.
    pub mod reports {
        pub use cluster_client::reports::{
            InvalidCursor, ReportCursor, ReportError, ReportEvent, ReportReceiver,
        };
    }
}

/// Requests of an operator to a member on this host: see docs/operating/control.md.
pub mod cluster_control {
    pub use host::cluster_control::{ClusterControl, RequestError};
}

/// The options of a [`ServiceContainer`], and tests of a service without a cluster.
pub mod cluster_service {
    pub use cluster_service::Config;

    /// Calls a service as a cluster would: see docs/bytes/testing.md.
    pub mod testing {
        pub use cluster_service::snapshot::PendingSnapshot;
        pub use cluster_service::testing::TestCluster;
    }
}

/// The values that [`cluster_control`] and [`cluster::authentication`] take and return.
pub mod consensus {
    pub use consensus::{ClusterSessionId, MemberId, TimeUnit, Toggle, TransferError};
}

/// The options of a [`Driver`], and its agents for your own threads.
pub mod driver {
    pub use driver::{Config, DriverAgents, LaunchError, launch};

    /// The groups of options in [`Config`].
    pub mod config {
        pub use driver::config::{
            AgentConfig, BufferConfig, ConfigError, DirectoryConfig, EncryptionConfig, FlowConfig,
            InterceptorConfig, LossConfig, ResolverConfig, SocketConfig, SubscriptionConfig,
            TermConfig, ThreadConfig, TimeoutConfig, UntetheredConfig,
        };
    }
}

/// Serves a cluster over HTTP and WebSocket: see docs/operating/gateway.md.
#[cfg(feature = "gateway")]
pub mod gateway {
    pub use host::gateway::{Gateway, GatewayOptions};
}

/// Logs the events of a member, and serves its metrics, health checks and status page: see
/// docs/operating/monitoring.md.
pub mod monitor {
    pub use host::monitor::{
        ArchiveStatus, BackupStatus, ClusterState, CommitLatency, Condition, ConsensusStatus,
        DriverStatus, EncryptionStatus, EventFormat, FeedStatus, Follower, Join, ListenAddress,
        MemberStatus, MemoryStatus, Monitor, MonitorOptions, Observer, Peer, Phase, Place,
        Progress, ServiceState, ServiceStatus, Stall, Status, Summary, TableStatus, UploadStatus,
    };
}

/// The options of a [`Node`], for a program that sets them in its code.
pub mod node {
    pub use node::{
        Config, Idle, LaunchError, Members, Node, Profile, Settings, SettingsError, Threads,
    };

    /// A standby that the caller steps: see docs/operating/standby.md.
    pub mod standby {
        pub use cluster::cluster_backup::Report;
        pub use node::standby::{StandbyLaunchError, launch};
    }
}

/// The operating system, for programs that poll.
pub mod os {
    pub use os::ports;

    /// The time that clients and agents take as `now`.
    pub mod clock {
        pub use os::clock::{now, now_mono};
    }

    /// SIGINT and SIGTERM.
    pub mod signal {
        pub use os::signal::termination;
    }

    /// Pauses between polls.
    pub mod thread {
        pub use os::thread::sleep;
    }
}

/// Where [`NodeConfiguration`] reads options: see docs/reference/options.md.
pub mod properties {
    pub use host::properties::{GivenOptions, OptionsError, Sources};
}

/// Answers `coracle replay` in a program with a `main` function of its own: see
/// docs/services/replay.md.
pub mod replay {
    pub use host::replay::{is_requested, serve};
}

/// Times, and the agents that the caller steps.
pub mod runtime {
    pub use runtime::{Agent, EpochNanos, Halt, Nanos, Now, Ports, Work};

    /// Options by their property names.
    pub mod config {
        pub use runtime::config::{InvalidValue, OptionRow, SettingError};
    }

    /// The key with which a client has connected.
    pub mod identity {
        pub use runtime::identity::{Identity, Role};
    }

    /// What a thread does without work.
    pub mod idle {
        pub use runtime::idle::IdleStrategy;
    }

    /// The secret of a cluster, in options.
    pub mod secret {
        pub use runtime::secret::Secret;
    }
}

/// Values that travel between processes.
pub mod wire {
    /// The headers of numbered messages: see docs/concepts/exactly-once.md.
    pub mod numbered {
        pub use wire::numbered::{Marked, OpenEpoch, RequestHeader};
    }

    /// Places in a stream.
    pub mod position {
        pub use wire::position::{Position, SessionId, StreamId, TermId};
    }

    /// The addresses of streams.
    pub mod uri {
        pub use wire::uri::{ChannelUri, UriError};
    }
}
