//! Layer 8 of ARCHITECTURE.md: development tasks of the project.
//!
//! `cargo xtask tidy` lists violations of STYLE.md and ARCHITECTURE.md.
//! `cargo xtask check NAME` runs one of the long checks, which `cargo xtask check --help` lists.
//! `cargo xtask dist` builds a static program, a Debian package, the libraries and the crates.
//! `cargo xtask book` builds the manual as a book.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.

mod book;
mod bugs;
mod check;
mod dist;
mod instructions;
mod interop;
mod programs;
mod tidy;

use clap::{Parser, Subcommand};
use std::fmt::Display;
use std::path::PathBuf;
use std::process::ExitCode;

/// Development tasks of the project.
#[derive(Parser)]
#[command(name = "xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Check the rules of STYLE.md and ARCHITECTURE.md that a program can check.
    Tidy,
    /// Run a check that takes long. It ends with one line that says whether the check passed, and
    /// which command repeats a failure.
    Check {
        #[command(subcommand)]
        check: check::Check,
    },
    /// Build the program as a static binary, its packages and the libraries, in target/dist.
    Dist {
        /// The maintainer that the package names: a name and a mail address.
        #[arg(long, default_value = "unknown")]
        maintainer: String,
    },
    /// Build the manual as a book with search, in target/book. Needs mdBook.
    Book,
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().collect();
    match Arguments::parse_from(&words).task {
        Task::Tidy => report(tidy::check(&tidy::root())),
        Task::Check { check } => check::run(&check, &check::command_line(&words)),
        Task::Dist { maintainer } => report_files(dist::run(&tidy::root(), &maintainer)),
        Task::Book => report_files(book::run(&tidy::root()).map(|page| vec![page])),
    }
}

fn report_files(result: Result<Vec<PathBuf>, impl Display>) -> ExitCode {
    match result {
        Ok(files) => {
            files.iter().for_each(|file| println!("{}", file.display()));
            ExitCode::SUCCESS
        }
        Err(cause) => {
            println!("{cause}");
            ExitCode::FAILURE
        }
    }
}

fn report(result: Result<Vec<tidy::Problem>, tidy::TidyError>) -> ExitCode {
    match result {
        Ok(problems) if problems.is_empty() => ExitCode::SUCCESS,
        Ok(problems) => {
            problems.iter().for_each(|problem| println!("{problem}"));
            println!("{} problems", problems.len());
            ExitCode::FAILURE
        }
        Err(error) => {
            println!("{error}");
            ExitCode::FAILURE
        }
    }
}
