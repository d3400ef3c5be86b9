//! A member that runs the service of the README. `hello_client` is its client.
//!
//! ```text
//! cargo run -p coracle-examples --bin hello -- examples/node.toml
//! cargo run -p coracle-examples --bin hello_client -- 127.0.0.1:20002
//! ```

use coracle_examples::hello::Visits;

fn main() -> std::process::ExitCode {
    coracle::typed::run::<Visits>()
}
