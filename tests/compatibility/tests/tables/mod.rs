//! Opens `data/tables`, which `make-table-data.sh` has made with the commit 944dc6bf.

use std::path::Path;
use std::process::Command;

use crate::node::Node;

const PROGRAM: &str = env!("CARGO_BIN_EXE_earlier-history");

#[test]
fn rows_indexes_and_keys_on_disk_open_from_their_snapshot() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/tables");
    let node = Node::start(PROGRAM, 27_800, Some(&stored));
    // The load repeats the 1,000 stored keys, and fails if one is executed again.
    for (task, end) in [("look-up", "1000"), ("load", "1500"), ("audit", "1500")] {
        let arguments = [task, &node.endpoints(), "random", "0", end];
        let output = Command::new(PROGRAM).args(arguments).output().unwrap();
        assert!(output.status.success(), "{task}: {output:?}");
    }
    // A member that had executed the whole log instead would have all rows in its buffers.
    assert_eq!(node.cluster_directory().join("tables-0/open").read_dir().unwrap().count(), 3);
}
