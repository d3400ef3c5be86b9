//! `tidy`: checks rules of STYLE.md and ARCHITECTURE.md, and lists all violations.

pub(crate) mod documents;
mod folders;
mod guarantees;
mod imports;
mod licences;
mod messages;
mod modules;
mod sources;
mod wording;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// A violation of the rules.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    /// Path relative to the root, with `/`.
    path: String,
    /// Line from 1, or 0 for the whole file.
    line: usize,
    /// What is wrong.
    message: String,
}

impl Problem {
    fn new(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line, message: message.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(formatter, "{}: {}", self.path, self.message),
            line => write!(formatter, "{}:{line}: {}", self.path, self.message),
        }
    }
}

/// Why the tree could not be checked.
#[derive(Debug, Error)]
pub(crate) enum TidyError {
    /// A file or directory cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// A manifest is not valid TOML.
    #[error("cannot parse {path}: {source}")]
    Manifest { path: String, source: Box<toml::de::Error> },
}

/// A text file of the tree.
struct File {
    /// Path relative to the root, with `/`.
    path: String,
    text: String,
}

impl File {
    fn has_extension(&self, extension: &str) -> bool {
        Path::new(&self.path).extension().is_some_and(|found| found == extension)
    }
}

/// The root of the workspace.
pub(crate) fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// All problems of the tree under `root`, by path and line.
pub(crate) fn check(root: &Path) -> Result<Vec<Problem>, TidyError> {
    let mut files = Vec::new();
    collect(root, "", &mut files)?;
    files.retain(|it| !it.path.starts_with(GENERATED));
    files.sort_by(|left, right| left.path.cmp(&right.path));
    let mut problems: Vec<Problem> = files.iter().flat_map(sources::check).collect();
    problems.extend(files.iter().flat_map(folders::check));
    problems.extend(imports::check(&files)?);
    problems.extend(documents::check(&files));
    problems.extend(guarantees::check(&files));
    problems.extend(licences::check(&files));
    problems.extend(messages::check(&files));
    problems.extend(modules::check(&files));
    problems.extend(wording::check(&files));
    problems.sort();
    Ok(problems)
}

/// Nobody edits these sources.
const GENERATED: &str = "crates/exchange-sbe/src/";

/// Endings of the names of the files that are checked.
const ENDINGS: [&str; 18] = [
    "LICENSE-APACHE",
    "LICENSE-MIT",
    ".rs",
    ".toml",
    ".md",
    ".java",
    ".txt",
    ".sh",
    ".svg",
    ".c",
    ".go",
    ".html",
    ".py",
    ".sql",
    ".ts",
    ".service",
    ".yaml",
    "Dockerfile",
];

/// Reads all text files in the directory `below`, a path relative to `root`, and in its
/// subdirectories. Leaves out build output and directories whose names begin with a dot.
fn collect(root: &Path, below: &str, files: &mut Vec<File>) -> Result<(), TidyError> {
    let directory = root.join(below);
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| TidyError::Read { path, source }
    };
    for entry in std::fs::read_dir(&directory).map_err(failed(&directory))? {
        let entry = entry.map_err(failed(&directory))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if below.is_empty() { name.clone() } else { format!("{below}/{name}") };
        let kind = entry.file_type().map_err(failed(&entry.path()))?;
        if kind.is_dir()
            && !["target", "node_modules"].contains(&name.as_str())
            && !name.starts_with('.')
        {
            collect(root, &path, files)?;
        } else if kind.is_file() && ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            let bytes = std::fs::read(entry.path()).map_err(failed(&entry.path()))?;
            files.push(File { path, text: String::from_utf8_lossy(&bytes).into_owned() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_tidy() {
        let problems = check(&root()).unwrap();
        let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
        assert!(lines.is_empty(), "{} problems:\n{}", lines.len(), lines.join("\n"));
    }
}
