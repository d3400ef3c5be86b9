//! Sends its arguments as one request, and prints the answer: `client deposit ann 100`.

use std::error::Error;
use std::io::Write as _;

use coracle::ClusterConnection;

/// The members' hosts, as in `member0.toml`. The environment variable `MEMBERS` overrides them.
const MEMBERS: &str = "127.0.0.1,127.0.0.1,127.0.0.1";

fn main() -> Result<(), Box<dyn Error>> {
    let request = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
    let members = std::env::var("MEMBERS").unwrap_or_else(|_| MEMBERS.to_string());
    let cluster = ClusterConnection::connect(&members).map_err(|error| error.to_string())?;
    let answer = cluster.request(request.as_bytes()).map_err(|error| error.to_string())?;
    writeln!(std::io::stdout(), "{}", String::from_utf8_lossy(&answer))?;
    Ok(cluster.close()?)
}
