//! The client of the README, for the service `hello`. Its argument lists the members.

#![allow(clippy::print_stdout)] // This program prints the answer.

use std::error::Error;

use coracle_examples::hello::Visits;

fn main() -> Result<(), Box<dyn Error>> {
    let members = std::env::args().nth(1).ok_or("give the members: host1,host2,host3")?;
    let visits = coracle::typed::Client::<Visits>::connect(&members)?.execute(&"world".into())?;
    println!("hello, world: visit {visits}");
    Ok(())
}
