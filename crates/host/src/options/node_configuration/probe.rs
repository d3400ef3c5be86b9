//! Finds out which members run, and which log they have, before a node starts.

use std::io;

use client::{AddError, Publication};
use cluster::identity::IdentityQuery;
use cluster::members::ClusterMember;
use consensus::LogIdentity;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::files::Files as _;
use wire::position::StreamId;

use crate::inspect::directory::encryption_errors;
use crate::{Client, Driver, Wait as _};

/// A member counts as lost if it does not answer within this time.
const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(3);
const POLL_INTERVAL: Nanos = Nanos::from_millis(20);

/// A client of a separate driver, because a standby may still be using its own.
pub(super) struct Probe<'a> {
    client: Client,
    config: &'a node::Config,
    stream_id: StreamId,
}

impl<'a> Probe<'a> {
    /// Calls `check` with a probe that exists only meanwhile.
    pub(super) fn run(
        config: &'a node::Config,
        check: impl FnOnce(&Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let path = config.cluster.member.directory.join("probe-driver");
        // An interrupted command may have left the directory.
        let _ = OsFiles.remove_tree(&path);
        let encryption = config.driver.encryption.clone();
        let options = driver::Config { encryption, ..driver::Config::small(&path) };
        let driver = Driver::launch(options).map_err(io::Error::other)?;
        let stream_id = StreamId(config.cluster.channels.consensus_stream_id);
        let options = client::Config { directory: path.clone(), ..client::Config::default() };
        let client = Client::connect(options).map_err(io::Error::other);
        let result = client.and_then(|client| check(&Self { client, config, stream_id }));
        // A member that refuses this node's key looks like one that is lost.
        let result = encryption_errors(&path).map_or(result, |errors| {
            Err(io::Error::other(format!("a member runs, but cannot be asked: {errors}")))
        });
        drop(driver);
        // The driver may have removed its directory itself.
        let _ = OsFiles.remove_tree(&path);
        result
    }

    /// Returns those of `members` on whose consensus endpoint a process listens. This needs neither
    /// a leader nor the cluster's secret. Returns early once `is_decided` accepts them.
    pub(super) fn find_reachable<'m>(
        &self,
        members: &'m [ClusterMember],
        is_decided: impl Fn(&[&ClusterMember]) -> bool,
    ) -> Vec<&'m ClusterMember> {
        let add = |member: &ClusterMember| -> Result<Publication, AddError> {
            self.client.add_publication(&channel(&member.consensus), self.stream_id).wait()
        };
        // A member whose name does not resolve any more counts as lost.
        let publications: Vec<_> =
            members.iter().filter_map(|it| Some((it, add(it).ok()?))).collect();
        let deadline = os::clock::now().mono + ANSWER_TIMEOUT;
        loop {
            let connected = publications.iter().filter(|(_, it)| it.is_connected());
            let found: Vec<_> = connected.map(|(member, _)| *member).collect();
            let is_over = found.len() == publications.len() || os::clock::now().mono >= deadline;
            if is_over || is_decided(&found) {
                return found;
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The identity of the log of these members; `None` if none names one in time, or once
    /// `is_stopped`. They answer at a free port on the host of `own`.
    pub(super) fn find_identity(
        &self,
        (own, members): (&ClusterMember, &[ClusterMember]),
        is_stopped: impl Fn() -> bool,
    ) -> Option<LogIdentity> {
        let replies = channel(&format!("{}:0", own.consensus.rsplit_once(':')?.0));
        let mut query = IdentityQuery::new(self.config.archive_client.secret.bytes());
        let deadline = os::clock::now().mono + ANSWER_TIMEOUT;
        for member in members {
            let replies = self.client.add_subscription(&replies, self.stream_id).wait().ok()?;
            // The driver binds the port after it has added the subscription.
            while replies.resolved_channel().is_none() && os::clock::now().mono < deadline {
                os::thread::sleep(POLL_INTERVAL);
            }
            let replies = (replies, self.stream_id);
            query.ask(&member.consensus, replies, &self.client, deadline);
        }
        while !is_stopped() {
            if let Some(identity) = query.poll(os::clock::now()) {
                return identity;
            }
            os::thread::sleep(POLL_INTERVAL);
        }
        None
    }
}

fn channel(endpoint: &str) -> String {
    format!("aeron:udp?endpoint={endpoint}|term-length=64k")
}
