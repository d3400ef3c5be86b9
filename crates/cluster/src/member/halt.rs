//! Texts for the error log and for operators: why a member ended, why no leader can be elected, and
//! what is wrong with the wall clock.

mod obstacle;

use consensus::{ClockNotice, Halt};

pub(crate) use obstacle::{Absence, Evidence, explain};

/// Describes why a member ended, in one sentence without a full stop.
#[must_use]
pub(crate) fn describe(reason: &Halt) -> String {
    match reason {
        Halt::CommittedCut { leader, term, position, committed } => format!(
            "member {} leads term {}, but lacks committed messages: its log matches this one only \
             up to {}, and {} is committed here; nothing was truncated",
            leader.0, term.0, position.0, committed.0
        ),
        Halt::RecordingLost { recorded, committed } => format!(
            "the log recording ends at {}, before the committed position {}",
            recorded.0, committed.0
        ),
        Halt::Alone { members } => {
            let members: Vec<String> = members.iter().map(|member| member.0.to_string()).collect();
            format!(
                "the configuration names only this member, but it was one of members {}: messages \
                 that the others acknowledged without it would be lost; see \
                 docs/operating/membership.md, or run `coracle keep-log` to continue with this log",
                members.join(", ")
            )
        }
        Halt::LogRotten { position, recorded } => format!(
            "the log recording is corrupt at {} (it ends at {}), and there is no quorum to recover \
             it from: see docs/operating/repair.md",
            position.0, recorded.0
        ),
        Halt::IncoherentTerm { last, refused } => {
            format!("inconsistent leadership terms: {refused:?} cannot follow {last:?}")
        }
        Halt::UnexpectedAck => {
            "unexpected acknowledgement: check that no two services have the same id".into()
        }
        Halt::ServiceFailed => "a service failed to start, or its container died".into(),
        Halt::TooManyPending => "too many messages of a service are waiting for the log".into(),
        Halt::TimeUnit => "the log or a snapshot has another time unit than this member".into(),
        Halt::Storage => "storage is full or failing, or the archive is gone".into(),
        Halt::Terminated => "terminated as asked".into(),
    }
}

/// Describes a problem of the wall clock, and its effect.
#[must_use]
pub(crate) fn describe_clock(notice: &ClockNotice) -> String {
    let seconds = |nanos: i64| nanos / 1_000_000_000;
    match notice {
        // The monotonic time of a node leaves out pauses, so a pause looks like a step forward.
        ClockNotice::Step(step) if step.0 > 0 => format!(
            "the wall clock of this host was set forward by {} s, or this process was paused for \
             that long: see docs/operating/hosts.md, \"Clocks\"",
            seconds(step.0)
        ),
        ClockNotice::Step(step) => format!(
            "the wall clock of this host was set back by {} s: clocks of members should be slewed, \
             not stepped (docs/operating/hosts.md, \"Clocks\")",
            seconds(step.0.saturating_abs())
        ),
        ClockNotice::Behind(behind) => format!(
            "the wall clocks are {} s behind the time of the log: until they have caught \
             up, the time that services see runs slower by an eighth \
             (docs/operating/hosts.md, \"Clocks\")",
            seconds(behind.0)
        ),
    }
}

#[cfg(test)]
mod tests {
    use wire::position::Position;
    use wire::time::Nanos;

    use super::*;

    #[test]
    fn notices_of_the_clock_name_direction_and_seconds() {
        let step = |seconds| describe_clock(&ClockNotice::Step(Nanos::from_secs(seconds)));
        assert!(step(-3_600).contains("set back by 3600 s"));
        assert!(step(37).contains("set forward by 37 s, or this process was paused"));
        let behind = describe_clock(&ClockNotice::Behind(Nanos::from_secs(86_400)));
        assert!(behind.contains("86400 s behind"), "{behind}");
    }

    #[test]
    fn a_lost_end_of_the_log_is_described_with_both_positions() {
        let (recorded, committed) = (Position(64), Position(128));
        let text = describe(&Halt::RecordingLost { recorded, committed });
        assert!(text.contains("64") && text.contains("128"), "{text}");
    }
}
