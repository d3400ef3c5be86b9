//! Layer 8 of ARCHITECTURE.md: checks that programs, options and files of earlier versions still
//! work.
//!
//! | path | content |
//! |---|---|
//! | `programs` | programs that were written against the first version. Never change their code: if a program no longer compiles, the API is no longer compatible |
//! | `programs/8f286534` | the examples and the template of that commit, byte for byte. `tests/examples.rs` compiles them and runs their tests |
//! | `programs/7e0deba9` | a typed service and its client, which must compile with that commit too. `.ci/upgrade` runs both builds in one cluster |
//! | `programs/944dc6bf` | the example `history` of that commit, with a table on disk |
//! | `tests/api` | tests that use the public API of each crate as the first version had it |
//! | `data/options.txt` | the options of that version, with their defaults |
//! | `data/node` | the directory of a member that ran that version, and was killed after a snapshot and further messages |
//! | `data/cluster` | the directories of two of three members, and of their backup, from the last version without identities of logs. All have purged their logs |
//! | `data/typed` | the directory of a member of 7e0deba9 that ran this typed service and was killed, with the answers, state and events that its client got. `make-typed-data.sh` has made it |
//! | `data/tables` | the directory of a member of 944dc6bf that ran `history` and was killed. `make-table-data.sh` has made it |

#![forbid(unsafe_code)]
