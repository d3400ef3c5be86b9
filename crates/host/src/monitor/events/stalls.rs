//! Finds the stalls that have begun or ended, and leaders that have given way.

use wire::cluster::progress::StallCause;

use super::{Change, Level};
use crate::monitor::health::{COMMIT_CAUSE, describe_cause};
use crate::monitor::status::{Condition, Progress, Stall, Status};

/// Remembers what was reported about one run of a member.
#[derive(Default)]
pub(super) struct StallReporter {
    /// The stalls that last, each with its start in milliseconds since 1970.
    open: Vec<(Stall, i64)>,
    give_way_count: Option<i64>,
}

impl StallReporter {
    pub(super) fn on_status(&mut self, status: &Status, changes: &mut Vec<Change>) {
        let Some(progress) = status.consensus().and_then(|it| it.progress.as_ref()) else { return };
        let is_same = |one: &Stall, other: &Stall| {
            (one.member_id, &one.cause) == (other.member_id, &other.cause)
        };
        self.open.retain(|(old, start_ms)| {
            let lasts = status.stalls.iter().any(|new| is_same(old, new));
            if !lasts {
                changes.extend(describe_end(old, status.time_ms - start_ms, progress));
            }
            lasts
        });
        for new in &status.stalls {
            if !self.open.iter().any(|(old, _)| is_same(old, new)) {
                self.open.push((new.clone(), status.time_ms - new.duration_ms.unwrap_or(0)));
                changes.push((Level::Warning, "STALLED", new.text.clone()));
            }
        }
        let count = progress.give_way_count;
        if self.give_way_count.replace(count).is_some_and(|before| before < count) {
            let cause = describe_cause(StallCause::from_code(progress.give_way_code));
            let text = format!("this member has given up its leadership: {cause}");
            changes.push((Level::Warning, "GAVE_WAY", text));
        }
    }
}

/// `None` if the stalled member is no longer heard, so that its stall may well go on.
fn describe_end(stall: &Stall, duration_ms: i64, progress: &Progress) -> Option<Change> {
    let peer = progress.members.iter().find(|peer| Some(peer.member_id) == stall.member_id);
    if peer.is_some_and(|peer| peer.condition == Condition::Unheard) {
        return None;
    }
    let (cause, seconds) = (&stall.cause, duration_ms / 1000);
    let subject = match stall.member_id {
        _ if cause == COMMIT_CAUSE => "the cluster".to_string(),
        Some(id) => format!("member {id}"),
        None => "this member".to_string(),
    };
    let text =
        format!("the stall of {subject} with the cause \"{cause}\" has ended after {seconds} s");
    Some((Level::Info, "STALL_ENDED", text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::health::tests::{judged, stall};

    fn events(
        reporter: &mut StallReporter,
        change: impl FnOnce(&mut Progress),
    ) -> Vec<&'static str> {
        let mut changes = Vec::new();
        reporter.on_status(&judged(|_, progress| change(progress)), &mut changes);
        changes.into_iter().map(|(_, name, _)| name).collect()
    }

    #[test]
    fn a_stall_is_reported_once_when_it_begins_and_once_when_it_ends() {
        let reporter = &mut StallReporter::default();
        assert_eq!(events(reporter, |it| stall(it, 0, StallCause::Recording, 2_000)), ["STALLED"]);
        assert_eq!(events(reporter, |it| stall(it, 0, StallCause::Recording, 3_000)), [""; 0]);
        assert_eq!(events(reporter, |it| it.give_way_count = 1), ["STALL_ENDED", "GAVE_WAY"]);
        assert_eq!(events(reporter, |it| it.give_way_count = 1), [""; 0]);
    }

    #[test]
    fn the_stall_of_a_member_that_falls_silent_is_not_reported_as_ended() {
        let reporter = &mut StallReporter::default();
        assert_eq!(events(reporter, |it| stall(it, 2, StallCause::Service, 0)), ["STALLED"]);
        assert_eq!(events(reporter, |it| it.members[2].condition = Condition::Unheard), [""; 0]);
    }
}
