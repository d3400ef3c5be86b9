//! Layer 3 of ARCHITECTURE.md: the decisions of a cluster member, without I/O.
//!
//! [`Consensus`], the core, is a state machine that takes inputs and returns actions. It has no
//! clock and no threads, and its random numbers come from a seed, so equal inputs cause equal
//! actions. It uses the protocol of Aeron Cluster. The comments refer to rules such as P1 and H4:
//! docs/internals/election.md lists them.
//!
//! # The contract of the agent
//!
//! The agent is the code that does the I/O for the core: the consensus module in the crate
//! `cluster`.
//!
//! **Duty cycle.** Pass in everything that happened ([`Consensus::handle`]), then one
//! [`Input::Tick`]. Then drain the queues: first [`Consensus::drain_peers`], because it has the
//! records that must be durable before the other queues continue, then
//! [`Consensus::drain_archive`], [`Consensus::drain_services`], [`Consensus::drain_clients`] and
//! [`Consensus::drain_log`]. Then publish role, states, term and commit position of
//! [`Consensus::status`] as counters. Call [`Consensus::poll_event`] every few milliseconds. The
//! monotonic time that you pass in must never decrease; the wall clock may jump in either
//! direction.
//!
//! **Durability.** Answer `BackPressured` to a [`Persist`] action while the agent writes it, and
//! `Done` once it is durable. Later actions of all queues wait for that. Only the record of a
//! snapshot holds up neither heartbeats, nor clients, nor the log.
//!
//! **Start.** Call [`Consensus::new`] with the state in the directory, and [`Consensus::restore`]
//! for each item of the newest snapshot. Each service acknowledges its start with ack id 0, at the
//! position of the snapshot (0 without one); a relevant id of -1 means that the service failed to
//! start. Once all services have started, the module is ACTIVE and the first election begins.
//!
//! **Completion.** Answer `Appended` to a [`LogAction`] once the entry is in the log, and `Done` to
//! a [`Persist`] action once it is durable. Answer `Done` to all other actions as soon as they have
//! begun. These inputs report the results:
//!
//! | action | answered by |
//! |---|---|
//! | [`ArchiveAction::LeaveLog`] | [`ArchiveInput::LogLeft`] |
//! | `CreatePublication` | `PublicationReady` |
//! | `RecordPublication`, `RecordImage` | `RecordingStarted`, then `Input::Recorded` repeatedly |
//! | `StartReplay` | `ImageJoined` |
//! | `OpenLog` live | `ImageJoined` |
//! | `OpenLog` with catch-up | `CatchupReady`; after the leader's replay began, `ImageJoined` |
//! | `Replicate` | `Input::Recorded` repeatedly, then `Replicated` |
//! | `Truncate` | `Truncated` |
//! | any of the above, if it fails | `Failed`; `Lost` if `LeaveLog` fails, or storage is gone |
//! | `TakeSnapshot` | `SnapshotTaken`: also during an election, and also if the snapshot failed |
//! | [`ServiceAction::JoinLog`] | one [`ServiceInput::Ack`] of every service, at `from` |
//! | [`ServiceAction::Terminate`] | the same, at `position` |
//! | [`ClientAction::Connect`] | [`ClientInput::Connected`] or `Unreachable` |
//! | [`ClientAction::Authenticate`] | [`Input::Authenticated`], at any later time |
//!
//! After `LogLeft`, do not pass in `Recorded` for the old log. Do not pass in the results of
//! actions that came before `LeaveLog` either, except for `SnapshotTaken`.
//!
//! Each service numbers its acknowledgements: 0 is for its start. A service must acknowledge every
//! `JoinLog`, even if the log was closed (`LeaveLog`) before the service had an image of it. The
//! core sends the next `JoinLog` only after that.
//!
//! **Reading the log** (replay, catch-up, live): read only up to [`Status::log_limit`], and ask
//! for the limit again after each event. Pass in each event as [`Input::Log`], and all else that is
//! read, such as padding, as [`Input::Consumed`]. Services read up to
//! [`Status::commit_position`]. If the image closes, report [`ArchiveInput::ImageClosed`] once
//! everything within the limit is read.
//!
//! **Ingress**: ask [`Consensus::admit`] about each session message. On `Append`, append header and
//! payload in one offer, and call [`Consensus::appended`] at once. On `Wait`, do not poll ingress
//! now. Pass in all other ingress messages as [`Input::Ingress`]. Append nothing else to the log
//! except the entries that [`Consensus::drain_log`] requests.
//!
//! **Recording**: pass in the id of the log's recording as [`Input::RecordingId`] before
//! the inputs that report positions of that recording.
//!
//! **Peers**: pass in every decoded message of the consensus stream, with three exceptions:
//! messages of other clusters, those of `excluded_members`, and new terms of a leader with an
//! incompatible application version. Some messages carry an [`Introduction`], which identifies the
//! sender's directory: pass that in first, as [`Input::Introduction`].
//!
//! **Progress**: pass in the reports of other members as [`Input::Progress`]. At
//! least once in each heartbeat interval pass in [`Input::Observation`], then call
//! [`Consensus::drain_progress_reports`]. Without these calls a stalled leader keeps its role.
//!
//! **Transfers**: pass in [`Input::TransferRequest`], the messages of members and clients, and
//! the position of the services while [`Status::transfer`] needs it.
//!
//! **Fingerprints**: pass in the votes of this member's services and of other members as
//! [`Input::StateVote`]. The log of an agent that passes in no votes gets no fingerprints.
//!
//! **Holes**: pass in the damaged ranges of the log's recording as [`Input::Holes`], and fetch them
//! from other members as the module [`repair`] allows. An agent that cannot repair passes in
//! [`ArchiveInput::Rotten`] instead, and the member truncates its log.
//!
//! **Clocks**: pass in the reports of other members as [`Input::Clock`]. Every few milliseconds
//! call [`Consensus::poll_clock_report`], and then [`Consensus::announce_time`]. An agent that
//! calls neither gives the log the time of its own wall clock.
//!
//! **Member lists**: pass in the newest list of the log as [`Input::WantedMembers`], also right
//! after the start. Store it before you answer the next [`Persist`] action. An agent that passes in
//! no list keeps the configured members.
//!
//! **Reads**: call [`Consensus::admit_query`] for each query, pass in [`Input::Read`], and call
//! [`Consensus::drain_read_messages`] while [`Status::has_reads`]. A service may answer once it has
//! reached [`Status::read_position`].

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod clock;
mod context;
mod election;
pub mod fingerprints;
mod id;
mod interface;
mod log;
mod machine;
mod membership;
mod read_index;
pub mod repair;
mod snapshot;
mod state;
pub mod storage;
mod transfer;

