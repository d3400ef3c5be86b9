//! Runs `coracle bench` for a moment. Its figures are not judged, but its audits are.

#![allow(clippy::unwrap_used)]

use std::process::Command;

/// The names of the rows of single runs.
fn rows(arguments: &[&str]) -> Vec<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    command.arg("bench").args(arguments);
    let output = command.args("--pairs 1 --seconds 1 --warm-up 1".split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let name = |line: &str| Some(line.strip_prefix("  1 ")?.split(' ').next()?.to_string());
    text.lines().filter_map(name).collect()
}

#[test]
fn the_ledger_passes_its_audit_with_keys_and_events() {
    assert_eq!(rows(&["transfers", "--accounts", "1000", "--only", "random ids"]), ["Coracle"]);
}

#[test]
fn the_exchange_makes_the_trades_of_another_order_book_also_with_keys() {
    let arguments = ["exchange", "--encrypted", "--rates", "2k"];
    assert_eq!(rows(&arguments), ["Coracle", "encrypted"]);
}

#[test]
fn the_page_of_figures_has_the_measured_case_and_no_path() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    command.args("bench figures --accounts 1000 --pairs 1 --seconds 1 --warm-up 1".split(' '));
    let output = command.args(["--only", "1,000"]).arg(directory.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let read = |name| std::fs::read_to_string(directory.path().join(name)).unwrap();
    let page = read("figures.md");
    let headings: Vec<_> = page.lines().filter_map(|it| it.strip_prefix("## ")).collect();
    assert_eq!(headings, ["Transfers", "Throughput of an echo"]);
    assert!(page.contains("| batches of 1,000 | Coracle | "), "{page}");
    assert!(!page.contains(directory.path().to_str().unwrap()), "{page}");
    assert!(read("figures.svg").contains(">batches of 1,000</text>"));
}

#[test]
#[ignore = "needs PostgreSQL, whose programs POSTGRES_BIN names"]
fn both_ledgers_pass_their_audits_under_each_load() {
    let programs = std::env::var("POSTGRES_BIN").unwrap();
    assert_eq!(
        rows(&["transfers", "--accounts", "1000", "--postgres", &programs]),
        ["Coracle", "PostgreSQL"].repeat(4)
    );
}
