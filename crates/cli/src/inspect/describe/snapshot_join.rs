//! The line of `coracle describe` for a member that joins its cluster from a snapshot.

use host::monitor::Join;

pub(super) fn describe(join: &Join) -> String {
    let Join { phase, position, source_member_id: source, .. } = join;
    let (copied, total) = (join.copied_bytes, join.total_bytes);
    let snapshot = format!("the snapshot at {position} from member {source}");
    let text = match phase.as_str() {
        "idle" => "idle: the last attempt to copy a snapshot was abandoned".to_string(),
        "searching" => "searching for a snapshot of another member".to_string(),
        "copying" => {
            let percent = copied.saturating_mul(100) / total.max(1);
            format!("copying {snapshot}: {copied} of {total} bytes ({percent}%)")
        }
        "restarting" => "restarting: waiting until the services have ended".to_string(),
        _ => format!("{phase} {snapshot}: {total} bytes"),
    };
    format!("join       {text}\n")
}

#[cfg(test)]
mod tests {
    use wire::cluster::snapshot_join::JoinPhase;

    use super::*;

    fn line(phase: JoinPhase) -> String {
        let mut join = Join::default();
        (join.phase, join.position, join.source_member_id) = (phase.name().into(), 4_096, 2);
        (join.copied_bytes, join.total_bytes) = (300, 800);
        describe(&join)
    }

    #[test]
    fn the_line_has_the_phase_the_source_and_the_bytes() {
        let copying = "copying the snapshot at 4096 from member 2: 300 of 800 bytes (37%)";
        assert_eq!(line(JoinPhase::Copying), format!("join       {copying}\n"));
        let installed = "installed the snapshot at 4096 from member 2: 800 bytes";
        assert_eq!(line(JoinPhase::Installed), format!("join       {installed}\n"));
        assert!(line(JoinPhase::Restarting).contains("waiting until the services"));
    }
}