pub use clock::agreement::ClockVerdict;
pub use context::candidacy::Obstacle;
pub use context::digest::Rename;
pub use context::leadership::Role;
pub use context::progress::{Health, PeerProgress, ProgressRule};
pub use context::{Counters, Halt};
pub use id::{ClusterSessionId, CorrelationId, LeadershipTermId, MemberId, RecordingId, ServiceId};
pub use interface::action::{
    ArchiveAction, ClientAction, ClientNotice, EventCode, LogAction, Outcome, PeerAction, Persist,
    ServiceAction,
};
pub use interface::close_reason::CloseReason;
pub use interface::config::{Config, FormatOptions, Rules, TimeUnit, Timeouts};
pub use interface::election_state::ElectionState;
pub use interface::event::{ClockNotice, Event, SnapshotResult};
pub use interface::input::{
    Admit, ArchiveInput, ClientInput, Control, Ingress, Input, LogEvent, PRINCIPAL_BYTES_MAX,
    ServiceInput, SessionHeader, Verdict,
};
pub use interface::message::{
    AppendPosition, CanvassPosition, CatchupPosition, CommitPosition, NewLeadershipTerm,
    PeerMessage, RequestVote, SnapshotPosition, SnapshotState, StopCatchup, TerminationAck,
    TerminationPosition, Vote,
};
pub use interface::observation::Observation;
pub use interface::transfer_error::TransferError;
pub use log::Loss;
pub use log::term::{Incoherent, TermRecord, TermTable};
pub use machine::Consensus;
pub use machine::status::{
    ControlStatus, MemberStatus, RepairStatus, SessionStatus, SnapshotStatus, Status,
};
pub use membership::change::{ChangeError, MEMBERS_MAX, MemberChange};
pub use membership::identity::{
    IdentityRole, IdentityState, LogClaim, SourceIdentity, excluded_members, next_identity,
};
pub use membership::new_disk::{DirectoryAction, DirectoryFacts, NewDiskCause};
pub use membership::{Incarnation, Introduction, KnownMemberships, Membership, PROPOSED_MAX, Seat};
pub use read_index::ReadTicket;
pub use snapshot::recovery::{Recovery, SnapshotEntry, SnapshotSet, newest_snapshot};
pub use state::control::{ModuleState, Toggle};
pub use state::snapshot::SnapshotItem;
pub use transfer::TransferStatus;
pub use wire::cluster::identity::{Fork, ForkCause, LogId, LogIdentity};
