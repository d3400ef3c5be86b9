//! `coracle new`: creates a project with a service, its tests, a client and the options of three
//! members. The files come from the directory `template`, whose sources the crate `new-project`
//! compiles and tests.

mod packages;

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::Failure;
use crate::terminal::output;

/// The files of a new project, as pairs of path and content. The option files of the members are
/// not listed here: they are generated from `MEMBER_OPTIONS`.
const FILES: [(&str, &str); 10] = [
    ("Cargo.toml", include_str!("../../template/Cargo.toml.in")),
    ("Dockerfile", include_str!("../../template/Dockerfile.in")),
    ("README.md", include_str!("../../template/README.md.in")),
    (".dockerignore", "data\nkeys\ntarget\n"),
    (".gitignore", "/data\n/keys\n/target\n"),
    ("src/service.rs", include_str!("../../template/src/service.rs")),
    ("src/bin/client.rs", include_str!("../../template/src/bin/client.rs")),
    ("src/bin/cluster.rs", include_str!("../../template/src/bin/cluster.rs")),
    ("src/bin/node.rs", include_str!("../../template/src/bin/node.rs")),
    ("tests/simulation.rs", include_str!("../../template/tests/simulation.rs")),
];
const MEMBER_OPTIONS: &str = include_str!("../../template/member.toml.in");

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Directory of the project, which must not exist. Its last part names the package.
    #[arg(value_name = "NAME")]
    directory: PathBuf,
    /// Take Coracle from this git repository.
    #[arg(long, value_name = "URL", conflicts_with = "path")]
    git: Option<String>,
    /// Take Coracle from this copy of its repository [default: the copy from which this program was
    /// built].
    #[arg(long, value_name = "DIRECTORY")]
    path: Option<PathBuf>,
    /// Copy Coracle into the project from the .crate files that `cargo package` has written into
    /// this directory.
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["git", "path"])]
    packages: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let directory = &arguments.directory;
    let (name, source) = (package_name(directory)?, source(arguments)?);
    let shown = directory.display();
    fs::create_dir(directory).map_err(|error| format!("cannot create {shown}: {error}"))?;
    if let Err(cause) = write_project(arguments, name, &source) {
        // An incomplete project would be in the way of the next attempt.
        let _ = fs::remove_dir_all(directory);
        return Err(cause.into());
    }
    let source = if arguments.packages.is_some() { "its directory vendor" } else { &source };
    output::print(format_args!(
        "Created {shown}, with Coracle from {source}. Next:\n\n    cd {shown}\n    \
         cargo test    # three simulated nodes under faults\n    \
         cargo run     # three real members on this machine\n"
    ))
}

/// Writes all files into the new, empty directory of the project.
fn write_project(arguments: &Arguments, name: &str, source: &str) -> Result<(), String> {
    let directory = &arguments.directory;
    let patches = arguments.packages.as_ref().map(|it| packages::unpack(it, directory));
    let patches = patches.transpose()?.unwrap_or_default();
    crate::control::keys::create_all(&directory.join("keys"), 3).map_err(|it| it.to_string())?;
    write_files(directory, name, source, &patches)
        .map_err(|error| format!("{}: {error}", directory.display()))
}

/// The last part of `directory`. It must be valid as the name of a Cargo package and of a Docker
/// image.
fn package_name(directory: &Path) -> Result<&str, String> {
    let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let is_allowed = |letter| matches!(letter, 'a'..='z' | '0'..='9' | '-' | '_');
    if !name.starts_with(|it: char| it.is_ascii_lowercase()) || !name.chars().all(is_allowed) {
        let rule = "expected a lower-case letter, then lower-case letters, digits, - and _";
        return Err(format!("name {}: {rule}", directory.display()));
    }
    if name == "coracle" {
        return Err("name coracle: the project depends on a package of that name".to_string());
    }
    Ok(name)
}

/// The key and value in Cargo.toml that locate the crate `coracle`.
fn source(arguments: &Arguments) -> Result<String, Failure> {
    if arguments.packages.is_some() {
        return Ok(format!("version = \"={}\"", packages::VERSION));
    }
    // Quotes the value as a JSON string, which is also a valid TOML string.
    if let Some(url) = &arguments.git {
        if !url.contains("://") {
            let examples = "https://host/coracle.git, ssh://git@host/coracle.git or file:///path";
            return Err(format!("--git {url}: expected a URL such as {examples}").into());
        }
        return Ok(format!("git = {}", serde_json::to_string(url)?));
    }
    let built_from = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let manifest = arguments.path.as_ref().unwrap_or(&built_from).join("crates/coracle/Cargo.toml");
    let mut path = manifest.canonicalize().map_err(|error| match &arguments.path {
        Some(_) => {
            format!("--path: expected Coracle's repository: {}: {error}", manifest.display())
        }
        None => "Coracle's source was not found: give --git, --path or --packages".to_string(),
    })?;
    path.pop();
    Ok(format!("path = {}", serde_json::to_string(&path)?))
}

fn write_files(directory: &Path, name: &str, source: &str, patches: &str) -> io::Result<()> {
    fs::create_dir_all(directory.join("src/bin"))?;
    fs::create_dir(directory.join("tests"))?;
    for (path, content) in FILES {
        let mut content = content.to_string();
        // Rust sources have no placeholders: there, `{name}` would be part of a format string.
        if !path.ends_with(".rs") {
            let version = env!("CARGO_PKG_RUST_VERSION");
            content = content.replace("{name}", name).replace("{rust_version}", version);
            content = content.replace("{patches}", patches).replace("{source}", source);
        }
        fs::write(directory.join(path), content)?;
    }
    ["0", "1", "2"].into_iter().try_for_each(|id| {
        fs::write(directory.join(format!("member{id}.toml")), MEMBER_OPTIONS.replace("{id}", id))
    })
}
