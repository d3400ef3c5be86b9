//! Puts the files of the feeds that snapshots name into a member.

use std::collections::BTreeSet;
use std::path::Path;

use host::backup::feed::{lists, overlaps, parsed, service_ids};
use os::files::OsFiles;
use runtime::snapshot_files::{self, Verified};
use wire::cluster::files::Span;

use super::{CopyError, Directories, Holdings, Repaired, io_error};

/// Puts back the files with events that the newest snapshot of a member names, and that it lacks.
pub(super) fn repair(
    own: &Holdings,
    (copy, member): (&Directories, &Directories),
    result: &mut Repaired,
) -> Result<(), CopyError> {
    for service_id in service_ids(own) {
        let Some(list) = lists(own, service_id).next() else { continue };
        let (from, to) = (copy.feed_of(service_id), member.feed_of(service_id));
        let verify = |folder: &Path| {
            snapshot_files::verify(&OsFiles, folder, &list).map_err(io_error(folder))
        };
        let runs =
            |it: Verified| -> Vec<_> { it.lacking.iter().map(|it| (it.first, it.last)).collect() };
        let before = runs(verify(&to)?);
        if before.is_empty() {
            continue;
        }
        // The member's own snapshot proves which files of the copy are of its history.
        let proven: BTreeSet<Span> = parsed(&verify(&from)?.files).collect();
        let is_wanted = |it| proven.contains(&it) && before.iter().any(|run| overlaps(&it, *run));
        snapshot_files::put_back_some(&OsFiles, &from, &to, is_wanted).map_err(io_error(&to))?;
        let left = runs(verify(&to)?);
        let text =
            |(first, last)| format!("feed of service {service_id}: events {first} to {last}");
        result.repaired.extend(without(&before, &left).into_iter().map(text));
        result.missing.extend(left.into_iter().map(text));
    }
    Ok(())
}

/// The parts of the runs `all` that are in none of `some`. Both are ascending.
fn without(all: &[(i64, i64)], some: &[(i64, i64)]) -> Vec<(i64, i64)> {
    let mut parts = Vec::new();
    for &(mut first, last) in all {
        for &(from, to) in some.iter().filter(|it| it.0 <= last) {
            parts.extend((first < from).then_some((first, from - 1)));
            first = first.max(to + 1);
        }
        parts.extend((first <= last).then_some((first, last)));
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_put_back_is_what_no_longer_lacks() {
        let (before, left) = ([(1, 10), (21, 30), (41, 41)], [(1, 2), (5, 5), (21, 30)]);
        assert_eq!(without(&before, &left), [(3, 4), (6, 10), (41, 41)]);
    }
}
