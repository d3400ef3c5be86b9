//! Compiles the examples and the template of the commit 8f286534, and runs their tests.
//!
//! They are modules of this one program, because each further program takes seconds to link.

#![allow(dead_code)] // Nothing calls their functions `main`.
#![allow(deprecated, unreachable_pub)]

// The template imports `service::Ledger`. The parts of `queries` import `crate::Outcome` and
// `crate::service::INCREMENT`.
extern crate self as service;
use template_service::Ledger;
type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
const INCREMENT: &[u8] = b"+";

/// The program has another name here, because the present examples have a `ledger` too.
macro_rules! env {
    ("CARGO_BIN_EXE_ledger") => {
        std::env!("CARGO_BIN_EXE_earlier-ledger")
    };
    ($name:literal) => {
        std::env!($name)
    };
}

#[path = "../programs/8f286534/examples/client.rs"]
mod client;
#[path = "../programs/8f286534/examples/counter.rs"]
mod counter;
#[path = "../programs/8f286534/examples/echo.rs"]
mod echo;
#[path = "../programs/8f286534/examples/large_state.rs"]
mod large_state;
#[path = "../programs/8f286534/examples/ledger.rs"]
mod ledger;
#[path = "../programs/8f286534/examples/ledger_tests.rs"]
mod ledger_tests;
#[path = "../programs/8f286534/examples/load.rs"]
mod load;
#[path = "../programs/8f286534/examples/order_book.rs"]
mod orders;
#[path = "../programs/8f286534/queries/main.rs"]
mod queries;
#[path = "../programs/8f286534/examples/standby.rs"]
mod standby;
#[path = "../programs/8f286534/template/client.rs"]
mod template_client;
#[path = "../programs/8f286534/template/cluster.rs"]
mod template_cluster;
#[path = "../programs/8f286534/template/node.rs"]
mod template_node;
#[path = "../programs/8f286534/template/service.rs"]
mod template_service;
#[path = "../programs/8f286534/template/simulation.rs"]
mod template_simulation;
