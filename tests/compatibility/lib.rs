//! Layer 8 of ARCHITECTURE.md: checks that the files of earlier versions still open.
//!
//! | path | content |
//! |---|---|
//! | `programs` | the services that open `data`, and their clients. Edit them as the changelog tells users to; never edit `data` |
//! | `programs/7e0deba9` | a typed service and its client, which have made `data/typed` |
//! | `programs/8b892fff` | `bank.rs` is a typed service and its client, and must compile with that commit too. `next.rs` adds its next version. `.ci/upgrade` runs both builds in one cluster |
//! | `programs/944dc6bf` | the example `history` of that commit, with a table on disk |
//! | `programs/format-9` | a typed service with connections, topics, random values and its own codec |
//! | `data/node` | the directory of a member that ran the first version, and was killed after a snapshot and further messages |
//! | `data/cluster` | the directories of two of three members, and of their backup, from the last version without identities of logs. All have purged their logs |
//! | `data/typed` | the directory of a member of 7e0deba9 that ran this typed service and was killed, with the answers, state and events that its client got. `make-typed-data.sh` has made it |
//! | `data/tables` | the directory of a member of 944dc6bf that ran `history` and was killed. `make-table-data.sh` has made it |
//! | `data/format-9` | the directory of a member that ran that service and was killed, with what its client got. `make-format-9-data.sh` has made it |

#![forbid(unsafe_code)]
