//! The case of `coracle bench cluster` that restarts all members, one after the other, under load.

use super::{Setup, client_options, member_options};
use crate::Failure;
use crate::pairs::{Case, ProcessIndex, Runner};
use crate::report::{Better, Column, Run};

pub(super) const CASE: Case = Case {
    title: "cluster rolling restart",
    topology: "members with default options and a client, each in its own process; 10,000 messages \
               of 100 B per second, none of them sent twice; first each follower and then the \
               leader gets SIGTERM, and starts again once its process has ended; the next member \
               is stopped once the previous one has completed its election; the first column is \
               the longest time between two echoes; the other columns count accepted messages \
               without an echo, duplicate echoes, and sessions that had to be opened again",
    columns: &[
        Column { name: "gap ms", better: Better::Less },
        Column { name: "lost", better: Better::Less },
        Column { name: "doubled", better: Better::Less },
        Column { name: "sessions", better: Better::Less },
    ],
    measure,
};

/// Starts a member. The member prints `SERVING` once it has completed its election.
fn start_member(runner: &mut Runner<'_>, member: u32) -> Result<ProcessIndex, Failure> {
    runner.start("restartable-member", &member_options(runner, Setup::Defaults, member))
}

fn measure(runner: &mut Runner<'_>) -> Result<Run, Failure> {
    let ids = 0..runner.config.shape.members;
    let start = |id| Ok((id, start_member(runner, id)?));
    let mut members = ids.map(start).collect::<Result<Vec<_>, Failure>>()?;
    for &(_, process) in &members {
        runner.wait_for_line(process, "SERVING")?;
    }
    let done_path = runner.memory_directory().join("restarted");
    let mut options = client_options(runner, Setup::RoundTrip, 100);
    options.extend([("interval-us", "100".to_string()), ("done", done_path.display().to_string())]);
    let client = runner.start("count-echoes", &options)?;
    let leader: u32 = runner.wait_for_line(client, "LEADER")?.parse()?;
    runner.warm_up(client)?;
    let before = runner.sample()?;
    members.sort_by_key(|&(id, _)| id == leader);
    for (id, process) in members {
        runner.terminate(process)?;
        let restarted = start_member(runner, id)?;
        runner.wait_for_line(restarted, "SERVING")?;
    }
    std::fs::write(&done_path, "")?;
    let line = runner.wait_for_line(client, "COUNTED")?;
    let counts: Vec<f64> = line.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    let [gap_ns, lost, duplicates, sessions_lost] = *counts else {
        return Err(format!("the client printed COUNTED {line}: expected four numbers").into());
    };
    let values = vec![gap_ns / 1e6, lost, duplicates, sessions_lost];
    Ok(Run { values, usage: runner.sample()?.since(&before) })
}
