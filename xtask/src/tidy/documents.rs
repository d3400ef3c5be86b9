//! Checks links and references in pages and sources: their files and headings must exist.

use super::{File, Problem};
use std::collections::BTreeSet;

/// Links and references to files or headings that do not exist.
pub(super) fn check(files: &[File]) -> Vec<Problem> {
    let paths: BTreeSet<&str> = files.iter().map(|file| file.path.as_str()).collect();
    let pages = files.iter().filter(|file| file.has_extension("md"));
    let headings: BTreeSet<String> = pages.flat_map(headings).collect();
    let mut problems = missing_references(files, &paths, &headings);
    for file in files.iter().filter(|file| file.has_extension("md")) {
        // The checks below skip code blocks. Each line with ``` begins or ends a code block.
        let is_in_code = |inside: &mut bool, text: &str| {
            *inside ^= text.starts_with("```");
            Some(*inside)
        };
        let are_code: Vec<bool> = file.text.lines().scan(false, is_in_code).collect();
        let numbered_lines = (1..).zip(file.text.lines());
        let lines_of_text = numbered_lines.zip(are_code).filter(|(_, is_code)| !is_code);
        for ((line, text), _) in lines_of_text {
            let missing_links = links(text).filter(|target| !is_linked(&paths, &file.path, target));
            let anchors = anchors(text).map(|target| absolute(&file.path, target));
            for missing in anchors.filter(|anchor| !headings.contains(anchor)) {
                problems.push(Problem::new(&file.path, line, format!("there is no {missing}")));
            }
            let missing_paths = quoted_paths(text).filter(|name| !is_named(&paths, name));
            for missing in missing_links.chain(missing_paths) {
                problems.push(Problem::new(&file.path, line, format!("there is no {missing}")));
            }
        }
    }
    problems
}

/// References in sources to pages or headings that do not exist. A reference has the form
/// `docs/a.md` or `docs/a.md, "Heading"`. The sources in `tidy` are not checked, because their
/// tests refer to pages that do not exist.
fn missing_references(
    files: &[File],
    paths: &BTreeSet<&str>,
    headings: &BTreeSet<String>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    let has_text = |file: &&File| ["rs", "md", "toml"].iter().any(|it| file.has_extension(it));
    for file in files.iter().filter(has_text).filter(|it| !it.path.contains("/tidy/")) {
        for (line, text) in (1..).zip(file.text.lines()) {
            for (at, _) in text.match_indices("docs/") {
                let Some(end) = text[at..].find(".md") else { continue };
                let (page, rest) = text[at..].split_at(end + 3);
                // In a string literal, a backslash comes before each quote.
                let heading = rest.strip_prefix(", ").map(|rest| rest.trim_start_matches('\\'));
                let heading = heading.and_then(|rest| rest.strip_prefix('"')?.split_once('"'));
                let heading = heading.map(|(name, _)| name.trim_end_matches('\\'));
                let anchor = heading.map(|name| format!("{page}#{}", slug(name)));
                let missing = if paths.contains(page) {
                    anchor.filter(|anchor| !headings.contains(anchor))
                } else {
                    Some(page.to_owned())
                };
                let missing = missing.map(|it| format!("there is no {it}"));
                problems.extend(missing.map(|message| Problem::new(&file.path, line, message)));
            }
        }
    }
    problems
}

/// The headings of a page, each as `path#anchor`.
fn headings(file: &File) -> impl Iterator<Item = String> {
    let titles = file.text.lines().filter(|line| line.starts_with('#'));
    titles.map(|line| format!("{}#{}", file.path, slug(line.trim_start_matches('#').trim())))
}

/// The anchor of a heading, as GitHub derives it.
fn slug(title: &str) -> String {
    let kept = title.chars().filter(|it| it.is_alphanumeric() || [' ', '-', '_'].contains(it));
    kept.map(|it| if it == ' ' { '-' } else { it.to_ascii_lowercase() }).collect()
}

/// Targets of links to headings.
fn anchors(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| {
        !target.contains(':') && target.contains(".md#") || target.starts_with('#')
    })
}

/// The target of a link to a heading, as `path#anchor` with the path from the root.
fn absolute(from: &str, target: &str) -> String {
    if target.starts_with('#') {
        return format!("{from}{target}");
    }
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    format!("{}#{anchor}", resolve(from, path))
}

/// Targets of links to files of the tree.
pub(crate) fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets
        .filter(|target| !target.contains(':') && !target.starts_with('#'))
        .map(|target| target.split('#').next().unwrap_or_default())
}

/// Paths in backticks that end with a known extension and contain no space.
fn quoted_paths(text: &str) -> impl Iterator<Item = &str> {
    let quoted = text.split('`').skip(1).step_by(2);
    quoted.filter(|name| {
        let is_file = [".rs", ".md", ".toml"].iter().any(|end| name.ends_with(end));
        is_file && name.contains('/') && !name.contains([' ', '*', '<', '{'])
    })
}

/// Whether the target of a link is a file, or a directory with files.
fn is_linked(paths: &BTreeSet<&str>, from: &str, target: &str) -> bool {
    let path = resolve(from, target);
    let is_directory = paths.iter().any(|file| file.starts_with(&format!("{path}/")));
    // Licences have no extension and are not read.
    paths.contains(path.as_str()) || is_directory || path.starts_with("LICENSE")
}

/// The path from the root to the target of a relative link.
pub(crate) fn resolve(from: &str, target: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Whether a name is a path from the root, or `crate/file.rs` for a file in the sources of a crate.
fn is_named(paths: &BTreeSet<&str>, name: &str) -> bool {
    let in_crate = name.split_once('/').map(|(head, rest)| format!("crates/{head}/src/{rest}"));
    paths.contains(name) || in_crate.is_some_and(|path| paths.contains(path.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No problems.
    const NONE: [&str; 0] = [];

    fn problems(text: &str) -> Vec<String> {
        let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
        let files = [file("docs/a.md", text), file("docs/b.md", ""), file("crates/x/src/y.rs", "")];
        check(&files).into_iter().map(|problem| problem.message).collect()
    }

    #[test]
    fn links_and_names_lead_to_files() {
        let good = "[b](b.md) [root](../docs/b.md) [web](https://a.b/c) `x/y.rs` `docs/b.md`";
        assert_eq!(problems(good), NONE);
        assert_eq!(problems("[c](c.md)"), ["there is no c.md"]);
        assert_eq!(problems("`x/z.rs`"), ["there is no x/z.rs"]);
        assert_eq!(problems("```text\n`x/z.rs`\n```\n`y.rs`"), NONE);
    }

    #[test]
    fn links_and_references_lead_to_headings() {
        assert_eq!(problems("# One: two\n[here](#one-two) [there](a.md#one-two)"), NONE);
        assert_eq!(problems("[b](b.md#none)"), ["there is no docs/b.md#none"]);
        let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
        let problems_of_source = |text: &str| {
            let files = [file("docs/a.md", "## Big files"), file("a.rs", text)];
            check(&files).into_iter().map(|problem| problem.message).collect::<Vec<_>>()
        };
        assert_eq!(problems_of_source("// See docs/a.md, \"Big files\", and docs/a.md."), NONE);
        assert_eq!(
            problems_of_source("// See docs/a.md, \"Small files\"."),
            ["there is no docs/a.md#small-files"]
        );
        assert_eq!(problems_of_source("// See docs/c.md."), ["there is no docs/c.md"]);
    }
}
