//! Layer 8 of ARCHITECTURE.md: example services and clients, in `src/bin`. The modules of this
//! library are typed services.
//!
//! | program | description |
//! |---|---|
//! | `echo` | runs a node with the smallest service |
//! | `counter` | runs a node with a service that has a timer and snapshots |
//! | `order_book` | runs a node with an order book, places orders and prints the results |
//! | `large_state` | runs a node with a state of any size, or a client that measures its pauses |
//! | `history` | runs a ledger with a table on disk, or the clients that measure and audit it |
//! | `client` | sends messages to a cluster and prints the answers |
//!
//! `echo` and `counter` need a configuration file, such as `examples/node.toml`.
//! `docs/reference/configuration.md` describes its options.

#![forbid(unsafe_code)]

pub mod hello;
pub mod market;
pub mod payments;
pub mod queue;
pub mod tickets;
