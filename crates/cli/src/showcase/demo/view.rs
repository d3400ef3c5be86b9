//! Shows the progress of the demo. On a terminal, it redraws a table in place. Otherwise it prints
//! one line per second.

use std::io::{IsTerminal as _, Write as _};

use runtime::Nanos;

use super::script::{MEMBERS, Stage};
use super::status::Status;
use crate::inspect::stat::group_digits;

/// How often the table is drawn.
const DRAW_INTERVAL: Nanos = Nanos::from_millis(200);
/// How often a plain line is printed.
const LINE_INTERVAL: Nanos = Nanos::from_secs(1);

/// State of the demo that the view shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    /// Time since the start of the demo.
    pub(crate) elapsed: Nanos,
    pub(crate) stage: Stage,
    /// Number of commands that the whole demo sends.
    pub(crate) total: u64,
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
    /// Process ids of the nodes that run.
    pub(crate) processes: [Option<u32>; MEMBERS],
    pub(crate) members: [Option<Status>; MEMBERS],
}

/// Draws the table, and prints events above it.
pub(crate) struct View {
    is_terminal: bool,
    /// Number of table lines on the terminal.
    drawn_lines: usize,
    due: Nanos,
    /// The counts of the previous table or line, from which the rates are calculated.
    last: Option<Counts>,
}

/// Counts whose rates are shown.
#[derive(Clone, Copy)]
struct Counts {
    at: Nanos,
    acknowledged: u64,
    executed: [u64; MEMBERS],
}

impl View {
    /// Checks whether standard output is a terminal.
    pub(crate) fn new() -> Self {
        let is_terminal = std::io::stdout().is_terminal();
        Self { is_terminal, drawn_lines: 0, due: Nanos(0), last: None }
    }

    /// Whether it is time to call [`View::show`] again.
    pub(crate) fn is_due(&self, elapsed: Nanos) -> bool {
        elapsed >= self.due
    }

    pub(crate) fn show(&mut self, progress: &Progress) {
        let counts = Counts::of(progress);
        let rates =
            self.last.replace(counts).map_or_else(Rates::default, |last| counts.since(&last));
        if self.is_terminal {
            self.due = progress.elapsed + DRAW_INTERVAL;
            let lines = table(progress, &rates);
            self.erase();
            self.drawn_lines = lines.len();
            self.print(&lines.join("\n"));
        } else {
            self.due = progress.elapsed + LINE_INTERVAL;
            self.print(&line(progress, &rates));
        }
    }

    /// Prints an event. Its line stays when the table is redrawn.
    pub(crate) fn log(&mut self, elapsed: Nanos, text: &str) {
        self.erase();
        self.print(&format!("{} {text}", seconds(elapsed)));
        // Redraw the table at once.
        if self.is_terminal {
            self.due = elapsed;
        }
    }

    /// Removes the table from the terminal.
    pub(crate) fn erase(&mut self) {
        if self.drawn_lines > 0 {
            // Move up by the number of lines, then clear to the end of the screen.
            let _ = write!(std::io::stdout(), "\x1b[{}F\x1b[J", self.drawn_lines);
            self.drawn_lines = 0;
        }
    }

    fn print(&self, text: &str) {
        // The demo continues if standard output is closed.
        let _ = writeln!(std::io::stdout(), "{text}");
        if self.is_terminal {
            let _ = std::io::stdout().flush();
        }
    }
}

/// How much each count grows per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Rates {
    acknowledged: u64,
    executed: [u64; MEMBERS],
}

impl Counts {
    fn of(progress: &Progress) -> Self {
        let executed = progress.members.map(|member| member.map_or(0, |member| executed(&member)));
        Self { at: progress.elapsed, acknowledged: progress.acknowledged, executed }
    }

    fn since(&self, last: &Self) -> Rates {
        let nanos = u64::try_from((self.at - last.at).0).unwrap_or(0).max(1);
        let rate = |now: u64, before: u64| {
            let rate = u128::from(now.saturating_sub(before)) * 1_000_000_000 / u128::from(nanos);
            u64::try_from(rate).unwrap_or(u64::MAX)
        };
        let executed = std::array::from_fn(|id| rate(self.executed[id], last.executed[id]));
        Rates { acknowledged: rate(self.acknowledged, last.acknowledged), executed }
    }
}

/// Number of commands that a member's service has executed; 0 until the service has started.
fn executed(status: &Status) -> u64 {
    status.book.map_or(0, |book| book.executed)
}

/// Seconds since the start, aligned.
fn seconds(elapsed: Nanos) -> String {
    format!("{:>5.1} s ", elapsed.as_millis() as f64 / 1_000.0)
}

fn format_count(number: u64) -> String {
    group_digits(i64::try_from(number).unwrap_or(i64::MAX))
}

