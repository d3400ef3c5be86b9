//! `check api`: compares the public API of the published crates with that of an earlier commit.
//!
//! The same rustdoc describes both trees as JSON. Hidden items count too, because the paths and
//! names of earlier versions are hidden.

mod facts;
mod items;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::check::{Outcome, Verdict};
use facts::Api;
use items::{Crate, Crates};

/// Programs that were written against this commit must still compile.
const EARLIER: &str = "7e0deba9";
/// The version of rustdoc's JSON with which the tests of this module have passed. It is unstable.
const FORMAT_VERSION: u64 = 57;
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-hidden-items";

/// Hidden items by which the crates of Coracle call each other. They and their members may change.
const INTERNAL: &[&str] = &[
    // Between the container, the runner of typed services and the derive macros.
    "coracle_cluster_service::managed",
    "coracle_typed::Stored",
    // Between the clients of a cluster, and the simulation tests.
    "coracle_cluster_client::session_loop",
    "coracle_connection::agent",
];

/// Prints each change that can keep a program from compiling.
pub(crate) fn run(root: &Path) -> Outcome {
    match obstacle(root) {
        None => compare(root).unwrap_or_else(Outcome::failed),
        Some(text) => Outcome { verdict: Verdict::NotRun, text, repeat: None },
    }
}

/// Why the check cannot run here, if there is a reason.
fn obstacle(root: &Path) -> Option<String> {
    if output(Command::new("git").current_dir(root).args(["cat-file", "-e", EARLIER])).is_err() {
        return Some(format!("this checkout lacks the commit {EARLIER}"));
    }
    let empty = output(rustdoc().args(["-", "--output", "-"]).stdin(Stdio::null()));
    let Some(version) = empty.ok().and_then(|it| parse(&it).ok()?["format_version"].as_u64())
    else {
        return Some("this rustdoc writes no JSON".to_string());
    };
    let text = format!("this rustdoc writes JSON of version {version}, not {FORMAT_VERSION}");
    (version != FORMAT_VERSION).then_some(text)
}

fn compare(root: &Path) -> Result<Outcome, String> {
    let target = root.join("target/api");
    let kept = target.join(format!("{EARLIER}-{}", output(rustdoc().arg("-V"))?.trim()));
    if !kept.exists() {
        document_earlier(root, &target, &kept)?;
    }
    let earlier = Api::of(&read(&kept)?, None);
    document(root, &target)?;
    let mut breaks = Api::of(&read(&target.join("doc"))?, Some(&earlier)).breaks(&earlier);
    breaks.retain(|it| !INTERNAL.iter().any(|name| it.is_within(name)));
    breaks.iter().for_each(|it| println!("{}", it.text));
    if !breaks.is_empty() {
        return Ok(Outcome::failed(format!("{} changes break the API of {EARLIER}", breaks.len())));
    }
    let text = format!("{} paths, members and traits of {EARLIER} compared", earlier.len());
    Ok(Outcome { verdict: Verdict::Passed, text, repeat: None })
}

/// Writes the JSON of the earlier commit to `kept`. Both trees share the libraries in `target`.
fn document_earlier(root: &Path, target: &Path, kept: &Path) -> Result<(), String> {
    let failed = |error| format!("{}: {error}", target.display());
    let (tree, archive) = (target.join("tree"), target.join("tree.tar"));
    let _ = fs::remove_dir_all(&tree);
    fs::create_dir_all(&tree).map_err(failed)?;
    output(Command::new("git").current_dir(root).args(["archive", EARLIER, "-o"]).arg(&archive))?;
    output(Command::new("tar").current_dir(&tree).arg("-xf").arg(&archive))?;
    // Cargo gives the crates of both trees the same files, and could take one for the other.
    let packages = published(&tree)?;
    let clean = || output(cargo(&tree, target).arg("clean").args(&packages));
    let _ = fs::remove_dir_all(target.join("doc"));
    clean()?;
    let moved = document(&tree, target)
        .and_then(|()| fs::rename(target.join("doc"), tree.join("json")).map_err(failed));
    clean()?;
    moved?;
    fs::rename(tree.join("json"), kept).map_err(failed)?;
    fs::remove_dir_all(&tree).and_then(|()| fs::remove_file(&archive)).map_err(failed)
}

/// Writes the JSON of each published crate of `tree` to `doc` in `target`.
fn document(tree: &Path, target: &Path) -> Result<(), String> {
    let mut command = cargo(tree, target);
    command.args(["doc", "--quiet", "--no-deps", "--lib", "--features", "coracle/testkit"]);
    command.env("RUSTDOCFLAGS", format!("{RUSTDOC_FLAGS} --cap-lints=allow"));
    output(command.args(published(tree)?)).map(drop)
}

/// `--package=NAME` for each library that is published.
fn published(tree: &Path) -> Result<Vec<String>, String> {
    let mut command = cargo(tree, &tree.join("target"));
    let metadata = parse(&output(command.args(["metadata", "--no-deps", "--format-version=1"]))?)?;
    let is_library = |it: &Value| ["lib", "proc-macro"].iter().any(|kind| it["kind"][0] == *kind);
    let packages = items::list(&metadata["packages"]).iter();
    let packages = packages
        .filter(|it| it["publish"].is_null() && items::list(&it["targets"]).iter().any(is_library));
    Ok(packages.map(|it| format!("--package={}", items::text(&it["name"]))).collect())
}

/// Reads all JSON files of a directory.
fn read(directory: &Path) -> Result<Crates, String> {
    let failed = |error| format!("{}: {error}", directory.display());
    let mut crates = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.extension().is_some_and(|it| it == "json") {
            crates.push(Crate::new(parse(&fs::read_to_string(path).map_err(failed)?)?));
        }
    }
    if crates.is_empty() {
        return Err(format!("{} has no JSON of rustdoc", directory.display()));
    }
    Ok(Crates::new(crates))
}

fn cargo(tree: &Path, target: &Path) -> Command {
    let mut command = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_string()));
    command.current_dir(tree).env("CARGO_TARGET_DIR", target).env("RUSTC_BOOTSTRAP", "1");
    command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "0");
    command
}

fn rustdoc() -> Command {
    let mut command = Command::new("rustdoc");
    command.env("RUSTC_BOOTSTRAP", "1").args(RUSTDOC_FLAGS.split(' '));
    command
}

fn parse(text: &str) -> Result<Value, String> {
    text.parse().map_err(|error| format!("invalid JSON: {error}"))
}

/// Runs a command, and returns what it prints.
fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| format!("{name}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{name}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
