//! Finds the events after a place, in the tail or in the files.

use runtime::snapshot_files::{Keeper, Place};
use wire::cluster::feed::{FeedRead, Mark, PageStatus, Start};

use crate::interface::tail::Tail;

pub(super) const PAGE_LENGTH: usize = 64 << 10;
pub(super) const LOADING: &str = "the file with these events is not read yet";
pub(super) const LACKING: &str = "this member has not copied these events from another yet";

#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) read: FeedRead,
    /// The last event that a page may have.
    pub(super) until: i64,
    /// Whether the service has executed all that was committed before the read. A standby may not.
    pub(super) is_current: bool,
}

/// What a member can say about a read.
pub(super) enum Lookup<'a> {
    Page(PageStatus, Mark, &'a [u8]),
    /// There is no event after this mark yet.
    End(Mark),
    Loading,
    /// Another member may have the events.
    Lacking,
}

pub(super) fn look_up<'a>(
    wanted: &Wanted,
    tail: &'a Tail,
    keeper: Option<&'a mut Keeper>,
) -> Lookup<'a> {
    let FeedRead { start, number, checksum, .. } = wanted.read;
    let (mut chunk, newest) = (tail.current(), tail.newest_released());
    let mut after = match start {
        Start::Newest => {
            return Lookup::Page(PageStatus::Events, chunk.page((newest, newest), 0).0, &[]);
        }
        Start::Oldest => 0,
        Start::Number | Start::Place => number.max(0),
        // The reader then waits for another answer, and logs no error.
        _ => return Lookup::Lacking,
    };
    // Another member may have released more.
    if newest < after && (newest < tail.newest() || tail.is_in_doubt && wanted.is_current) {
        return Lookup::Lacking;
    }
    if after < chunk.before.number {
        let Some(keeper) = keeper else { return Lookup::Loading };
        let (edge, place) = first_kept(keeper, after, start == Start::Oldest);
        if edge > after && start != Start::Oldest {
            let mark = Mark { number: edge, ..Mark::default() };
            return Lookup::Page(PageStatus::Missing, mark, &[]);
        }
        after = edge;
        match place {
            Some(Place::File(span)) => {
                let Some(content) = keeper.load(span) else { return Lookup::Loading };
                let mut intact = content.intact.iter();
                match intact.find(|it| (it.before.number..it.last.number).contains(&after)) {
                    Some(found) => chunk = found,
                    None => return Lookup::Lacking,
                }
            }
            Some(_) => return Lookup::Lacking,
            None if after < chunk.before.number => return Lookup::Loading,
            None => {}
        }
    }
    let (mark, bytes) = chunk.page((after, newest.min(wanted.until.max(after))), PAGE_LENGTH);
    let differs = match mark.number == after {
        true => start == Start::Place && mark.checksum != checksum,
        false => wanted.is_current,
    };
    match bytes {
        _ if differs => Lookup::Page(PageStatus::OtherHistory, mark, &[]),
        [] => Lookup::End(mark),
        _ => Lookup::Page(PageStatus::Events, mark, bytes),
    }
}

/// Skips the events after this number that are gone, and with `skips_tried` also those that the
/// members which answer lack. Returns the last number that is skipped, and what follows it.
fn first_kept(keeper: &Keeper, mut after: i64, skips_tried: bool) -> (i64, Option<Place>) {
    loop {
        after = match keeper.place(after) {
            Some(Place::Gone(until)) => until,
            Some(Place::Lacking { until, is_tried: true }) if skips_tried => until,
            place => return (after, place),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_whose_state_is_in_doubt_does_not_deny_an_event() {
        let read = FeedRead { magic: 0, number: 1, checksum: 7, start: Start::Place, offset: 0 };
        let read = Wanted { read, until: i64::MAX, is_current: true };
        let mut tail = Tail::default();
        assert!(matches!(look_up(&read, &tail, None), Lookup::Page(PageStatus::OtherHistory, ..)));
        tail.is_in_doubt = true;
        assert!(matches!(look_up(&read, &tail, None), Lookup::Lacking));
    }

    /// A member of an earlier build sends the start 4 if its request for a file is late.
    #[test]
    fn a_read_with_an_unknown_start_gets_no_events() {
        let start = Start::Unknown(4);
        let read = FeedRead { magic: 0, number: 0, checksum: 0, start, offset: 0 };
        let read = Wanted { read, until: i64::MAX, is_current: true };
        let mut tail = Tail::default();
        tail.push(0, b"paid");
        assert!(matches!(look_up(&read, &tail, None), Lookup::Lacking));
    }
}
