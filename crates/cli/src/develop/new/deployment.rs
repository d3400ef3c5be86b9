//! The files with which a new project is deployed: a Dockerfile, a compose file, and the Helm chart
//! with its values (docs/operating/kubernetes.md).

use std::path::Path;
use std::{fs, io};

use super::Source;

macro_rules! chart {
    ($($path:literal),* $(,)?) => {
        [$((concat!("chart/", $path), include_str!(concat!("../../../template/chart/", $path)))),*]
    };
}

/// Pairs of path and content. They have no placeholders.
const CHART: [(&str, &str); 15] = chart![
    "Chart.yaml",
    "alerts.yml",
    "values.schema.json",
    "values.yaml",
    "templates/NOTES.txt",
    "templates/_helpers.tpl",
    "templates/backup.yaml",
    "templates/checks.yaml",
    "templates/gateway.yaml",
    "templates/keys.yaml",
    "templates/members.yaml",
    "templates/monitoring.yaml",
    "templates/network-policy.yaml",
    "templates/resize.yaml",
    "templates/rollout.yaml",
];

/// The chart appends up to 23 characters to the name of a release, and a label has at most 63.
const RELEASE_LENGTH_MAX: usize = 40;

/// Without this stage, a build that lacks the context would pull an image called `coracle`.
const CONTEXT_STAGE: &str = "
# Coracle's repository is outside of this directory. The build context replaces this empty stage.
FROM scratch AS coracle
";
/// Cargo reads all members of the workspace. Copying only them leaves out `target`.
const CONTEXT_STEPS: &str = r#"
# If this step finds no file, give `--build-context coracle=DIRECTORY`.
COPY --from=coracle Cargo.toml Cargo.lock /coracle/
COPY --from=coracle crates /coracle/crates
COPY --from=coracle docs/monitoring /coracle/docs/monitoring
COPY --from=coracle examples /coracle/examples
COPY --from=coracle tests /coracle/tests
COPY --from=coracle xtask /coracle/xtask
RUN sed -i -E 's|path = "[^"]*/crates/coracle"|path = "/coracle/crates/coracle"|' Cargo.toml && \
    { [ -f Cargo.lock ] || cp /coracle/Cargo.lock .; }

"#;
/// The program comes from the same commit as the project's library.
const PROGRAM_FROM_GIT: &str = r#"--locked coracle-cli $(grep -A 2 -x 'name = "coracle"' \
            Cargo.lock | sed -n -E 's/^source = "git\+([^?#]*).*#(.*)"$/--git \1 --rev \2/p')"#;

/// The name of a project as Kubernetes and registries accept it.
pub(super) fn release_name(name: &str) -> String {
    let name: String = name.replace('_', "-").chars().take(RELEASE_LENGTH_MAX).collect();
    name.trim_end_matches('-').to_string()
}

/// Parses the value of `--image`.
pub(super) fn image_name(text: &str) -> Result<String, String> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._/:[]".contains(it);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err("expected a name such as registry.example.com/ledger:1".to_string());
    }
    Ok(text.to_string())
}

/// What `docker build` needs for this source. Unless it is empty, it ends with a space.
pub(super) fn build_flags(source: &Source) -> String {
    let Source::Repository(path) = source else { return String::new() };
    if path.chars().all(|it| it.is_ascii_alphanumeric() || "-._/".contains(it)) {
        format!("--build-context coracle={path} ")
    } else {
        format!("--build-context 'coracle={}' ", path.replace('\'', r"'\''"))
    }
}

/// The placeholders of Dockerfile and compose file that depend on the source, with their values.
pub(super) fn placeholders(source: &Source) -> [(&'static str, String); 5] {
    let (stage, steps, compose) = match source {
        Source::Repository(path) => {
            // Compose would read a single dollar sign as the beginning of a variable.
            let path = super::quoted(&path.replace('$', "$$"));
            let compose = format!("\n      additional_contexts: {{coracle: {path}}}");
            (CONTEXT_STAGE, CONTEXT_STEPS, compose)
        }
        Source::Git(_) | Source::Packages => ("", "", String::new()),
    };
    let program = match source {
        Source::Repository(_) => "--locked --path /coracle/crates/cli",
        Source::Git(_) => PROGRAM_FROM_GIT,
        Source::Packages => "--path vendor/coracle-cli-*",
    };
    [
        ("{context_stage}", stage.to_string()),
        ("{context_steps}", steps.to_string()),
        ("{program_source}", program.to_string()),
        ("{compose_context}", compose),
        ("{build_flags}", build_flags(source)),
    ]
}

pub(super) fn write_chart(project: &Path) -> io::Result<()> {
    fs::create_dir_all(project.join("chart/templates"))?;
    CHART.into_iter().try_for_each(|(path, content)| fs::write(project.join(path), content))
}
