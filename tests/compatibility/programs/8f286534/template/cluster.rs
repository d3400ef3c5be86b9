//! Runs all three members in one process, for development, until Ctrl-C.

use std::error::Error;
use std::path::Path;

use coracle::properties::Sources;
use coracle::{NodeConfiguration, NodeOptions};
use service::Ledger;

fn main() -> Result<(), Box<dyn Error>> {
    let stop = coracle::os::signal::termination()?;
    let mut nodes = Vec::new();
    for file in ["member0.toml", "member1.toml", "member2.toml"].map(Path::new) {
        let options =
            NodeConfiguration::read(Some(file), NodeOptions::default(), &Sources::default());
        let node =
            options.map_err(|error| error.to_string())?.launch(vec![Box::<Ledger>::default()]);
        nodes.push(node.map_err(|error| format!("{}: {error}", file.display()))?);
    }
    eprintln!("Three members run. In another terminal: cargo run --bin client deposit ann 100");
    for node in nodes {
        node.wait_unless(&stop)?;
    }
    Ok(())
}
