//! The members and the client of the rolling restart. `bench/java/BenchRollingRestart.java`
//! implements the same roles with Aeron.

use std::path::Path;

use cluster::counters::Gauge;
use cluster_client::{ClusterClient, SessionError};
use consensus::ElectionState;
use coracle::cluster_control::ClusterControl;
use runtime::{Nanos, Now};

use super::{START_TIMEOUT, Sessions, launch_member};
use crate::Failure;
use crate::roles::{Options, warm_up};

/// How often to check whether a member's election is complete, and whether the restarts are over.
const CHECK_INTERVAL: Nanos = Nanos::from_millis(10);
/// How long the client continues to send after the last restart. The client then waits equally long
/// for the remaining echoes.
const FINAL_SPAN: Nanos = Nanos::from_secs(1);

/// A member that prints `SERVING` once its election is complete, and shuts down cleanly on SIGTERM.
pub(in crate::roles) fn restartable_member(options: &Options) -> Result<(), Failure> {
    let stop = os::signal::termination()?;
    let node = launch_member(options)?;
    let control = ClusterControl::open(node.directory(), 0)?;
    let deadline = os::clock::now_mono() + START_TIMEOUT;
    while control.value(Gauge::ElectionState) != Some(ElectionState::Closed as i64) {
        if !node.is_running() || os::clock::now_mono() >= deadline {
            node.close()?;
            return Err("the member did not complete its election".into());
        }
        os::thread::sleep(CHECK_INTERVAL);
    }
    println!("SERVING");
    Ok(node.wait_unless(&stop)?)
}

/// Counts the echoes of numbered messages.
#[derive(Default)]
struct Echoes {
    /// For each message that the session has accepted, whether its echo has arrived.
    has_arrived: Vec<bool>,
    duplicates: u64,
    last_at: Nanos,
    longest_gap: Nanos,
}

impl Echoes {
    fn on_echo(&mut self, number: i64, now: Nanos) {
        let slot = usize::try_from(number).ok().and_then(|index| self.has_arrived.get_mut(index));
        self.duplicates += u64::from(slot.is_none_or(|slot| std::mem::replace(slot, true)));
        self.longest_gap = self.longest_gap.max(now - self.last_at);
        self.last_at = now;
    }

    fn lost(&self) -> usize {
        self.has_arrived.iter().filter(|has_arrived| !**has_arrived).count()
    }
}

/// A client that sends numbered messages at a fixed rate. It offers a message again only if the
/// session has refused it, and does not send faster afterwards to make up for the lost time.
struct CountingClient {
    sessions: Sessions,
    interval: Nanos,
    /// When the next message is due; `Nanos::MAX` once the client has stopped sending.
    next_send: Nanos,
    echoes: Echoes,
    sessions_lost: u64,
}

impl CountingClient {
    fn run(&mut self, span: Nanos) -> Result<(), Failure> {
        let end = os::clock::now_mono() + span;
        loop {
            let now = os::clock::now();
            if now.mono >= end {
                return Ok(());
            }
            let done = self.pass(now)?;
            self.sessions.due = self.sessions.due.min(self.next_send).min(end);
            self.sessions.idle(done, now);
        }
    }

    fn pass(&mut self, now: Now) -> Result<usize, Failure> {
        let Self { sessions, echoes, .. } = self;
        let done = match sessions.step(now) {
            Err(failure) if failure.is::<SessionError>() => {
                self.sessions_lost += 1;
                sessions.clusters.iter_mut().for_each(|cluster| cluster.reconnect(now));
                1
            }
            done => done?,
        };
        // Each message carries its number in the field where other roles put the send time.
        let fragments = sessions.poll(now, |number| echoes.on_echo(number.0, now.mono));
        while self.next_send <= now.mono {
            let number = Nanos(echoes.has_arrived.len().try_into()?);
            // An error means that the session has ended, which the next pass handles.
            if sessions.send(number).unwrap_or(false) {
                echoes.has_arrived.push(false);
            } else {
                self.next_send = now.mono;
            }
            self.next_send = self.next_send + self.interval;
        }
        Ok(done + fragments)
    }
}

/// Sends until the file named by the option `done` exists. Then prints the longest time between two
/// echoes in nanoseconds, and the numbers of lost echoes, duplicate echoes and lost sessions.
pub(in crate::roles) fn count_echoes(options: &Options) -> Result<(), Failure> {
    let has_driver_thread = true;
    let mut sessions = Sessions::start(options, has_driver_thread)?;
    sessions.open()?;
    let leader = sessions.clusters.first().and_then(ClusterClient::leader_member_id);
    println!("LEADER {}", leader.ok_or("the cluster has no leader")?);
    let mut client = CountingClient {
        sessions,
        interval: Nanos::from_micros(options.number::<u32>("interval-us")?.into()),
        next_send: os::clock::now_mono(),
        echoes: Echoes::default(),
        sessions_lost: 0,
    };
    warm_up(options, |span| {
        let before = client.echoes.has_arrived.len();
        client.run(span)?;
        Ok((client.echoes.has_arrived.len() - before) as u64)
    })?;
    client.echoes.longest_gap = Nanos(0);
    println!("MEASURING");
    while !Path::new(options.text("done")?).exists() {
        client.run(CHECK_INTERVAL)?;
    }
    client.run(FINAL_SPAN)?;
    // The time since the last echo may be the longest gap, although no echo has ended it yet.
    let gap = client.echoes.longest_gap.max(os::clock::now_mono() - client.echoes.last_at);
    client.next_send = Nanos::MAX;
    client.run(FINAL_SPAN)?;
    let CountingClient { echoes, sessions_lost, .. } = &client;
    println!("COUNTED {} {} {} {sessions_lost}", gap.0, echoes.lost(), echoes.duplicates);
    // Keeps the process alive, because the parent still measures its CPU time.
    os::thread::sleep(START_TIMEOUT);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_repeated_echoes_and_the_longest_gap_are_counted() {
        let mut echoes = Echoes { has_arrived: vec![false; 4], ..Echoes::default() };
        for (number, at) in [(0, 1), (2, 8), (2, 9), (3, 12)] {
            echoes.on_echo(number, Nanos(at));
        }
        assert_eq!((echoes.lost(), echoes.duplicates, echoes.longest_gap), (1, 1, Nanos(7)));
    }
}
