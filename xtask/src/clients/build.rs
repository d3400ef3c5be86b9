//! Builds the programs of `check clients` in `target/clients`.
//!
//! The libraries for C and Python reuse the crates that were compiled for the program `coracle`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::output_of;
use crate::tidy::root;

/// The same range of versions as in the Python package's `pyproject.toml`.
const MATURIN: &str = "maturin>=1.9.4,<2";
/// The linter and the type checker.
const CHECKERS: [&str; 2] = ["ruff", "mypy"];

pub(super) struct Programs {
    pub(super) coracle: PathBuf,
    /// The interpreter of a virtual environment in which the package is installed.
    pub(super) python: PathBuf,
    pub(super) hello: PathBuf,
    pub(super) failover_shared: PathBuf,
    pub(super) failover_static: PathBuf,
}

/// Creates a virtual environment with maturin and the checkers, unless it exists. The error says
/// why the check cannot run on this machine.
pub(super) fn install_tools(target: &Path) -> Result<(), String> {
    output_of(Command::new("cc").arg("--version")).map_err(|it| format!("no C compiler: {it}"))?;
    let is_installed = |name| output_of(python_module(target, name).arg("--version")).is_ok();
    if is_installed("maturin") && CHECKERS.into_iter().all(is_installed) {
        return Ok(());
    }
    let mut create = Command::new("python3");
    output_of(create.args(["-m", "venv", "--clear"]).arg(environment(target)))
        .map_err(|cause| format!("cannot create a virtual environment for Python: {cause}"))?;
    output_of(python_module(target, "pip").args(["install", MATURIN]).args(CHECKERS))
        .map_err(|cause| format!("cannot install the tools for Python: {cause}"))?;
    Ok(())
}

pub(super) fn build(target: &Path, is_dev: bool) -> Result<Programs, String> {
    check_python(target)?;
    let (profile, directory) = if is_dev { ("dev", "debug") } else { ("release", "release") };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // With these arguments, the profile `dev` reuses the build of `cargo test --workspace`.
    let packages = if is_dev {
        ["--workspace", "--all-targets"]
    } else {
        ["--package=coracle-cli", "--package=coracle-c"]
    };
    output_of(Command::new(cargo).args(["build", "--quiet", "--profile", profile]).args(packages))?;
    install_package(target, profile)?;

    let libraries = target.join(directory);
    let mut search_path = OsString::from("-Wl,-rpath,");
    search_path.push(&libraries);
    let shared = ["-L".into(), libraries.clone().into(), "-lcoracle_client".into(), search_path];
    let archive = libraries.join("libcoracle_client.a").into();
    let with_archive = [archive, "-lpthread".into(), "-ldl".into(), "-lm".into()];
    let compile = |source, name, link: &[OsString]| {
        let program = target.join("clients").join(name);
        compile_c(source, &program, link).map(|()| program)
    };
    Ok(Programs {
        coracle: libraries.join("coracle"),
        python: python(target),
        hello: compile("examples/c/hello.c", "hello", &shared)?,
        failover_shared: compile("crates/c/tests/failover.c", "failover-shared", &shared)?,
        failover_static: compile("crates/c/tests/failover.c", "failover-static", &with_archive)?,
    })
}

/// Runs the linter on all code in Python, and the type checker on the package and on the peer of
/// the interoperability tests.
fn check_python(target: &Path) -> Result<(), String> {
    let mut ruff = python_module(target, "ruff");
    ruff.args(["check", "--no-cache", "crates/python", "examples/python", "tests/interop/python"]);
    output_of(ruff.current_dir(root()))?;
    let mut mypy = python_module(target, "mypy");
    mypy.args(["--strict", "crates/python/python/coracle", "tests/interop/python", "--cache-dir"]);
    output_of(mypy.arg(target.join("clients/mypy")).current_dir(root())).map(drop)
}

/// Builds a wheel and installs it, so that the tests use the files that users get.
fn install_package(target: &Path, profile: &str) -> Result<(), String> {
    let wheels = target.join("clients/wheels");
    // A wheel of another version must not be installed instead.
    let _ = std::fs::remove_dir_all(&wheels);
    let mut maturin = python_module(target, "maturin");
    maturin.args(["build", "--profile", profile, "--compatibility", "linux", "--out"]).arg(&wheels);
    output_of(maturin.arg("--manifest-path").arg(root().join("crates/python/Cargo.toml")))?;
    let mut pip = python_module(target, "pip");
    pip.args(["install", "--force-reinstall", "--no-index", "--find-links"]).arg(wheels);
    output_of(pip.arg("coracle-client")).map(drop)
}

fn compile_c(source: &str, program: &Path, link: &[OsString]) -> Result<(), String> {
    let mut cc = Command::new("cc");
    cc.args(["-std=c23", "-Wall", "-Wextra", "-Wpedantic", "-Werror", "-I"]);
    cc.arg(root().join("crates/c/include")).arg(root().join(source));
    output_of(cc.args(link).arg("-o").arg(program)).map(drop)
}

fn environment(target: &Path) -> PathBuf {
    target.join("clients/venv")
}

fn python(target: &Path) -> PathBuf {
    environment(target).join("bin/python")
}

fn python_module(target: &Path, module: &str) -> Command {
    let mut command = Command::new(python(target));
    command.args(["-m", module]);
    command
}
