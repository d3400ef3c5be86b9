//! Checks that the imports between the top-level modules of a crate go one way.

use std::collections::BTreeMap;

use super::{File, Problem};

/// Crates with their top-level modules. A module may import only those after it. The root of the
/// crate comes before all of them. Tests may import anything.
const ORDERS: &[(&str, &[&str])] = &[
    (
        "consensus",
        &[
            "machine",
            "transfer",
            "read_index",
            "election",
            "context",
            "storage",
            "state",
            "fingerprints",
            "snapshot",
            "clock",
            "interface",
            "repair",
            "log",
            "membership",
            "id",
        ],
    ),
    (
        "cluster-service",
        &[
            "tools",
            "container",
            "feed",
            "tables",
            "archive",
            "link",
            "host",
            "fingerprints",
            "state",
            "interface",
            "disk",
            "snapshot",
            "hash",
            "panics",
            "config",
        ],
    ),
    ("typed", &["testing", "derived", "runner", "service", "state", "context", "codec", "data"]),
];

/// A name or a sign of the code, with its line.
type Token<'a> = (&'a str, usize);

/// Imports against the order, and differences between the order, the crate and ARCHITECTURE.md.
pub(super) fn check(files: &[File]) -> Vec<Problem> {
    ORDERS.iter().flat_map(|&(name, order)| check_crate(files, name, order)).collect()
}

fn check_crate(files: &[File], name: &str, order: &[&str]) -> Vec<Problem> {
    let sources = format!("crates/{name}/src/");
    let root_path = format!("{sources}lib.rs");
    let text_of = |path: &str| files.iter().find(|it| it.path == path).map_or("", |it| &it.text);
    let root = code(text_of(&root_path));
    let mut problems = Vec::new();
    let mut declared = modules(&root);
    declared.sort_by_key(|module| order.iter().position(|it| it == module));
    if declared != order {
        let message = format!("has the modules {declared:?}, but tidy/modules.rs has {order:?}");
        problems.push(Problem::new(&root_path, 0, message));
    }
    let shown = order.iter().map(|it| format!("`{it}`")).collect::<Vec<_>>().join(" > ");
    if !text_of("ARCHITECTURE.md").contains(&shown) {
        problems.push(Problem::new("ARCHITECTURE.md", 0, format!("lacks the order {shown}")));
    }
    let exports = exports(&root);
    for file in files {
        let path = file.path.strip_prefix(&sources).and_then(|it| it.strip_suffix(".rs"));
        let path: Vec<_> = path.unwrap_or_default().split('/').filter(|it| *it != "mod").collect();
        let Some(place) = order.iter().position(|it| Some(it) == path.first()) else { continue };
        if path.contains(&"tests") {
            continue;
        }
        for (name, line) in names_in_root(&code(&file.text), path.len()) {
            let source = exports.get(name).copied();
            let what = match order.iter().position(|it| *it == source.unwrap_or(name)) {
                Some(other) if other < place => order[other],
                None if source.is_none() => "the root of the crate",
                _ => continue,
            };
            let message = format!("{} may not import {what} (crate::{name})", order[place]);
            problems.push(Problem::new(&file.path, line, message));
        }
    }
    problems
}

/// The modules that have files of their own.
fn modules<'a>(root: &[Token<'a>]) -> Vec<&'a str> {
    root.windows(3).filter(|it| (it[0].0, it[2].0) == ("mod", ";")).map(|it| it[1].0).collect()
}

/// For each name that the root imports: the module or the other crate that it comes from.
fn exports<'a>(root: &[Token<'a>]) -> BTreeMap<&'a str, &'a str> {
    let mut exports = BTreeMap::new();
    for statement in root.split_inclusive(|it| it.0 == ";") {
        let Some(start) = statement.iter().position(|it| it.0 == "use") else { continue };
        let (mut source, mut depth, mut source_depth) = (None, 0, 0);
        for pair in statement[start + 1..].windows(2) {
            match pair[0].0 {
                "{" => depth += 1,
                "}" => depth -= 1,
                "," if depth <= source_depth => source = None,
                "crate" | "self" | "as" | ":" | "," | "*" => {}
                name => {
                    if source.is_none() {
                        source_depth = depth;
                    }
                    let source = *source.get_or_insert(name);
                    if [",", "}", ";"].contains(&pair[1].0) {
                        exports.insert(name, source);
                    }
                }
            }
        }
    }
    // A function may have the name of a module.
    let modules = modules(root);
    exports.retain(|name, _| !modules.contains(name));
    exports
}

/// The names that follow `crate::`, or enough `super::` to reach the root from `depth` modules
/// below it.
fn names_in_root<'a>(code: &[Token<'a>], depth: usize) -> Vec<Token<'a>> {
    let (mut names, mut supers) = (Vec::new(), 0);
    // For each open brace: whether it begins a module.
    let mut braces = Vec::new();
    for (index, &(token, _)) in code.iter().enumerate() {
        match token {
            "{" => braces.push(index >= 2 && code[index - 2].0 == "mod"),
            "}" => braces.truncate(braces.len().saturating_sub(1)),
            _ => {}
        }
        supers = if token == "super" || token == ":" { supers } else { 0 };
        supers += usize::from(token == "super");
        let depth = depth + braces.iter().filter(|is_module| **is_module).count();
        if (token == "crate" || token == "super" && supers == depth)
            && let [(":", _), (":", _), rest @ ..] = &code[index + 1..]
        {
            names.extend(first_names(rest));
        }
    }
    names
}

