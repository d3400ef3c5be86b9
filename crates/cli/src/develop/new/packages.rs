//! Unpacks the packages of Coracle, as `cargo package` makes them, into a new project. The project
//! then builds without Coracle's repository and without a registry that has its crates.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The version of this program. The packages must have the same version, because the project
/// templates are written for that version.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The package of the program `coracle`, which only the Dockerfile needs.
const PROGRAM: &str = "coracle-cli";

/// Unpacks the package `coracle`, that of the program if it is there, and the `coracle-*` packages
/// that they depend on. Reads them from the directory `packages`, and writes them to
/// `project/vendor`. Returns the section of Cargo.toml that makes Cargo use the unpacked copies.
pub(super) fn unpack(packages: &Path, project: &Path) -> Result<String, String> {
    let vendor = project.join("vendor");
    fs::create_dir(&vendor).map_err(|error| format!("{}: {error}", vendor.display()))?;
    let library = unpack_with_dependencies(packages, "coracle", &vendor)?;
    if missing_program(packages).is_none() {
        let mut names = unpack_with_dependencies(packages, PROGRAM, &vendor)?;
        names.remove(PROGRAM);
        // The program imports `coracle` under its full name, so that name was not found.
        names.extend(library.iter().cloned());
        // The program is a workspace of its own, so that the project does not build it.
        let path = vendor.join(format!("{PROGRAM}-{VERSION}/Cargo.toml"));
        let more = format!("\n[workspace]\n{}", patches(&names, ".."));
        let appended = fs::read_to_string(&path).and_then(|text| fs::write(&path, text + &more));
        appended.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(patches(&library, "vendor"))
}

/// The file of the program's package, if it does not exist.
pub(super) fn missing_program(packages: &Path) -> Option<PathBuf> {
    Some(packages.join(format!("{PROGRAM}-{VERSION}.crate"))).filter(|path| !path.exists())
}

/// Returns the names of the packages.
fn unpack_with_dependencies(
    packages: &Path,
    first: &str,
    vendor: &Path,
) -> Result<BTreeSet<String>, String> {
    let (mut unpacked, mut missing) = (BTreeSet::new(), vec![first.to_string()]);
    while let Some(name) = missing.pop() {
        if unpacked.insert(name.clone()) {
            missing.extend(coracle_dependencies(&unpack_one(packages, &name, vendor)?));
        }
    }
    Ok(unpacked)
}

fn patches(names: &BTreeSet<String>, directory: &str) -> String {
    let mut section = "\n[patch.crates-io]\n".to_string();
    for name in names {
        let _ = writeln!(section, "{name} = {{ path = \"{directory}/{name}-{VERSION}\" }}");
    }
    section
}

/// Returns the manifest of the package.
fn unpack_one(packages: &Path, name: &str, vendor: &Path) -> Result<String, String> {
    let path = packages.join(format!("{name}-{VERSION}.crate"));
    let invalid = |cause: &dyn std::fmt::Display| {
        format!("--packages: expected a file made by `cargo package`: {}: {cause}", path.display())
    };
    let file = fs::File::open(&path).map_err(|error| invalid(&error))?;
    let mut tar = Command::new("tar");
    let output = tar.args(["-x", "-z", "-f", "-"]).current_dir(vendor).stdin(file).output();
    let output = output.map_err(|error| format!("--packages needs the program tar: {error}"))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(invalid(&text.trim().lines().next().unwrap_or("tar has failed")));
    }
    fs::read_to_string(vendor.join(format!("{name}-{VERSION}/Cargo.toml")))
        .map_err(|error| invalid(&format_args!("its Cargo.toml: {error}")))
}

/// The crates of Coracle that a package needs outside of its tests. `cargo package` writes each
/// dependency as a separate table. Every crate of Coracle is imported under a shorter name, so its
/// table has a line `package = "coracle-..."` with the full name.
fn coracle_dependencies(manifest: &str) -> Vec<String> {
    let tables = manifest.split("\n[").filter(|table| table.starts_with("dependencies."));
    let names = tables.flat_map(str::lines).filter_map(|line| line.strip_prefix("package = "));
    let names = names.map(|name| name.trim_matches('"'));
    names.filter(|name| name.starts_with("coracle-")).map(str::to_string).collect()
}
