//! Compares what pages show with the sources that are compiled and tested.

use super::member::Member;
use super::service::v1;

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn blocks(page: &str, language: &str) -> Vec<String> {
    let (text, opening) = (read(page), format!("```{language}\n"));
    text.split(&opening).skip(1).map(|it| it.split("```").next().unwrap().to_owned()).collect()
}

/// Whether the source has the lines of the block in their order. Spaces do not count, and `// ...`
/// stands for lines that the page leaves out.
fn is_excerpt(block: &str, source: &str) -> bool {
    let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
    let source = without_spaces(source);
    let mut lines = block.lines().map(without_spaces).filter(|line| line != "//...");
    lines.try_fold(&source[..], |rest, line| Some(rest.split_once(&line)?.1)).is_some()
}

fn assert_shows(page: &str, language: &str, sources: &[&str]) {
    let source: String = sources.iter().map(|it| read(&format!("examples/{it}"))).collect();
    let blocks = blocks(page, language);
    assert!(!blocks.is_empty(), "{page} has no code");
    for block in blocks {
        assert!(is_excerpt(&block, &source), "{page}: not in {sources:?}:\n{block}");
    }
}

#[test]
fn a_changed_or_moved_line_is_no_excerpt() {
    assert!(is_excerpt("a();\n  // ...\nc( );", "a();\nb();\nc();"));
    assert!(!is_excerpt("c();\na();", "a();\nb();\nc();"));
    assert!(!is_excerpt("a(1);", "a();"));
}

#[test]
fn the_code_in_the_readme_and_on_the_start_page_is_that_of_the_examples() {
    let sources = ["src/hello.rs", "src/bin/hello.rs", "src/bin/hello_client.rs"];
    assert_shows("README.md", "rust", &sources);
    assert_shows("docs/start.md", "rust", &sources);
}

#[test]
fn the_code_in_the_tutorial_and_the_recipes_is_that_of_the_examples() {
    let sources = ["tutorial/v1.rs", "tutorial/service.rs", "tutorial/tests.rs"];
    assert_shows("docs/tutorial.md", "rust", &sources);
    assert_shows("docs/recipes/access.md", "rust", &["recipes/access.rs"]);
    assert_shows("docs/recipes/expiry.md", "rust", &["recipes/expiry.rs"]);
    assert_shows("docs/recipes/other-system.md", "rust", &["recipes/other_system.rs"]);
    assert_shows("docs/ticket-shop.md", "rust", &["src/tickets.rs"]);
    for language in ["sql", "python"] {
        assert_shows(
            "docs/recipes/sql.md",
            language,
            &["python/to_postgres.py", "tickets/to_sql.py"],
        );
    }
}

#[test]
fn the_requests_of_the_tutorial_get_the_answers_that_it_shows() {
    let member = Member::launch::<v1::Ledger>(29_250);
    let session = blocks("docs/tutorial.md", "console").remove(0).replace("\\\n", "");
    let calls: Vec<_> = session.split("$ curl localhost:8080").skip(1).collect();
    assert!(calls.len() >= 4, "{session}");
    for call in calls {
        let (command, shown) = call.split_once('\n').unwrap();
        let argument = |flag| command.split_once(flag).map(|it| it.1.split('\'').next().unwrap());
        let headers = argument("-H '").map(|it| format!("{it}\r\n")).unwrap_or_default();
        let path = command.split(' ').next().unwrap();
        let answer = member.post("ann", path, &headers, argument("-d '").unwrap());
        assert_eq!(answer, shown.trim_end(), "{command}");
    }
}
