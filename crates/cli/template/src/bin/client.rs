//! Sends its arguments as one request, and prints the answer: `client deposit ann 100`.

use std::error::Error;
use std::io::Write as _;

use coracle::ConnectOptions;
use coracle::typed::Client;
use service::{Command, Ledger, Query};

/// The members' hosts, as in `member0.toml`. The environment variable `MEMBERS` overrides them.
const MEMBERS: &str = "127.0.0.1,127.0.0.1,127.0.0.1";
/// The environment variable `CORACLE_KEY_FILE` overrides it.
const KEY_FILE: &str = "keys/client.key";

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let members = std::env::var("MEMBERS").unwrap_or_else(|_| MEMBERS.to_string());
    let key_file = std::env::var_os("CORACLE_KEY_FILE").unwrap_or_else(|| KEY_FILE.into());
    let options = ConnectOptions::new().key_file(key_file);
    let ledger = Client::<Ledger>::connect_with(&members, options).map_err(|it| it.to_string())?;
    let answer = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["deposit", name, sum] => ledger.execute(&Command::Deposit(name.into(), sum.parse()?)),
        ["withdraw", name, sum] => ledger.execute(&Command::Withdraw(name.into(), sum.parse()?)),
        ["balance", name] => ledger.query(&Query::Balance(name.into())),
        _ => return Err("expected deposit NAME SUM, withdraw NAME SUM or balance NAME".into()),
    };
    let balance = answer.map_err(|it| it.to_string())?.map_err(|it| format!("refused: {it:?}"))?;
    writeln!(std::io::stdout(), "balance {balance}")?;
    Ok(ledger.connection().close()?)
}
