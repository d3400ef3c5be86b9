//! Runs `coracle new`. The crate `new-project` compiles and tests the sources that it writes.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::process::Command;

use coracle::NodeOptions;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Dropping this removes the directory.
struct Directory(PathBuf);

impl Directory {
    fn new(test: &str) -> Self {
        let path = std::env::temp_dir().join(format!("coracle-new-{test}-{}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    /// Runs `coracle new` here. The error is what the program has printed.
    fn run(&self, arguments: &[&str]) -> Result<(), String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        let output = command.current_dir(&self.0).arg("new").args(arguments).output().unwrap();
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| String::from_utf8(output.stderr).unwrap())
    }

    /// Writes a package with an empty library here. `more` is the end of its manifest.
    fn write_package(&self, name: &str, more: &str) {
        let stem = format!("{name}-{VERSION}");
        std::fs::create_dir_all(self.0.join(&stem).join("src")).unwrap();
        std::fs::write(self.0.join(&stem).join("src/lib.rs"), "").unwrap();
        let manifest = format!("[package]\nname = \"{name}\"\nversion = \"{VERSION}\"\n{more}");
        std::fs::write(self.0.join(&stem).join("Cargo.toml"), manifest).unwrap();
        let mut tar = Command::new("tar");
        tar.current_dir(&self.0).args(["-c", "-z", "-f", &format!("{stem}.crate"), &stem]);
        assert!(tar.status().unwrap().success());
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_new_project_has_the_tested_sources_a_valid_manifest_and_valid_options() {
    let directory = Directory::new("valid");
    directory.run(&["my-ledger"]).unwrap();
    let project = directory.0.join("my-ledger");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(&project).args(["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let metadata: serde_json::Value =
        serde_json::from_slice(&cargo.output().unwrap().stdout).unwrap();
    let package = &metadata["packages"][0];
    assert_eq!(package["name"], "my-ledger");
    assert!(Path::new(package["dependencies"][0]["path"].as_str().unwrap()).join("src").is_dir());
    let targets = package["targets"].as_array().unwrap();
    assert_eq!(targets.len(), 5);
    for path in targets.iter().map(|target| Path::new(target["src_path"].as_str().unwrap())) {
        let tested = Path::new("template").join(path.strip_prefix(&project).unwrap());
        assert_eq!(std::fs::read(path).unwrap(), std::fs::read(tested).unwrap());
    }
    for id in 0..3 {
        let options = NodeOptions::read(&project.join(format!("member{id}.toml"))).unwrap();
        assert_eq!(options.settings().unwrap().config().unwrap().cluster.member.member_id, id);
    }
}

#[test]
fn invalid_arguments_create_nothing_and_an_existing_project_is_kept() {
    let directory = Directory::new("invalid");
    directory.run(&["ledger", "--git", "file:///coracle"]).unwrap();
    for (arguments, error) in [
        (&["ledger"][..], "cannot create ledger"),
        (&["My Ledger"], "expected a lower-case letter"),
        (&[".."], "expected a lower-case letter"),
        (&["coracle"], "a package of that name"),
        (&["other", "--git", "host:coracle"], "expected a URL"),
        (&["other", "--image", "a b"], "expected a name such as"),
        (&["other", "--path", "."], "expected Coracle's repository"),
        (&["other", "--packages", "."], "expected a file made by `cargo package`"),
    ] {
        assert!(directory.run(arguments).unwrap_err().contains(error), "{arguments:?}");
    }
    assert_eq!(std::fs::read_dir(&directory.0).unwrap().count(), 1);
    let manifest = std::fs::read_to_string(directory.0.join("ledger/Cargo.toml")).unwrap();
    assert!(manifest.contains("coracle = { git = \"file:///coracle\" }"));
}

#[test]
fn a_project_from_packages_vendors_the_crates_that_it_needs() {
    let directory = Directory::new("packages");
    let table = |kind: &str, name: &str| {
        format!("\n[{kind}.{name}]\nversion = \"{VERSION}\"\npackage = \"coracle-{name}\"\n")
    };
    let features = "\n[features]\ntestkit = []\n".to_string();
    directory.write_package("coracle", &(features + &table("dependencies", "node")));
    let tables = table("dependencies", "wire") + &table("dev-dependencies", "order-book");
    directory.write_package("coracle-node", &tables);
    directory.write_package("coracle-wire", "");
    directory.write_package("coracle-order-book", "");
    directory.run(&["ledger", "--packages", "."]).unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.current_dir(directory.0.join("ledger")).args(["tree", "--offline"]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8(output.stdout).unwrap().contains("ledger/vendor/coracle-wire-"));
    assert_eq!(std::fs::read_dir(directory.0.join("ledger/vendor")).unwrap().count(), 3);
}

#[test]
fn the_package_of_the_program_is_a_workspace_of_its_own() {
    let directory = Directory::new("program");
    directory.write_package("coracle", "\n[features]\ntestkit = []\n");
    let library = format!("\n[dependencies.coracle]\nversion = \"{VERSION}\"\n");
    let book = library.replace("coracle", "book") + "package = \"coracle-order-book\"\n";
    directory.write_package("coracle-cli", &(library + &book));
    directory.write_package("coracle-order-book", "");
    directory.run(&["ledger", "--packages", "."]).unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(directory.0.join(format!("ledger/vendor/coracle-cli-{VERSION}")));
    let output = cargo.args(["tree", "--offline"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let manifest = std::fs::read_to_string(directory.0.join("ledger/Cargo.toml")).unwrap();
    assert!(!manifest.contains("order-book"));
}

#[test]
fn the_files_for_deployment_have_names_that_kubernetes_accepts() {
    let directory = Directory::new("names");
    directory.run(&["my_ledger_"]).unwrap();
    let read = |name| std::fs::read_to_string(directory.0.join("my_ledger_").join(name)).unwrap();
    assert!(read("values.yaml").contains("image: \"my-ledger:0.1.0\""));
    assert!(read("README.md").contains("helm upgrade --install my-ledger ./chart"));
    assert!(read("keys/helm.yaml").contains("member-4.key"));
}

#[test]
fn a_damaged_package_is_named_and_leaves_no_project() {
    let directory = Directory::new("damaged");
    let file = format!("coracle-{VERSION}.crate");
    std::fs::write(directory.0.join(&file), "no archive").unwrap();
    assert!(directory.run(&["ledger", "--packages", "."]).unwrap_err().contains(&file));
    assert!(!directory.0.join("ledger").exists());
}
