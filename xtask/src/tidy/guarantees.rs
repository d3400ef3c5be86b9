//! Checks that each guarantee names a test, and that the test exists.

use std::collections::BTreeSet;

use super::{File, Problem};

const PAGE: &str = "docs/concepts/guarantees.md";

/// A table has guarantees if its first column has this heading. Its last column names the tests.
const HEADING: &str = "| guarantee |";

pub(super) fn check(files: &[File]) -> Vec<Problem> {
    let Some(page) = files.iter().find(|file| file.path == PAGE) else { return Vec::new() };
    let tests: BTreeSet<&str> = files.iter().flat_map(tests_in).collect();
    let (mut problems, mut is_in_table, mut row_count) = (Vec::new(), false, 0);
    for (line, text) in (1..).zip(page.text.lines()) {
        is_in_table = text.starts_with(HEADING) || is_in_table && text.starts_with('|');
        if !is_in_table || text.starts_with(HEADING) || text.starts_with("|-") {
            continue;
        }
        row_count += 1;
        let last_cell = text.rsplit('|').nth(1).unwrap_or_default();
        let names: Vec<_> = last_cell.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            problems.push(Problem::new(PAGE, line, "this guarantee names no test"));
        }
        let missing = names.into_iter().filter(|name| !tests.contains(name));
        problems
            .extend(missing.map(|it| Problem::new(PAGE, line, format!("there is no test {it}"))));
    }
    if row_count == 0 {
        problems.push(Problem::new(PAGE, 0, format!("no table begins with {HEADING}")));
    }
    problems
}

/// The tests that run by default: those of Rust and Python, and those that a program without a
/// harness lists in `tests![...]`.
fn tests_in(file: &File) -> Vec<&str> {
    let after = |marker| file.text.split(marker).skip(1);
    if file.has_extension("py") {
        return after("\ndef ").map(name).filter(|it| it.starts_with("test_")).collect();
    } else if !file.has_extension("rs") {
        return Vec::new();
    }
    let functions = after("#[test]\n").filter_map(|rest| rest.split_once("fn "));
    let functions = functions.filter(|(attributes, _)| !attributes.contains("#[ignore"));
    let lists = after("= tests![").filter_map(|rest| rest.split(']').next());
    let listed =
        lists.flat_map(|list| list.split(',')).filter_map(|it| it.trim().rsplit(':').next());
    functions.map(|(_, rest)| name(rest)).chain(listed).collect()
}

fn name(declaration: &str) -> &str {
    declaration.split('(').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(cell: &str) -> Vec<String> {
        let page = format!("{HEADING} test |\n|---|---|\n| `code` holds | {cell} |\n\n| other |");
        let rust = "#[test]\nfn a() {}\nfn helper() {}\n#[test]\n#[ignore]\nfn off() {}\n\
                    const T: _ = tests![b, module::c];";
        let files = [(PAGE, &*page), ("a.rs", rust), ("a.py", "\ndef test_d(lab):\ndef e():")];
        let files = files.map(|(path, text)| File { path: path.into(), text: text.into() });
        check(&files).into_iter().map(|it| it.message).collect()
    }

    #[test]
    fn a_guarantee_needs_a_test_that_exists_and_runs() {
        assert_eq!(problems("`a`, `b`, `c`, `test_d`"), [""; 0]);
        assert_eq!(problems("none"), ["this guarantee names no test"]);
        for name in ["helper", "off", "e", "gone"] {
            assert_eq!(problems(&format!("`a`, `{name}`")), [format!("there is no test {name}")]);
        }
    }
}
