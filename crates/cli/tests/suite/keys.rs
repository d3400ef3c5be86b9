//! Tests of `coracle keys`, and of what other commands say about its files.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

const MEMBER: &str = "--hosts localhost --base-port 23700 --directory node --member-id 0";

/// A working directory in which `coracle keys init` has run.
struct Office(PathBuf);

impl Office {
    fn new(name: &str) -> Self {
        let name = format!("coracle-keys-{name}-{}", std::process::id());
        let office = Self(std::env::temp_dir().join(name));
        fs::create_dir(&office.0).unwrap();
        office.run("keys init").unwrap();
        office
    }

    fn run(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        let output = command.current_dir(&self.0).args(line.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join("keys").join(name)).unwrap()
    }
}

impl Drop for Office {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn only_a_revocation_changes_the_files_of_others() {
    let office = Office::new("files");
    let member = office.read("member-0.key");
    office.run("keys issue alice --role client").unwrap();
    office.run("keys renew alice").unwrap();
    assert_eq!(office.read("member-0.key"), member);
    office.run("keys revoke alice").unwrap();
    assert_ne!(office.read("member-0.key"), member);
    assert!(office.run("keys list").unwrap().lines().next().unwrap().ends_with("revoked"));
    for name in ["authority", "member-0.key"] {
        let mode = fs::metadata(office.0.join("keys").join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{name}");
    }
}

#[test]
fn the_keys_of_members_last_ten_years_and_others_one() {
    let office = Office::new("lifetimes");
    office.run("keys helm").unwrap();
    for command in ["keys list", "keys renew"] {
        office.run(command).unwrap();
        let list = office.run("keys list").unwrap();
        let year_of = |name: &str| -> i32 {
            let line = list.lines().find(|line| line.starts_with(name)).unwrap();
            line.split_whitespace().nth(2).unwrap()[..4].parse().unwrap()
        };
        // Leap days may move an expiry into the year before.
        for member in ["member-0", "member-4"] {
            assert!((8..=9).contains(&(year_of(member) - year_of("operator"))), "{list}");
        }
    }
}

#[test]
fn a_rotation_keeps_each_expiry_unless_it_is_given_one() {
    let office = Office::new("rotation");
    office.run("keys issue guest --role client --valid-for 2h").unwrap();
    let (list, file) = (office.run("keys list").unwrap(), office.read("guest.key"));
    office.run("keys rotate").unwrap();
    assert_ne!(office.read("guest.key"), file);
    assert_eq!(office.run("keys list").unwrap(), list);
    assert!(list.contains("expiring"), "{list}");
    office.run("keys retire").unwrap();
    office.run("keys rotate --valid-for 1y").unwrap();
    assert!(!office.run("keys list").unwrap().contains("expiring"));
}

#[test]
fn mistakes_are_named_and_change_nothing() {
    let office = Office::new("mistakes");
    let authority = office.read("authority");
    for (line, expected) in [
        ("keys init", "authority"),
        ("keys issue ../a --role client", "ASCII letters"),
        ("keys issue member-3 --role client", "only they"),
        ("keys issue a --role client --valid-for 3", "such as 12h"),
        ("keys revoke nobody", "nobody"),
        ("keys renew nobody", "nobody"),
        (&format!("node {MEMBER} --key-file keys/member-1.key"), "member-1"),
        (&format!("node {MEMBER} --key-file keys/authority"), "keys/authority"),
        (&format!("node {MEMBER} --encryption require"), "needs a key file"),
    ] {
        let error = office.run(line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
        assert!(authority.split_whitespace().all(|it| it.len() < 64 || !error.contains(it)));
    }
    assert_eq!(office.read("authority"), authority);
}

#[test]
fn doctor_warns_a_month_before_a_key_expires() {
    let office = Office::new("doctor");
    let file = "hosts = ['localhost']\nbase_port = 23710\ndirectory = 'node'\nmember_id = 0\n\
                key_file = 'keys/member-0.key'";
    fs::write(office.0.join("member.toml"), file).unwrap();
    for (time, is_due) in [("31d", false), ("29d", true)] {
        office.run(&format!("keys renew --valid-for {time}")).unwrap();
        let (Ok(text) | Err(text)) = office.run("doctor member.toml");
        assert!(text.contains("the key of member-0"), "{text}");
        assert_eq!(text.contains("coracle keys renew"), is_due, "{text}");
    }
}

#[test]
fn the_values_for_helm_follow_the_keys_of_pods_and_have_no_others() {
    let office = Office::new("helm");
    let member = office.read("member-0.key");
    office.run("keys issue alice --role operator").unwrap();
    office.run("keys helm --members 4").unwrap();
    assert_eq!(office.read("member-0.key"), member);
    let names = ["backup", "gateway", "member-0", "member-1", "member-2", "member-3", "operator"];
    for command in ["helm --members 1", "renew member-1", "revoke alice", "rotate", "retire"] {
        assert!(office.run(&format!("keys {command}")).unwrap().contains("helm.yaml: 7 keys"));
        let line = |name| {
            let text = serde_json::Value::from(office.read(&format!("{name}.key")));
            format!("    {name}.key: {text}\n")
        };
        let files = format!("  files:\n{}", names.map(line).concat());
        assert!(office.read("helm.yaml").ends_with(&files), "{command}");
    }
    let mode = fs::metadata(office.0.join("keys/helm.yaml")).unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0);
}

#[test]
fn keys_for_helm_replace_a_revoked_key_but_none_of_another_role() {
    let office = Office::new("helm-roles");
    office.run("keys issue gateway --role client").unwrap();
    assert!(office.run("keys helm").unwrap_err().contains("exists: revoke it"));
    assert!(!office.0.join("keys/helm.yaml").exists());
    office.run("keys revoke gateway").unwrap();
    assert!(office.run("keys helm").unwrap().contains("gateway.key: gateway, until"));
}
