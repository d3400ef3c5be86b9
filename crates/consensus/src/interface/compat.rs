//! The methods of [`Status`](crate::Status), for programs that call them on the core itself.

use wire::position::Position;
use wire::time::{Nanos, Now};

use crate::*;

macro_rules! forward_to_status {
    ($($([$qualifier:tt])? $name:ident($($argument:ident: $type:ty)?) -> $result:ty;)*) => {
        impl Consensus {$(
            #[doc(hidden)]
            pub $($qualifier)? fn $name(&self $(, $argument: $type)?) -> $result {
                self.status().$name($($argument)?)
            }
        )*}
    };
}

forward_to_status! {
    commit_position() -> Position;
    append_position() -> Position;
    log_position() -> Position;
    leadership_term_id() -> LeadershipTermId;
    loss() -> Option<Loss>;
    terms() -> &TermTable;
    leader() -> Option<MemberId>;
    is_leading() -> bool;
    role() -> Role;
    election_state() -> ElectionState;
    module_state() -> ModuleState;
    toggle() -> Toggle;
    halted() -> Option<&Halt>;
    counters() -> Counters;
    timed_out_sessions() -> u64;
    sessions_over_limit() -> u64;
    member_views()
        -> impl Iterator<Item = (MemberId, Option<(LeadershipTermId, Position)>, Option<Nanos>)>;
    catchup_endpoint(member: MemberId) -> Option<&str>;
    newest_session() -> Option<ClusterSessionId>;
    next_timer() -> Option<i64>;
    is_persisted() -> bool;
    principal(session: ClusterSessionId) -> Option<&[u8]>;
    introduction() -> Introduction;
    due_introduction() -> Option<Introduction>;
    obstacle() -> Option<Obstacle>;
    tick_due() -> Option<Nanos>;
    commit_due() -> Nanos;
    log_time(now: Now) -> i64;
    log_limit() -> Position;
    batched_records() -> u64;
    log_end() -> Option<Position>;
    [const] memberships() -> (Incarnation, &KnownMemberships);
    health() -> Health;
    peers_progress() -> impl Iterator<Item = PeerProgress>;
    follower_snapshot_position() -> Option<Position>;
    can_snapshot_alone() -> bool;
    [const] snapshots_taken_alone() -> u64;
    skips_live_log() -> bool;
    snapshot_result() -> Option<&SnapshotResult>;
    may_close() -> bool;
    is_transferring() -> bool;
    transfer_count() -> u64;
    transfer_due() -> Nanos;
    needs_service_position() -> bool;
}

impl Consensus {
    #[doc(hidden)]
    #[deprecated(note = "renamed to digest")]
    pub fn fingerprint(
        &self,
        with_fine_steps: bool,
        rename: Rename<'_>,
        word: &mut dyn FnMut(i64),
    ) {
        self.digest(with_fine_steps, rename, word);
    }
}

macro_rules! earlier_name_of_digest {
    ($($type:ty),*) => {$(
        impl $type {
            #[doc(hidden)]
            #[deprecated(note = "renamed to digest")]
            pub fn fingerprint(&self, rename: Rename<'_>, word: &mut dyn FnMut(i64)) {
                self.digest(rename, word);
            }
        }
    )*};
}

earlier_name_of_digest!(PeerMessage, KnownMemberships, Introduction);
