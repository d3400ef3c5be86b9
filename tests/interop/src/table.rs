//! The table of interfaces and directions in tests/interop/README.md, generated from the tests that
//! passed.

use std::path::PathBuf;

use crate::Test;

/// An interface between Coracle and Aeron.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interface {
    /// Publications and subscriptions over IPC, between clients of one driver.
    Ipc,
    /// UDP from driver to driver.
    Udp,
    /// UDP from driver to driver, with lost datagrams.
    Loss,
    /// Slow subscribers.
    Slow,
    /// Publications with several destinations.
    Destinations,
    /// Spy subscriptions.
    Spies,
    /// Response channels with several requesters.
    Responses,
    /// Images that a subscriber rejects.
    Rejections,
    /// Min and tagged flow control.
    FlowControl,
    /// CUBIC congestion control.
    Congestion,
    /// Time stamps that drivers write into messages.
    TimeStamps,
    /// Names that drivers send each other.
    DriverNames,
    /// Host names with IPv4 and IPv6 addresses.
    HostNames,
    /// Multicast channels without `interface=`.
    Multicast,
    /// Counters, error logs and loss reports in drivers' directories.
    DriverTools,
    /// Requests of archive clients, such as recording, listing and replaying.
    ArchiveClient,
    /// Segments: detach, attach, delete, purge, migrate; truncation, extension.
    Segments,
    /// Authentication of archive clients.
    Authentication,
    /// Catalogs and segment files of archives.
    ArchiveFiles,
    /// Replication between archives.
    Replication,
    /// Tools for archive directories.
    ArchiveTools,
    /// Subscriptions that read a recording, and then the live stream.
    PersistentSubscriptions,
    /// The stream on which an archive announces its recordings.
    RecordingEvents,
    /// Cluster clients.
    ClusterClient,
    /// Authentication of cluster clients.
    ClusterCredentials,
    /// Clusters whose time is in nanoseconds.
    Nanoseconds,
    /// Clusters with members of both sides.
    Members,
    /// Consensus modules with service containers of the other side.
    Services,
    /// Snapshots and logs that the other side has written.
    Snapshots,
    /// Members whose directory the other side takes over while the cluster is in service.
    Exchange,
    /// Tools for cluster members.
    ClusterTools,
    /// Backups of clusters.
    Backups,
    /// Clusters that are restored from a backup.
    Restores,
    /// Members that join from a snapshot of another member.
    SnapshotJoins,
    /// Clients and the driver of an older release of Aeron.
    OlderRelease,
    /// Aeron's client and driver in C.
    C,
}

/// Which side uses the other: calls it, reads its files or sends to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// Coracle uses Aeron: first column.
    CoracleWithAeron,
    /// Aeron uses Coracle: second column.
    AeronWithCoracle,
}

pub(crate) use Direction::{AeronWithCoracle, CoracleWithAeron};

/// A cell of the table, which a test covers.
pub(crate) type Cell = (Interface, Direction);

/// A row of the table: the name of the interface, and what each of the two columns stands for.
struct Row {
    interface: Interface,
    name: &'static str,
    coracle_with_aeron: &'static str,
    aeron_with_coracle: &'static str,
}

const fn row(
    interface: Interface,
    name: &'static str,
    coracle_with_aeron: &'static str,
    aeron_with_coracle: &'static str,
) -> Row {
    Row { interface, name, coracle_with_aeron, aeron_with_coracle }
}

