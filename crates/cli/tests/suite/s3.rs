//! What the commands for S3 refuse before they send a request. `.ci/s3` tests them with a server.

#![allow(clippy::unwrap_used)]

use std::process::Command;

const BACKUP: &str = "backup --members 127.0.0.1:1 --host 127.0.0.1 --directory copy";

/// The error of a command that has no credentials, and must create no file.
fn refusal(line: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    let output =
        command.args(line.split(' ')).env_clear().current_dir(&directory).output().unwrap();
    assert!(!output.status.success(), "{line}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0, "{line}");
    String::from_utf8(output.stderr).unwrap()
}

/// Each command that takes an address.
fn commands(address: &str) -> [String; 4] {
    let (upload, restore) = (format!("{BACKUP} --to"), "backup restore".to_string());
    [(upload, ""), (restore, " member"), ("backup verify".into(), ""), ("backup list".into(), "")]
        .map(|(start, end)| format!("{start} {address}{end} --s3-endpoint http://127.0.0.1:1"))
}

#[cfg(not(feature = "s3"))]
#[test]
fn without_the_feature_an_address_is_refused_with_the_name_of_the_feature() {
    for line in commands("s3://bucket/prefix") {
        assert!(refusal(&line).contains("lacks the cargo feature s3"), "{line}");
    }
}

#[cfg(feature = "s3")]
#[test]
fn an_invalid_address_is_refused() {
    for line in commands("s3://bucket//prefix") {
        assert!(refusal(&line).contains("expected s3://BUCKET"), "{line}");
    }
}

#[test]
fn flags_that_would_have_no_effect_and_unclear_durations_are_refused() {
    assert!(refusal(&format!("{BACKUP} --grace 1d")).contains("--to"));
    assert!(refusal(&format!("{BACKUP} --s3-region x")).contains("need --to"));
    assert!(refusal("backup verify copy --log 1").contains("need an address"));
    assert!(refusal("backup repair s3://bucket member").contains("needs a directory"));
    for keep in ["0", "30", "1w"] {
        assert!(refusal(&format!("{BACKUP} --to s3://b --keep {keep}")).contains("above 0"));
    }
}