/// The first name of a path, or of each path of a list in braces.
fn first_names<'a>(code: &[Token<'a>]) -> Vec<Token<'a>> {
    let (mut names, mut depth, mut is_first) = (Vec::new(), 0, true);
    for &token in code {
        match token.0 {
            "{" => depth += 1,
            "}" => depth -= 1,
            "," => is_first = depth == 1,
            _ => names.extend(std::mem::take(&mut is_first).then_some(token)),
        }
        if depth <= 0 {
            break;
        }
    }
    names
}

/// The tokens of a file, without the items that only tests have.
fn code(text: &str) -> Vec<Token<'_>> {
    let mut code = Vec::new();
    // While an item is skipped: the number of its open brackets.
    let mut skipped = None;
    for token in tokens(text) {
        if let Some(depth) = &mut skipped {
            *depth += i32::from(["{", "(", "["].contains(&token.0));
            *depth -= i32::from(["}", ")", "]"].contains(&token.0));
            if *depth < 0 {
                code.push(token);
            }
            if *depth < 0 || *depth == 0 && ["}", ";"].contains(&token.0) {
                skipped = None;
            }
            continue;
        }
        code.push(token);
        let last = code.iter().rev().take(7).map(|it| it.0);
        if last.eq(["#", "[", "cfg", "(", "test", ")", "]"].into_iter().rev()) {
            skipped = Some(0);
        }
    }
    code
}

/// Leaves out line comments, strings and characters.
fn tokens(text: &str) -> Vec<Token<'_>> {
    let is_in_name = |it: char| it.is_alphanumeric() || it == '_';
    let (mut tokens, mut rest, mut line) = (Vec::new(), text, 1);
    while let Some(first) = rest.chars().next() {
        let skipped = literal_or_comment_length(rest);
        let name_length = || rest.find(|it| !is_in_name(it)).unwrap_or(rest.len());
        let (token, after) =
            rest.split_at(skipped.unwrap_or_else(|| name_length().max(first.len_utf8())));
        if skipped.is_none() && !first.is_whitespace() {
            tokens.push((token, line));
        }
        (rest, line) = (after, line + token.matches('\n').count());
    }
    tokens
}

/// `None` if the text begins with something else.
fn literal_or_comment_length(text: &str) -> Option<usize> {
    let through = |start: usize, end: &str| Some(start + text.get(start..)?.find(end)? + end.len());
    match text.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'r', b'"', ..] => through(2, "\""),
        [b'r', b'#', b'"', ..] | [b'b', b'r', b'#', b'"', ..] => {
            through(text.find('"')? + 1, "\"#")
        }
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => Some(3),
        [b'"', string @ ..] => {
            let mut is_escaped = false;
            let length = string.iter().position(|&byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            });
            Some(length? + 2)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "mod high;\npub mod low;\n#[cfg(test)]\nmod testing;\n\
        pub use high::{A, b::{B as C}};\npub use {low::D, wire::E};\npub struct F;\n";

    fn problems_of(order: &[&str], path: &str, text: &str) -> Vec<String> {
        let files = [
            ("ARCHITECTURE.md", "`high` > `low`"),
            ("crates/a/src/lib.rs", ROOT),
            (&format!("crates/a/src/{path}"), text),
        ];
        let files = files.map(|(path, text)| File { path: path.into(), text: text.into() });
        check_crate(&files, "a", order).iter().map(ToString::to_string).collect()
    }

    fn problems(path: &str, text: &str) -> Vec<String> {
        problems_of(&["high", "low"], path, text)
    }

    #[test]
    fn an_upward_import_is_found_under_any_name() {
        let expected = "crates/a/src/low/x.rs:2: low may not import high (crate::C)";
        assert_eq!(problems("low/x.rs", "\nuse crate::{low::{D, A}, C, E};"), [expected]);
        for text in [
            "use crate::high::A;",
            "fn f(_: crate::A) {}",
            "use crate::F;",
            "use crate::*;",
            "use super::high;",
            "mod inner { use super::super::A; }",
            "const Q: [char; 2] = ['\"', '\\'']; use crate::A; const S: &str = \"\";",
            "#[cfg(test)]\nfn f(_: [u8; 1]) {}\nuse crate::A;",
        ] {
            assert_eq!(problems("low/mod.rs", text).len(), 1, "{text}");
        }
    }

    #[test]
    fn downward_imports_comments_strings_and_tests_pass() {
        assert_eq!(problems("high.rs", "use crate::{D, E, low::x};"), [""; 0]);
        assert_eq!(problems("low/tests.rs", "use crate::A;"), [""; 0]);
        for text in [
            "use super::A;",
            "/// [`crate::A`]\npub(crate) const S: &str = \"\\\" crate::A\";",
            "#[cfg(test)]\nmod tests { fn f() {} use crate::A; }",
        ] {
            assert_eq!(problems("low/x.rs", text), [""; 0], "{text}");
        }
    }

    #[test]
    fn the_order_has_all_modules_and_is_shown() {
        assert_eq!(problems_of(&["high"], "low.rs", "").len(), 1);
        let expected = "ARCHITECTURE.md: lacks the order `low` > `high`";
        assert_eq!(problems_of(&["low", "high"], "low.rs", ""), [expected]);
    }
}
