//! Layer 8 of ARCHITECTURE.md: checks that programs, options and files of earlier versions still
//! work.
//!
//! | path | content |
//! |---|---|
//! | `programs` | programs that were written against the first version. Never change their code: if a program no longer compiles, the API is no longer compatible |
//! | `tests/api` | tests that use the public API of each crate as that version had it |
//! | `data/options.txt` | the options of that version, with their defaults |
//! | `data/node` | the directory of a member that ran that version, and was killed after a snapshot and further messages |
//! | `data/cluster` | the directories of two of three members, and of their backup, from the last version without identities of logs. All have purged their logs |

#![forbid(unsafe_code)]