const ROWS: [Row; 36] = [
    row(Interface::Ipc, "IPC", "Coracle client, Aeron driver", "Aeron client, Coracle driver"),
    row(
        Interface::Udp,
        "UDP",
        "Coracle client, Aeron driver; Coracle driver sends to Aeron",
        "Aeron client, Coracle driver; Aeron driver sends to Coracle",
    ),
    row(Interface::Loss, "UDP, 1 to 20 % lost", "Coracle sends to Aeron", "Aeron sends to Coracle"),
    row(Interface::Slow, "slow subscribers", "Coracle sends to Aeron", "Aeron sends to Coracle"),
    row(
        Interface::Destinations,
        "several destinations",
        "Coracle sends to Aeron and Coracle",
        "Aeron sends to Coracle and Aeron",
    ),
    row(Interface::Spies, "spies", "Coracle spy, Aeron driver", "Aeron spy, Coracle driver"),
    row(
        Interface::Responses,
        "response channels, UDP and IPC",
        "Coracle requests from Aeron",
        "Aeron requests from Coracle",
    ),
    row(Interface::Rejections, "rejected images, UDP and IPC", "Coracle rejects", "Aeron rejects"),
    row(
        Interface::FlowControl,
        "min and tagged flow control",
        "Coracle sends to Aeron",
        "Aeron sends to Coracle",
    ),
    row(
        Interface::Congestion,
        "CUBIC congestion control",
        "Coracle sends to Aeron",
        "Aeron sends to Coracle",
    ),
    row(Interface::TimeStamps, "time stamps", "Coracle sends to Aeron", "Aeron sends to Coracle"),
    row(
        Interface::DriverNames,
        "names of drivers",
        "Coracle learns from Aeron",
        "Aeron learns from Coracle",
    ),
    row(
        Interface::HostNames,
        "host names with IPv4 and IPv6",
        "Coracle sends to Aeron",
        "Aeron sends to Coracle",
    ),
    row(
        Interface::Multicast,
        "multicast without `interface=`",
        "Coracle sends to Aeron",
        "Aeron sends to Coracle",
    ),
    row(
        Interface::DriverTools,
        "counters and errors of drivers",
        "Coracle tools, Aeron directory",
        "Aeron tools, Coracle directory",
    ),
    row(
        Interface::ArchiveClient,
        "archive client",
        "Coracle client, Aeron archive",
        "Aeron client, Coracle archive",
    ),
    row(
        Interface::Segments,
        "segments, truncation, purge",
        "Coracle client, Aeron archive",
        "Aeron client, Coracle archive",
    ),
    row(
        Interface::Authentication,
        "archive credentials",
        "Coracle client, Aeron archive",
        "Aeron client, Coracle archive",
    ),
    row(
        Interface::ArchiveFiles,
        "archive files",
        "Coracle opens those of Aeron",
        "Aeron opens those of Coracle",
    ),
    row(
        Interface::Replication,
        "replication",
        "Coracle copies from Aeron",
        "Aeron copies from Coracle",
    ),
    row(
        Interface::ArchiveTools,
        "archive tools",
        "Coracle opens what a tool of Aeron changed",
        "Aeron tool, Coracle directory",
    ),
    row(
        Interface::PersistentSubscriptions,
        "persistent subscriptions",
        "Coracle client, Aeron archive",
        "Aeron client, Coracle archive",
    ),
    row(
        Interface::RecordingEvents,
        "recording events",
        "Coracle client, Aeron archive",
        "Aeron client, Coracle archive",
    ),
    row(
        Interface::ClusterClient,
        "cluster client",
        "Coracle client, Aeron cluster",
        "Aeron client, Coracle cluster",
    ),
    row(
        Interface::ClusterCredentials,
        "cluster credentials",
        "Coracle client, Aeron cluster",
        "Aeron client, Coracle cluster",
    ),
    row(
        Interface::Nanoseconds,
        "time in nanoseconds",
        "Coracle continues a cluster of Aeron",
        "Aeron continues a cluster of Coracle",
    ),
    row(
        Interface::Members,
        "members",
        "Coracle leads members of Aeron",
        "Aeron leads members of Coracle",
    ),
    row(
        Interface::Services,
        "services",
        "Coracle service, Aeron module",
        "Aeron service, Coracle module",
    ),
    row(
        Interface::Snapshots,
        "snapshots and logs",
        "Coracle starts from those of Aeron",
        "Aeron starts from those of Coracle",
    ),
    row(
        Interface::Exchange,
        "replaced member, same directory",
        "Coracle replaces Aeron",
        "Aeron replaces Coracle",
    ),
    row(
        Interface::ClusterTools,
        "cluster tools",
        "Coracle tools, Aeron member",
        "Aeron tool, Coracle member",
    ),
    row(
        Interface::Backups,
        "backups",
        "Coracle copies a cluster of Aeron",
        "Aeron copies a cluster of Coracle",
    ),
    row(
        Interface::Restores,
        "mixed clusters, restored from a backup",
        "Coracle starts from that of Aeron",
        "Aeron starts from that of Coracle",
    ),
    row(
        Interface::SnapshotJoins,
        "joining from a snapshot",
        "Coracle joins a leader of Aeron",
        "Aeron continues with the files of that member",
    ),
    row(
        Interface::OlderRelease,
        "Aeron 1.44.1",
        "Coracle client, Aeron driver",
        "Aeron clients of driver, archive and cluster",
    ),
    row(
        Interface::C,
        "Aeron in C",
        "Coracle client and driver, C driver",
        "C client, Coracle driver",
    ),
];