/// Role or phase of a member, in one word.
fn role(status: &Status) -> &'static str {
    match status {
        Status { book: None, .. } => "starting",
        Status { is_election_over: false, .. } => "electing",
        Status { is_leader: true, .. } => "LEADER",
        _ => "follower",
    }
}

fn table(progress: &Progress, rates: &Rates) -> Vec<String> {
    let mut lines = vec![
        format!(
            "{} {}: {} of {} sent, {} acknowledged, {}/s",
            seconds(progress.elapsed),
            stage_name(progress.stage),
            format_count(progress.sent),
            format_count(progress.total),
            format_count(progress.acknowledged),
            format_count(rates.acknowledged),
        ),
        "  member  process  role       term  log position   executed    rate/s  snapshots".into(),
    ];
    for id in 0..MEMBERS {
        let process = progress.processes[id].map_or_else(|| "-".into(), |pid| pid.to_string());
        lines.push(match progress.members[id] {
            Some(status) => format!(
                "  {id:<6}  {process:>7}  {:<9}  {:>4}  {:>12}  {:>9}  {:>8}  {:>9}",
                role(&status),
                status.term,
                group_digits(status.commit_position),
                format_count(executed(&status)),
                format_count(rates.executed[id]),
                status.snapshots,
            ),
            None => format!("  {id:<6}  {process:>7}  down"),
        });
    }
    lines
}

fn line(progress: &Progress, rates: &Rates) -> String {
    let mut text = format!(
        "{} {} sent, {} acknowledged, {}/s",
        seconds(progress.elapsed),
        progress.sent,
        progress.acknowledged,
        rates.acknowledged,
    );
    for (id, member) in progress.members.iter().enumerate() {
        text += &match member {
            Some(status) => format!(
                " | {id} {} term {} at {}, {}/s",
                role(status),
                status.term,
                status.commit_position,
                rates.executed[id]
            ),
            None => format!(" | {id} down"),
        };
    }
    text
}

/// Text that is shown for a stage.
fn stage_name(stage: Stage) -> &'static str {
    match stage {
        Stage::Elect => "electing",
        Stage::Stream | Stage::AfterSnapshot => "streaming",
        Stage::RequestSnapshot | Stage::Snapshot => "taking a snapshot",
        Stage::FillWindow => "about to kill the leader",
        Stage::FailOver => "failing over",
        Stage::Down => "streaming to two members",
        Stage::CatchUp => "catching up",
        Stage::Drain => "streaming",
        Stage::Compare => "comparing",
        Stage::Done => "done",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::showcase::demo::status::Book;

    fn progress() -> Progress {
        let leader = Status {
            is_leader: true,
            is_module_active: true,
            is_election_over: true,
            term: 3,
            commit_position: 1_234_560,
            snapshots: 1,
            book: Some(Book { executed: 9_990, ..Book::default() }),
            ..Status::default()
        };
        Progress {
            elapsed: Nanos::from_millis(6_250),
            stage: Stage::FailOver,
            total: 49_232,
            sent: 10_000,
            acknowledged: 9_990,
            processes: [Some(4_711), None, Some(12)],
            members: [Some(leader), None, Some(Status::default())],
        }
    }

    #[test]
    fn the_table_shows_each_member_in_eighty_columns() {
        let rates = Rates { acknowledged: 4_000, executed: [4_100, 0, 0] };
        let lines = table(&progress(), &rates);
        assert_eq!(
            lines,
            [
                "  6.2 s  failing over: 10,000 of 49,232 sent, 9,990 acknowledged, 4,000/s",
                "  member  process  role       term  log position   executed    rate/s  snapshots",
                "  0          4711  LEADER        3     1,234,560      9,990     4,100          1",
                "  1             -  down",
                "  2            12  starting     -1             0          0         0          0",
            ]
        );
        assert!(lines.iter().all(|line| line.len() <= 80));
    }

    #[test]
    fn without_a_terminal_one_line_shows_the_counts_and_all_members() {
        let rates = Rates { acknowledged: 4_000, executed: [4_100, 0, 0] };
        assert_eq!(
            line(&progress(), &rates),
            "  6.2 s  10000 sent, 9990 acknowledged, 4000/s \
             | 0 LEADER term 3 at 1234560, 4100/s | 1 down | 2 starting term -1 at 0, 0/s"
        );
    }

    #[test]
    fn a_restarted_member_has_no_negative_rate() {
        let before = Counts { at: Nanos(0), acknowledged: 100, executed: [100, 100, 900] };
        let after =
            Counts { at: Nanos::from_millis(500), acknowledged: 2_100, executed: [1_100, 100, 0] };
        let rates = Rates { acknowledged: 4_000, executed: [2_000, 0, 0] };
        assert_eq!(after.since(&before), rates);
    }
}
