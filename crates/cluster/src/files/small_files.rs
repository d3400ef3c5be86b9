//! For the test that damages files: the small files that only some members have.

use std::io;
use std::path::Path;

use consensus::{LeadershipTermId, Loss};
use runtime::Ports;
use wire::position::Position;

use crate::files::join_journal::{Journal, JournalFile};
use crate::files::loss::LossFile;
use crate::files::machines::MachinesFile;

/// What a starting member reads from each file. `None` if the file is missing, or if the member has
/// noticed that its content is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmallFiles {
    /// `log-loss.dat`.
    pub loss: Option<Loss>,
    /// `machines.dat`.
    pub machines: Option<String>,
    /// `snapshot-join.dat`.
    pub journal: Option<String>,
}

/// Writes all three files, with a content that depends on `number`.
///
/// # Errors
/// An I/O error.
pub fn store(ports: &Ports, directory: &Path, number: i64) -> io::Result<()> {
    let loss = Loss { cut: None, term: LeadershipTermId(0), acknowledged: Position(32 * number) };
    LossFile::new(&ports.files, directory).store(&loss)?;
    let machines = format!("{number}|1,d:1,d:2,d:3,d:0,d:5|1,b:1,b:2,b:3,b:0,b:5\n");
    MachinesFile::slots(ports, directory).store(machines.as_bytes())?;
    // Long enough for several blocks.
    JournalFile::new(ports, directory).store(&Journal::of_replaced((number..3_000).collect()))
}

/// Reads the files as a starting member does.
///
/// # Errors
/// An I/O error.
pub fn read(ports: &Ports, directory: &Path) -> io::Result<SmallFiles> {
    let loss = LossFile::new(&ports.files, directory).read(LeadershipTermId(0))?;
    let (_, machines) = MachinesFile::open(ports, directory)?;
    let journal = JournalFile::new(ports, directory).settle()?;
    Ok(SmallFiles {
        loss: loss.filter(|loss| loss.acknowledged < Position(i64::MAX)),
        machines: (!machines.is_empty()).then(|| format!("{machines:?}")),
        journal: journal.filter(|it| *it != Journal::default()).map(|it| format!("{it:?}")),
    })
}