const BEGIN: &str = "<!-- interop: made by `cargo xtask check interop --table` -->";
const END: &str = "<!-- interop: end -->";

/// The table with the markers around it. Each cell has the number of passed tests that cover it,
/// and that of the tests that need a later release.
fn table_text(passed: &[&Test]) -> String {
    let mut text = format!(
        "{BEGIN}\n| interface | Coracle with Aeron | Aeron with Coracle |\n|---|---|---|\n"
    );
    let count = |cell: Cell| {
        let text = match passed.iter().filter(|test| test.covers.contains(&cell)).count() {
            0 => "none".to_string(),
            1 => "1 test".to_string(),
            count => format!("{count} tests"),
        };
        match crate::all().filter(|it| it.needs_later_aeron && it.covers.contains(&cell)).count() {
            0 => text,
            later => format!("{text}, and {later} with `--jar`"),
        }
    };
    for Row { interface, name, coracle_with_aeron, aeron_with_coracle } in &ROWS {
        let (first_count, second_count) =
            (count((*interface, CoracleWithAeron)), count((*interface, AeronWithCoracle)));
        text += &format!(
            "| {name} | {coracle_with_aeron}: {first_count} | {aeron_with_coracle}: \
             {second_count} |\n"
        );
    }
    text + END
}

/// The path of tests/interop/README.md, its text, and the range of the generated table in it.
fn read() -> Result<(PathBuf, String, std::ops::Range<usize>), String> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let text = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
    let begin = text
        .find(BEGIN)
        .ok_or("tests/interop/README.md: the line that begins the table is missing")?;
    let end =
        text.find(END).ok_or("tests/interop/README.md: the line that ends the table is missing")?
            + END.len();
    Ok((path, text, begin..end))
}

/// Writes the table into tests/interop/README.md. It counts only the tests in `passed`.
///
/// # Errors
/// The page has no table, or cannot be read or written.
pub(crate) fn write(passed: &[&Test]) -> Result<(), String> {
    let (path, mut text, range) = read()?;
    text.replace_range(range, &table_text(passed));
    std::fs::write(path, text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interface_has_a_test_in_each_direction() {
        for Row { interface, name, .. } in &ROWS {
            for direction in [CoracleWithAeron, AeronWithCoracle] {
                let cell = (*interface, direction);
                let is_covered = crate::all().any(|test| test.covers.contains(&cell));
                assert!(is_covered, "{name}, {direction:?}");
            }
        }
    }

    #[test]
    fn each_cell_that_a_test_covers_has_a_row() {
        for test in crate::all() {
            for (interface, _) in test.covers {
                assert!(
                    ROWS.iter().any(|row| row.interface == *interface),
                    "{}: {interface:?}",
                    test.name
                );
            }
        }
    }

    #[test]
    fn the_page_has_the_table_of_a_run_in_which_all_passed() {
        let (_, text, range) = read().unwrap();
        let all: Vec<&Test> = crate::all().filter(|test| !test.needs_later_aeron).collect();
        assert_eq!(&text[range], table_text(&all), "run: cargo xtask check interop --table");
    }
}
