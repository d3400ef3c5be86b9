//! Takes real clusters from clear text to required encryption under load, changes their keys, and
//! checks what the wire shows and whom the members refuse (docs/internals/chaos.md).

mod cluster;
mod refusals;
mod traffic;
mod wiretap;

use std::path::Path;

use coracle::{ConnectOptions, Encryption};
use wire::counters::table::encryption as rows;

use crate::network::{CLIENT_ADDRESS, Network, address};
use cluster::{Cluster, HOSTS, until};
use traffic::{PAYLOAD, Traffic};
use wiretap::Wiretap;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const SECRETS: [&str; 2] =
    ["the first secret of this cluster", "the second secret of this cluster"];

fn ensure(holds: bool, failure: impl std::fmt::Display) -> Outcome {
    if holds { Ok(()) } else { Err(failure.to_string().into()) }
}

fn pause(seconds: i64) {
    os::thread::sleep(runtime::Nanos::from_secs(seconds));
}

pub(crate) fn run(network: &Network, program: &Path) -> Result<String, String> {
    for test in [with_keys, with_secrets] {
        let mut cluster = Cluster::new(program).map_err(|error| error.to_string())?;
        test(&mut cluster, network).map_err(|error| format!("{error}\n{}", cluster.output()))?;
    }
    Ok("nothing was lost, shown on the wire, or accepted without the right key".to_string())
}

fn with_keys(cluster: &mut Cluster, network: &Network) -> Outcome {
    cluster.tool("keys init")?;
    for role in ["client", "backup", "operator"] {
        cluster.tool(&format!("keys issue a-{role} --role {role}"))?;
    }
    cluster.start_all("--encryption off")?;
    let (tap, clear) =
        (Wiretap::listen(vec![PAYLOAD.into()])?, Traffic::start(ConnectOptions::new())?);
    pause(1);
    ensure(tap.finish()?.findings > 0, "the capture does not find the payload in clear text")?;
    cluster.restart_all("--key-file keys/member-ID.key --encryption accept")?;
    let traffic =
        Traffic::start(ConnectOptions::new().key_file(cluster.path("keys/a-client.key")))?;
    clear.report("from clear text to accept");
    let earlier = clear.finish()?;
    cluster.restart_all("--key-file keys/member-ID.key")?;
    traffic.report("from accept to require");
    std::fs::copy(cluster.path("keys/a-client.key"), cluster.path("keys/retired.key"))?;
    for (count, command) in (1..).zip(["keys rotate", "keys retire"]) {
        cluster.tool(command)?;
        until(command, || (0..3).all(|id| cluster.counter(id, rows::RELOADS.type_id) == count))?;
        pause(3);
    }
    traffic.report("all keys and the authority changed");
    let key = std::fs::read_to_string(cluster.path("keys/a-client.key"))?;
    let secrets =
        key.split_whitespace().filter(|it| it.len() >= 64).flat_map(|it| [it.into(), unhex(it)]);
    let names = ["a-client", "a-operator", "member-0"].map(Vec::from);
    capture(cluster, secrets.chain(names).collect(), "--key-file keys/a-backup.key")?;
    traffic.report("snapshot, join and backup");
    tamper(cluster, network)?;
    traffic.report("changed, truncated, repeated and reordered datagrams");
    refusals::of_keys(cluster)?;
    refusals::of_roles(cluster, &traffic)?;
    traffic.report("wrong keys and roles");
    operate(cluster)?;
    cluster.check_executed(earlier + traffic.finish()?)?;
    cluster.remotely("shutdown", "ended after a snapshot")?;
    until("the event", || cluster.output().contains("shutdown: done"))
}

fn with_secrets(cluster: &mut Cluster, _: &Network) -> Outcome {
    std::fs::write(cluster.path("old"), SECRETS[0])?;
    std::fs::write(cluster.path("new"), SECRETS[1])?;
    cluster.start_all("--secret-file old")?;
    let tap = Wiretap::listen(SECRETS.into_iter().chain([PAYLOAD]).map(Vec::from).collect())?;
    let old = Traffic::start(ConnectOptions::new().secret(SECRETS[0]))?;
    cluster.restart_all("--secret-file old --second-secret-file new")?;
    cluster.restart_all("--secret-file new --second-secret-file old")?;
    capture(cluster, SECRETS.map(Vec::from).into(), "--secret-file old")?;
    let new =
        Traffic::start(ConnectOptions::new().secret(SECRETS[1]).encryption(Encryption::Require))?;
    old.report("a second secret");
    let earlier = old.finish()?;
    cluster.restart_all("--secret-file new")?;
    new.report("the first secret removed");
    ensure(tap.finish()?.findings == 0, "the change has shown a secret or payload")?;
    cluster.check_executed(earlier + new.finish()?)
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len() / 2).flat_map(|at| u8::from_str_radix(&text[2 * at..][..2], 16)).collect()
}

/// Captures all ports during requests, a snapshot, a join from it and a backup.
fn capture(cluster: &mut Cluster, mut needles: Vec<Vec<u8>>, backup_flags: &str) -> Outcome {
    needles.extend([PAYLOAD, "aeron:udp"].map(Vec::from));
    let (tap, leader) = (Wiretap::listen(needles)?, cluster.leader()?);
    cluster.tool(&format!("snapshot node{leader}"))?;
    cluster.rejoin((leader + 1) % 3)?;
    let (member, port) = (address(leader), 9003 + 100 * leader);
    cluster.tool(&format!(
        "backup --once --members {member}:{port} --host {CLIENT_ADDRESS} --directory copy \
         {backup_flags}"
    ))?;
    let totals = tap.finish()?;
    println!("  capture: {totals:?}");
    ensure(totals.findings == 0 && totals.packets > 1000, "the capture shows payload or a secret")
}

/// The bridge drops some datagrams, so that their damaged copies arrive before the late original.
fn tamper(cluster: &Cluster, network: &Network) -> Outcome {
    let (leader, tap) = (cluster.leader()?, Wiretap::tamper()?);
    let before = cluster.private_kib(leader)?;
    network.drop_datagrams(&["numgen random mod 100 < 5".to_string()])?;
    pause(5);
    network.drop_datagrams(&[])?;
    tap.finish()?;
    let [damaged, repeated] =
        [rows::DAMAGED, rows::REPEATED].map(|it| cluster.counter(leader, it.type_id));
    let growth = cluster.private_kib(leader)? - before;
    println!(
        "  the leader refused {damaged} damaged and {repeated} repeated; memory {growth:+} KiB"
    );
    ensure(damaged > 0 && repeated > 0 && growth < 16 << 10, "no refusals, or too much memory")
}

fn operate(cluster: &Cluster) -> Outcome {
    cluster.remotely("describe --wait 20", "key member:member-2")?;
    cluster.remotely("top --count 2", "leader")?;
    cluster.remotely("suspend", "is suspended")?;
    cluster.remotely("resume", "is active")?;
    let successor = (cluster.leader()? + 1) % 3;
    cluster.remotely(
        &format!("transfer-leadership --to {successor}"),
        &format!("{successor} leads"),
    )?;
    cluster.remotely("snapshot", "taken")?;
    let refused = cluster.tool(&format!("shutdown --key-file keys/a-client.key {HOSTS}"));
    ensure(refused.is_err(), "a client has shut the cluster down")?;
    let events = ["OPERATOR: a-operator at 10.200.0.254", "describe: done", "snapshot: done"];
    until("the events", || events.iter().all(|it| cluster.output().contains(it)))
}
