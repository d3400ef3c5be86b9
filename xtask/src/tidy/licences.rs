//! Checks that each published package has the texts of the licences, which both require in copies.

use super::{File, Problem};

pub(super) fn check(files: &[File]) -> Vec<Problem> {
    let text_of = |path: &str| files.iter().find(|file| file.path == path).map(|file| &file.text);
    let is_published = |file: &&File| {
        file.path.ends_with("/pyproject.toml")
            || file.path.ends_with("/Cargo.toml") && file.text.contains("\nreadme.workspace")
    };
    let directories = files.iter().filter(is_published).filter_map(|it| it.path.rsplit_once('/'));
    let mut problems = Vec::new();
    for (directory, _) in directories {
        for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let path = format!("{directory}/{name}");
            if text_of(&path) != text_of(name) {
                problems.push(Problem::new(&path, 0, format!("expected a copy of {name}")));
            }
        }
    }
    problems
}
