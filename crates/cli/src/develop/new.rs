//! `coracle new`: creates a project with a service, its tests, a client, the options of three
//! members, and what deploys them. The files come from the directory `template`, whose sources the
//! crate `new-project` compiles and tests.

mod deployment;
mod packages;

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::Failure;
use crate::control::keys;
use crate::terminal::output;

/// The files of a new project, as pairs of path and content. The option files of the members are
/// not listed here: they are generated from `MEMBER_OPTIONS`.
const FILES: [(&str, &str); 12] = [
    ("Cargo.toml", include_str!("../../template/Cargo.toml.in")),
    ("Dockerfile", include_str!("../../template/Dockerfile.in")),
    ("README.md", include_str!("../../template/README.md.in")),
    ("compose.yaml", include_str!("../../template/compose.yaml.in")),
    ("values.yaml", include_str!("../../template/values.yaml.in")),
    (".dockerignore", ".git\nchart\ncompose.yaml\ndata\nkeys\ntarget\nvalues.yaml\n"),
    (".gitignore", "/data\n/keys\n/target\n"),
    ("src/service.rs", include_str!("../../template/src/service.rs")),
    ("src/bin/client.rs", include_str!("../../template/src/bin/client.rs")),
    ("src/bin/cluster.rs", include_str!("../../template/src/bin/cluster.rs")),
    ("src/bin/node.rs", include_str!("../../template/src/bin/node.rs")),
    ("tests/simulation.rs", include_str!("../../template/tests/simulation.rs")),
];
const MEMBER_OPTIONS: &str = include_str!("../../template/member.toml.in");
/// The directory of the crate `coracle` in its repository.
const LIBRARY: &str = "crates/coracle";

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
    /// Name of the project's image for Kubernetes, such as registry.example.com/ledger:1 [default:
    /// NAME:0.1.0].
    #[arg(long, value_name = "IMAGE", value_parser = deployment::image_name)]
    image: Option<String>,
}

/// Where a project takes Coracle from.
enum Source {
    /// The absolute path of a copy of the repository.
    Repository(String),
    /// The URL of a git repository.
    Git(String),
    /// The project's directory `vendor`.
    Packages,
}

impl Source {
    /// The key and value in Cargo.toml that locate the crate `coracle`.
    fn dependency(&self) -> String {
        match self {
            Self::Repository(path) => format!("path = {}", quoted(&format!("{path}/{LIBRARY}"))),
            Self::Git(url) => format!("git = {}", quoted(url)),
            Self::Packages => format!("version = \"={}\"", packages::VERSION),
        }
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let directory = &arguments.directory;
    let (name, source) = (package_name(directory)?, source(arguments)?);
    let release = deployment::release_name(name);
    let image = arguments.image.clone().unwrap_or_else(|| format!("{release}:0.1.0"));
    let shown = directory.display();
    fs::create_dir(directory).map_err(|error| format!("cannot create {shown}: {error}"))?;
    if let Err(cause) = write_project(arguments, (name, &image), &source) {
        // An incomplete project would be in the way of the next attempt.
        let _ = fs::remove_dir_all(directory);
        return Err(cause.into());
    }
    if let Some(path) = arguments.packages.as_deref().and_then(packages::missing_program) {
        let path = path.display();
        output::report(format_args!("warning: the Dockerfile needs {path}, which does not exist"));
    }
    let flags = deployment::build_flags(&source);
    let source = match source {
        Source::Packages => "its directory vendor".to_string(),
        _ => source.dependency(),
    };
    output::print(format_args!(
        "Created {shown}, with Coracle from {source}. Next:\n\n    cd {shown}\n    \
         cargo test    # three simulated nodes under faults\n    \
         cargo run     # three real members on this machine\n"
    ))?;
    if arguments.image.is_none() {
        return output::print(format_args!("\nIts README.md leads on to Docker and Kubernetes.\n"));
    }
    output::print(format_args!(
        "\nFor Kubernetes:\n\n    docker build {flags}--tag {image} --push .\n    \
         helm install {release} ./chart --values values.yaml --values keys/helm.yaml --wait\n"
    ))
}

/// Writes all files into the new, empty directory of the project.
fn write_project(
    arguments: &Arguments,
    (name, image): (&str, &str),
    source: &Source,
) -> Result<(), String> {
    let directory = &arguments.directory;
    let patches = arguments.packages.as_ref().map(|it| packages::unpack(it, directory));
    let keys_path = directory.join("keys");
    let mut placeholders = vec![
        ("{name}", name.to_string()),
        ("{release}", deployment::release_name(name)),
        ("{image}", image.to_string()),
        ("{rust_version}", env!("CARGO_PKG_RUST_VERSION").to_string()),
        ("{patches}", patches.transpose()?.unwrap_or_default()),
        ("{source}", source.dependency()),
    ];
    placeholders.extend(deployment::placeholders(source));
    keys::create_all(&keys_path, 3)
        .and_then(|()| keys::add_for_helm(&keys_path))
        .map_err(|it| it.to_string())?;
    write_files(directory, &placeholders)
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

fn source(arguments: &Arguments) -> Result<Source, Failure> {
    if arguments.packages.is_some() {
        return Ok(Source::Packages);
    }
    if let Some(url) = &arguments.git {
        if !url.contains("://") {
            let examples = "https://host/coracle.git, ssh://git@host/coracle.git or file:///path";
            return Err(format!("--git {url}: expected a URL such as {examples}").into());
        }
        return Ok(Source::Git(url.clone()));
    }
    let built_from = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let root = arguments.path.as_ref().unwrap_or(&built_from);
    let manifest = root.join(LIBRARY).join("Cargo.toml");
    let found = manifest.metadata().and_then(|_| root.canonicalize());
    let root = found.map_err(|error| match &arguments.path {
        Some(_) => {
            format!("--path: expected Coracle's repository: {}: {error}", manifest.display())
        }
        None => "Coracle's source was not found: give --git, --path or --packages".to_string(),
    })?;
    let text = root.to_str().filter(|it| !it.contains('\n'));
    let text = text.ok_or_else(|| format!("{root:?}: expected a path of one line, in UTF-8"))?;
    Ok(Source::Repository(text.to_string()))
}

/// A string of JSON, which is also one of TOML and of YAML.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn write_files(directory: &Path, placeholders: &[(&str, String)]) -> io::Result<()> {
    fs::create_dir_all(directory.join("src/bin"))?;
    fs::create_dir(directory.join("tests"))?;
    for (path, content) in FILES {
        // Rust sources have no placeholders: there, `{name}` would be part of a format string.
        let placeholders = placeholders.iter().filter(|_| !path.ends_with(".rs"));
        let content = placeholders.fold(content.to_string(), |text, it| text.replace(it.0, &it.1));
        fs::write(directory.join(path), content)?;
    }
    deployment::write_chart(directory)?;
    ["0", "1", "2"].into_iter().try_for_each(|id| {
        fs::write(directory.join(format!("member{id}.toml")), MEMBER_OPTIONS.replace("{id}", id))
    })
}
