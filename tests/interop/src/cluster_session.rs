//! Sessions of Coracle's client with a cluster.

use std::collections::BTreeSet;
use std::path::Path;

use cluster_client::{ClusterClient, EgressEvent, FixedCredentials, OfferError};
use coracle::prelude::*;
use runtime::Nanos;

use crate::content::Content;
use crate::coracle_side::{self, Deadline};
use crate::members::Member;

/// Maximum number of sent messages whose echoes have not arrived.
const WINDOW: usize = 100;

/// How long to wait for an echo before sending all unacknowledged messages again.
const ECHO_TIMEOUT: Nanos = Nanos::from_secs(2);

/// A session of a Coracle client, which sends numbered messages and expects their echoes.
pub(crate) struct Session {
    cluster: ClusterClient,
    /// Keeps the connection to the driver open.
    _client: Client,
    content: Content,
    next_number: u64,
    /// Numbers of the sent messages whose echoes have not arrived.
    unacknowledged: BTreeSet<u64>,
    leader_changes: u64,
    sent_again: u64,
    last_timestamp: i64,
}

impl Session {
    /// Opens a session with the cluster that has these ingress endpoints. The client uses the
    /// driver of `member`.
    ///
    /// # Errors
    /// The session cannot be opened.
    pub(crate) fn open(
        member: &Member,
        endpoints: String,
        content: Content,
    ) -> Result<Self, String> {
        Self::open_on_driver(member.driver_directory(), endpoints, content)
    }

    /// Like [`Session::open`], with the driver in this directory.
    ///
    /// # Errors
    /// The session cannot be opened.
    pub(crate) fn open_on_driver(
        driver_directory: &Path,
        endpoints: String,
        content: Content,
    ) -> Result<Self, String> {
        Self::open_as(driver_directory, endpoints, content, "")
    }

    /// Like [`Session::open_on_driver`], with credentials.
    ///
    /// # Errors
    /// The session cannot be opened.
    pub(crate) fn open_as(
        driver_directory: &Path,
        endpoints: String,
        content: Content,
        credentials: &str,
    ) -> Result<Self, String> {
        let client = coracle_side::connect(driver_directory)?;
        let config = cluster_client::Config {
            ingress_endpoints: endpoints,
            egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
            ..Default::default()
        };
        let handle = (*client).clone();
        let now = os::clock::now();
        let credentials = Box::new(FixedCredentials(credentials.into()));
        let cluster = ClusterClient::connect(config, credentials, handle, now);
        let mut session = Self {
            cluster,
            _client: client,
            content,
            next_number: 0,
            unacknowledged: BTreeSet::new(),
            leader_changes: 0,
            sent_again: 0,
            last_timestamp: 0,
        };
        let deadline = Deadline::new();
        while !session.cluster.is_connected() {
            session.step()?;
            deadline.pause("a session")?;
        }
        Ok(session)
    }

    /// Id of the leader, if the client knows it.
    pub(crate) fn leader(&self) -> Option<usize> {
        usize::try_from(self.cluster.leader_member_id()?).ok()
    }

    /// Number of new leaders reported to the client.
    pub(crate) const fn leader_changes(&self) -> u64 {
        self.leader_changes
    }

    /// Number of messages that were sent again.
    pub(crate) const fn sent_again(&self) -> u64 {
        self.sent_again
    }

    /// The cluster's time in the last echo.
    pub(crate) const fn last_timestamp(&self) -> i64 {
        self.last_timestamp
    }

    /// Sends the next `count` messages and receives their echoes. Calls `at_half` once, after half
    /// of these messages have been sent.
    ///
    /// # Errors
    /// An echo is missing or wrong, the session was closed, or `at_half` failed.
    pub(crate) fn echo(
        &mut self,
        count: u64,
        at_half: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), String> {
        let mut at_half = Some(at_half);
        let (begin, end) = (self.next_number, self.next_number + count);
        let mut deadline = Deadline::new();
        let mut resend_at = os::clock::now().mono + ECHO_TIMEOUT;
        while self.next_number < end || !self.unacknowledged.is_empty() {
            // The length of `unacknowledged` does not show all progress. It stays the same if a
            // pass receives one echo and sends one message.
            let before = (self.next_number, self.unacknowledged.len());
            let changes = self.leader_changes;
            self.step()?;
            if self.leader_changes != changes || os::clock::now().mono > resend_at {
                self.send_again()?;
                resend_at = os::clock::now().mono + ECHO_TIMEOUT;
            }
            while self.next_number < end
                && self.unacknowledged.len() < WINDOW
                && self.offer(self.next_number)?
            {
                self.unacknowledged.insert(self.next_number);
                self.next_number += 1;
            }
            if self.next_number - begin >= count / 2
                && let Some(at_half) = at_half.take()
            {
                at_half()?;
            }
            if (self.next_number, self.unacknowledged.len()) == before {
                deadline.pause("echoes")?;
            } else {
                deadline = Deadline::new();
                resend_at = os::clock::now().mono + ECHO_TIMEOUT;
            }
        }
        Ok(())
    }

    /// Keeps the session open for `span` without sending messages.
    ///
    /// # Errors
    /// The session was closed.
    pub(crate) fn keep_open(&mut self, span: Nanos) -> Result<(), String> {
        let end = os::clock::now().mono + span;
        while os::clock::now().mono < end {
            self.step()?;
            os::thread::sleep(Nanos::from_millis(1));
        }
        Ok(())
    }

    pub(crate) fn close(mut self) {
        self.cluster.close();
    }

    /// Repeats all messages whose echoes have not arrived. The previous leader may have lost them.
    fn send_again(&mut self) -> Result<(), String> {
        for number in self.unacknowledged.clone() {
            self.sent_again += 1;
            let deadline = Deadline::new();
            while self.unacknowledged.contains(&number) && !self.offer(number)? {
                self.step()?;
                deadline.pause("the cluster to accept a repeated message")?;
            }
        }
        Ok(())
    }

    /// Offers the message with this number. Returns `false` if it must be offered again later.
    fn offer(&mut self, number: u64) -> Result<bool, String> {
        let mut payload = Vec::new();
        self.content.write(number, &mut payload);
        match self.cluster.offer_parts(&[&number.to_le_bytes(), &payload]) {
            Ok(()) => Ok(true),
            Err(OfferError::Closed) => {
                // `do_work` returns the reason why the session was closed.
                let result = self.cluster.do_work(os::clock::now());
                Err(result
                    .err()
                    .map_or_else(|| "the session is closed".into(), |error| error.to_string()))
            }
            Err(_) => Ok(false),
        }
    }

    /// Runs one pass of the cluster client, and checks the echoes that have arrived.
    fn step(&mut self) -> Result<(), String> {
        let now = os::clock::now();
        let _ = self.cluster.do_work(now).map_err(|error| error.to_string())?;
        let Self { cluster, content, unacknowledged, leader_changes, last_timestamp, .. } = self;
        let mut result = Ok(());
        let mut expected = Vec::new();
        cluster.poll(100, now, |event| match event {
            EgressEvent::Message { payload, timestamp } => {
                *last_timestamp = timestamp;
                let Some((number, echo)) = payload.split_first_chunk::<8>() else {
                    result = Err("an echo has no message number".to_string());
                    return;
                };
                let number = u64::from_le_bytes(*number);
                content.write(number, &mut expected);
                if echo != expected {
                    result = Err(format!("echo {number} differs from the message"));
                }
                unacknowledged.remove(&number);
            }
            EgressEvent::NewLeader { .. } => *leader_changes += 1,
            EgressEvent::AdminResponse { .. } => {}
        });
        result
    }
}
