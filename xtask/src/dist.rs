//! `dist`: builds the program `coracle` as a static binary, a Debian package with it, the libraries
//! for C and Java, and the packages of the public crates.

mod c_library;
mod debian;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Builds the binary and the packages for this machine's architecture. Returns their paths, which
/// are in `target/dist`. `maintainer` is the field of that name in the Debian package.
pub(crate) fn run(root: &Path, maintainer: &str) -> Result<Vec<PathBuf>, String> {
    let architecture = std::env::consts::ARCH;
    let package = debian::Package::new(architecture, maintainer)?;
    let target = format!("{architecture}-unknown-linux-musl");
    let mut build = cargo(root);
    build.args(["build", "--release", "--locked", "--package", "coracle-cli"]);
    build.args(["--target", &target, "--target-dir", "target"]);
    execute(&mut build).map_err(|cause| {
        format!("{cause}; this needs musl-gcc, and `rustup target add {target}`")
    })?;

    let program = root.join("target").join(&target).join("release/coracle");
    let output = root.join("target/dist");
    let binary = output.join(format!("coracle-{VERSION}-{target}"));
    install(&program, &binary, "755")?;
    let files =
        vec![binary, package.build(root, &program, &output)?, c_library::build(root, &output)?];
    Ok([files, vec![build_jar(root, &output)?], package_crates(root, &output)?].concat())
}

/// Maven builds the native library too.
fn build_jar(root: &Path, output: &Path) -> Result<PathBuf, String> {
    install_licences(root, &root.join("target/java-client/classes/META-INF"))?;
    let mut maven = Command::new("mvn");
    execute(maven.args(["--quiet", "--file", "crates/java", "package"]).current_dir(root))?;
    let name = format!("coracle-client-{VERSION}.jar");
    let jar = output.join(&name);
    install(&root.join("target/java-client").join(name), &jar, "644").map(|()| jar)
}

/// Writes the .crate file of each public crate into `output`. `.ci/slow` compiles them.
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
        let path = entry?.path();
        if !path.is_dir() {
            continue;
        }
        let manifest = fs::read_to_string(path.join("Cargo.toml"))?;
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

/// Copies a file. The modes of the copy and of new directories do not depend on the umask.
fn install(source: &Path, destination: &Path, mode: &str) -> Result<(), String> {
    execute(Command::new("install").args(["-D", "--mode", mode]).arg(source).arg(destination))
}

fn install_text(text: &str, destination: &Path) -> Result<(), String> {
    install(Path::new("/dev/null"), destination, "644")?;
    fs::write(destination, text).map_err(|error| format!("{}: {error}", destination.display()))
}

/// Writes the list of the libraries and their licences into the directory `documents`.
fn install_licences(root: &Path, documents: &Path) -> Result<(), String> {
    let list = output_of(Command::new("bash").arg(root.join(".ci/licences")))?;
    install_text(&list, &documents.join("licences.md"))
}

/// Like [`execute`], but returns the standard output.
fn output_of(command: &mut Command) -> Result<String, String> {
    match command.stderr(Stdio::inherit()).output() {
        Ok(it) if it.status.success() => Ok(String::from_utf8_lossy(&it.stdout).into_owned()),
        Ok(it) => Err(format!("{command:?}: {}", it.status)),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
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
    fn the_jar_has_the_version_of_the_package() {
        let project = fs::read_to_string(crate::tidy::root().join("crates/java/pom.xml")).unwrap();
        assert!(project.contains(&format!("\n  <version>{VERSION}</version>")));
    }

    #[test]
    fn only_public_crates_are_packaged() {
        let names = public_crates(&crate::tidy::root()).unwrap();
        let has = |name: &str| names.iter().any(|it| it == name);
        assert!(has("coracle") && has("coracle-cli") && !has("coracle-chaos"), "{names:?}");
    }
}
