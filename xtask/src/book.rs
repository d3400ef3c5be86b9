//! `book`: builds the manual as a book with search, by mdBook.
//!
//! The pages link to each other and to sources by paths of the repository. So the book keeps that
//! layout, and has each linked source as a text file. Its chapters are those of `docs/README.md`.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tidy::documents::{links, resolve};

const INDEX: &str = "docs/README.md";
const PROJECT_PAGES: [(&str, &str); 4] = [
    ("Changelog", "CHANGELOG.md"),
    ("Contributing", "CONTRIBUTING.md"),
    ("Architecture", "ARCHITECTURE.md"),
    ("Style", "STYLE.md"),
];
/// The default preprocessors would rename `README.md`, but not the links to it.
const OPTIONS: &str = "[book]\ntitle = 'Coracle'\n\
    [build]\nbuild-dir = 'html'\ncreate-missing = false\nuse-default-preprocessors = false\n\
    [output.html]\nno-section-label = true\n\
    [output.html.playground]\nrunnable = false\n";

/// Returns the first page of the book.
pub(crate) fn run(root: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let book = root.canonicalize()?.join("target/book");
    if book.exists() {
        fs::remove_dir_all(&book)?;
    }
    let write = |path: &str, text: &str| {
        let path = book.join("src").join(path);
        fs::create_dir_all(path.parent().unwrap_or(&book)).and_then(|()| fs::write(path, text))
    };
    let summary = summary(&read(root, INDEX)?);
    let pages: Vec<_> = links(&summary).collect();
    write("SUMMARY.md", &summary)?;
    fs::write(book.join("book.toml"), OPTIONS)?;
    for page in &pages {
        let original = read(root, page)?;
        let mut text = original.clone();
        for link in links(&original).filter(|link| !pages.contains(&&*resolve(page, link))) {
            let path = resolve(page, link);
            if path.ends_with(".md") && path.starts_with("docs/") {
                return Err(format!("{page} links to {path}, which {INDEX} does not list").into());
            } else if path.ends_with(".svg") {
                write(&path, &read(root, &path)?)?;
            } else if root.join(&path).exists() {
                write(&format!("{path}.txt"), &read(root, &path)?)?;
                text = text.replace(&format!("]({link})"), &format!("]({link}.txt)"));
            }
        }
        write(page, &text)?;
    }
    match Command::new("mdbook").arg("build").arg(&book).status() {
        Ok(status) if status.success() => Ok(book.join("html/index.html")),
        Ok(status) => Err(format!("mdbook has ended with {status}").into()),
        Err(error) => Err(format!("mdbook: {error}; install it by `cargo install mdbook`").into()),
    }
}

/// The text of a file, or the names in a directory.
fn read(root: &Path, path: &str) -> Result<String, String> {
    let text = match fs::read_dir(root.join(path)) {
        Ok(entries) => {
            let mut names: Vec<_> = entries.flatten().map(|it| it.file_name()).collect();
            names.sort();
            Ok(names.iter().map(|name| format!("{path}/{}\n", name.display())).collect())
        }
        Err(_) => fs::read_to_string(root.join(path)),
    };
    text.map_err(|error| format!("{path}: {error}"))
}

/// The table of contents: a part for each section of the index, and a chapter for each table row.
fn summary(index: &str) -> String {
    let mut summary = format!("# Summary\n\n[Coracle](README.md)\n[The manual]({INDEX})\n");
    for line in index.lines() {
        if let Some(part) = line.strip_prefix("## ") {
            summary += &format!("\n# {part}\n\n");
        } else if let Some((title, rest)) =
            line.strip_prefix("| [").and_then(|it| it.split_once("]("))
        {
            let page = rest.split(')').next().unwrap_or_default();
            summary += &format!("- [{title}]({})\n", resolve(INDEX, page));
        }
    }
    let project = PROJECT_PAGES.map(|(title, page)| format!("- [{title}]({page})\n"));
    summary + "\n# The project\n\n" + &project.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_of_the_index_become_parts_and_rows_become_chapters() {
        let index = "# Manual\nSee [C](c).\n## First\n| page |\n|---|\n| [A](a/b) | see [D](d) |\n";
        let summary = summary(index);
        assert!(summary.contains("\n# First\n\n- [A](docs/a/b)\n\n# The project\n"), "{summary}");
        assert!(!summary.contains("[C]") && !summary.contains("[D]"), "{summary}");
    }
}
