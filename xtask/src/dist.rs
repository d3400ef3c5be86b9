//! `dist`: builds the program `coracle` as a static binary, a Debian package with it, and the
//! packages of the public crates.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Files of the repository that the package installs, each with its directory in the package.
const FILES: [(&str, &str); 7] = [
    ("README.md", "usr/share/doc/coracle"),
    ("LICENSE-APACHE", "usr/share/doc/coracle"),
    ("LICENSE-MIT", "usr/share/doc/coracle"),
    ("docs/licences.md", "usr/share/doc/coracle"),
    ("docs/deployment/orders.service", "usr/share/doc/coracle/examples"),
    ("docs/monitoring/alerts.yml", "usr/share/doc/coracle/examples"),
    ("docs/monitoring/grafana-dashboard.json", "usr/share/doc/coracle/examples"),
];

/// Builds the binary and the packages for this machine's architecture. Returns their paths, which
/// are in `target/dist`. `maintainer` is the field of that name in the Debian package.
pub(crate) fn run(root: &Path, maintainer: &str) -> Result<Vec<PathBuf>, String> {
    let architecture = std::env::consts::ARCH;
    let control = control_file(architecture, maintainer)?;
    let target = format!("{architecture}-unknown-linux-musl");
    let mut build = cargo(root);
    build.args(["build", "--release", "--locked", "--package", "coracle-cli"]);
    build.args(["--target", &target, "--target-dir", "target"]);
    execute(&mut build).map_err(|cause| {
        format!("{cause}; if the target is missing, run `rustup target add {target}`")
    })?;

    let program = root.join("target").join(&target).join("release/coracle");
    let (output, content) = (root.join("target/dist"), root.join("target/debian"));
    let binary = output.join(format!("coracle-{VERSION}-{target}"));
    install(&program, &binary, "755")?;
    // Removes the files of an earlier run, if there was one.
    let _ = fs::remove_dir_all(&content);
    install(&program, &content.join("usr/bin/coracle"), "755")?;
    for (file, directory) in FILES {
        let name = file.rsplit('/').next().unwrap_or(file);
        install(&root.join(file), &content.join(directory).join(name), "644")?;
    }
    let control_source = root.join("target/debian-control");
    fs::write(&control_source, control).map_err(|error| format!("control file: {error}"))?;
    install(&control_source, &content.join("DEBIAN/control"), "644")?;
    let package = output.join(format!("coracle_{VERSION}_{}.deb", debian_name(architecture)?));
    let mut pack = Command::new("dpkg-deb");
    execute(pack.args(["--root-owner-group", "--build"]).arg(&content).arg(&package))?;
    Ok([vec![binary, package], package_crates(root, &output)?].concat())
}

/// Writes the .crate file of each public crate into `output`. CI checks that they compile.
fn package_crates(root: &Path, output: &Path) -> Result<Vec<PathBuf>, String> {
    let names = public_crates(root).map_err(|error| format!("crates: {error}"))?;
    let mut package = cargo(root);
    package.args(["package", "--quiet", "--no-verify", "--allow-dirty", "--target-dir", "target"]);
    execute(package.args(names.iter().flat_map(|name| ["--package", name])))?;
    let copy = |name: &String| {
        let file = format!("{name}-{VERSION}.crate");
        let destination = output.join(&file);
        install(&root.join("target/package").join(file), &destination, "644").map(|()| destination)
    };
    names.iter().map(copy).collect()
}

fn public_crates(root: &Path) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(root.join("crates"))? {
        let manifest = fs::read_to_string(entry?.path().join("Cargo.toml"))?;
        if !manifest.lines().any(|line| line == "publish = false") {
            let name = manifest.lines().find_map(|line| line.strip_prefix("name = "));
            names.extend(name.map(|name| name.trim_matches('"').to_string()));
        }
    }
    names.sort();
    Ok(names)
}

fn cargo(root: &Path) -> Command {
    let mut command = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    command.current_dir(root);
    command
}

fn debian_name(architecture: &str) -> Result<&'static str, String> {
    match architecture {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        _ => Err(format!("architecture {architecture}: expected x86_64 or aarch64")),
    }
}

fn control_file(architecture: &str, maintainer: &str) -> Result<String, String> {
    if maintainer.is_empty() || maintainer.contains(char::is_control) {
        return Err(format!("--maintainer {maintainer:?}: expected one line of text"));
    }
    Ok(format!(
        "Package: coracle\nVersion: {VERSION}\nArchitecture: {}\nMaintainer: {maintainer}\n\
         Section: net\nPriority: optional\n\
         Description: media driver, archive and Raft cluster, compatible with Aeron\n \
         Runs services as redundant deterministic state machines. Contains the\n \
         program coracle, with the commands for operators.\n",
        debian_name(architecture)?
    ))
}

/// Copies a file. The modes of the copy and of new directories do not depend on the umask.
fn install(source: &Path, destination: &Path, mode: &str) -> Result<(), String> {
    execute(Command::new("install").args(["-D", "--mode", mode]).arg(source).arg(destination))
}

fn execute(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?}: {status}")),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_of_the_package_exist() {
        for (file, _) in FILES {
            assert!(crate::tidy::root().join(file).is_file(), "{file}");
        }
    }

    #[test]
    fn only_public_crates_are_packaged() {
        let names = public_crates(&crate::tidy::root()).unwrap();
        let has = |name: &str| names.iter().any(|it| it == name);
        assert!(has("coracle") && has("coracle-cli") && !has("coracle-chaos"), "{names:?}");
    }

    #[test]
    fn a_maintainer_cannot_add_fields_to_the_control_file() {
        assert!(control_file("x86_64", "a\nDepends: b").is_err());
        assert!(control_file("aarch64", "a").unwrap().contains("\nArchitecture: arm64\n"));
    }
}
