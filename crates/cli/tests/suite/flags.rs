//! Checks that every command still accepts the flags that `flags.txt` lists.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;
use std::process::Command;

#[test]
fn commands_keep_their_flags() {
    let mut flags: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in include_str!("flags.txt").lines() {
        let (command, flag) = line.rsplit_once(' ').unwrap();
        flags.entry(command).or_default().push(flag);
    }
    assert!(flags.len() > 10, "{flags:?}");
    for (command, flags) in flags {
        let mut help = Command::new(env!("CARGO_BIN_EXE_coracle"));
        let output = help.args(command.split(' ')).arg("--help").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let words: Vec<_> = text.split_whitespace().collect();
        let missing: Vec<_> = flags.iter().filter(|flag| !words.contains(flag)).collect();
        assert!(missing.is_empty(), "coracle {command} lacks {missing:?}");
    }
}
