//! Checks that programs with earlier names of this crate's public items still compile.

#![allow(deprecated)]

use std::io;

use consensus::{ClusterSessionId, Input};
use coracle_cluster::config::Config;
use coracle_cluster::directory::Directory;
use coracle_cluster::ingress::Taken;
use coracle_cluster::log_archive::{LogArchive, Wanted};
use coracle_cluster::log_follower::{At, Follower};
use coracle_cluster::mark_file::{Surroundings, header};
use coracle_cluster::membership::Stored;
use coracle_cluster::services::Joining;
use runtime::Now;
use wire::position::Position;

/// Implements the trait `LogConsumer` by its earlier name, `Follower`. Stores the last position
/// consumed.
struct Reader(Position);

impl Follower for Reader {
    fn limit(&self) -> Position {
        Position(i64::MAX)
    }

    fn position(&self) -> Position {
        self.0
    }

    fn end(&self) -> Option<Position> {
        None
    }

    fn take(&mut self, input: Input<'_>) {
        if let Input::Consumed(position) = input {
            self.0 = position;
        }
    }
}

#[test]
fn types_functions_and_traits_have_their_earlier_names() {
    // The next three lines only have to compile.
    let _: [fn(&mut LogArchive) -> Option<Wanted>; 1] = [LogArchive::wants];
    let _: fn(_, _, _) -> io::Result<()> = Directory::lose;
    let _: [fn(At<'_>, Joining, Stored); 1] = [|_, _, _| ()];
    let mut reader = Reader(Position(0));
    reader.take(Input::Consumed(Position(32)));
    assert_eq!(reader.position(), Position(32));
    assert!(matches!(Taken::Of(ClusterSessionId(1)), Taken::Of(_)));
    let surroundings = Surroundings {
        aeron_directory: "/d",
        archive_stream_id: 10,
        authenticator: "",
        services_directory: "",
        process_id: 7,
    };
    assert_eq!(header(&Config::aeron_defaults(), surroundings, Now::default()).pid, 7);
}
