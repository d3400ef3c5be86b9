//! Checks the dependencies in each manifest against the table in ARCHITECTURE.md.

use super::{File, Problem, TidyError};
use toml::{Table, Value};

/// A crate of the workspace.
struct Crate {
    /// Key in the workspace's list of dependencies.
    name: &'static str,
    layer: u8,
    /// Crates that it may depend on.
    imports: &'static [&'static str],
}

/// The lowest crates. Tests of all crates above layer 2 may use them.
const LOWEST: [&str; 3] = ["wire", "memory", "runtime"];
/// The crates of layers 0 to 6 except `os`, and the client and the monitor that users run.
const SIMULATED: [&str; 21] = [
    "security",
    "wire",
    "memory",
    "runtime",
    "client",
    "driver",
    "consensus",
    "archive-client",
    "archive",
    "cluster",
    "cluster-service",
    "cluster-client",
    "derive",
    "typed",
    "node",
    "order-book",
    "sim",
    "connection",
    "host",
    "coracle",
    "exchange",
];
/// What programs on the operating system may import: the crates of layers 0 to 7 that the library
/// for users is made of, then that library.
const PRODUCT: [&str; 21] = [
    "wire",
    "memory",
    "runtime",
    "os",
    "security",
    "client",
    "driver",
    "consensus",
    "archive-client",
    "archive",
    "cluster",
    "cluster-service",
    "cluster-client",
    "node",
    "derive",
    "typed",
    "connection",
    "host",
    "service-test",
    "coracle-connection",
    "coracle",
];

/// The table in ARCHITECTURE.md, from the lowest layer up. A test compares the layers with it.
const CRATES: [Crate; 41] = [
    Crate { name: "wire", layer: 0, imports: &[] },
    Crate { name: "memory", layer: 1, imports: &["wire"] },
    Crate { name: "runtime", layer: 2, imports: &["wire", "memory"] },
    Crate { name: "os", layer: 2, imports: &LOWEST },
    Crate { name: "sim", layer: 2, imports: &LOWEST },
    Crate { name: "security", layer: 2, imports: &["wire", "runtime"] },
    Crate { name: "client", layer: 3, imports: &LOWEST },
    Crate { name: "driver", layer: 3, imports: &["wire", "memory", "runtime", "security"] },
    Crate { name: "consensus", layer: 3, imports: &["wire"] },
    Crate { name: "archive-client", layer: 4, imports: &["wire", "memory", "runtime", "client"] },
    Crate {
        name: "archive",
        layer: 4,
        imports: &["wire", "memory", "runtime", "client", "archive-client"],
    },
    Crate {
        name: "cluster",
        layer: 5,
        imports: &["wire", "memory", "runtime", "client", "archive-client", "consensus"],
    },
    Crate {
        name: "cluster-service",
        layer: 5,
        imports: &["wire", "memory", "runtime", "client", "archive-client", "cluster-client"],
    },
    Crate { name: "cluster-client", layer: 5, imports: &["wire", "memory", "runtime", "client"] },
    Crate {
        name: "order-book",
        layer: 6,
        imports: &["wire", "memory", "runtime", "cluster-service", "cluster-client"],
    },
    Crate { name: "derive", layer: 6, imports: &[] },
    Crate { name: "typed", layer: 6, imports: &["wire", "runtime", "cluster-service", "derive"] },
    // The first 12 crates of the list are those of layers 0 to 5, except `os` and `sim`.
    Crate { name: "node", layer: 6, imports: SIMULATED.split_at(12).0 },
    Crate {
        name: "connection",
        layer: 7,
        imports: &["wire", "memory", "runtime", "os", "client", "driver", "cluster-client"],
    },
    Crate {
        name: "service-test",
        layer: 7,
        imports: &[
            "wire",
            "memory",
            "runtime",
            "os",
            "sim",
            "client",
            "driver",
            "consensus",
            "cluster",
            "cluster-service",
            "cluster-client",
            "node",
            "typed",
            "order-book",
        ],
    },
    Crate { name: "s3", layer: 7, imports: &[] },
    Crate { name: "coracle-connection", layer: 7, imports: &["connection"] },
    Crate { name: "host", layer: 7, imports: PRODUCT.split_at(17).0 },
    Crate { name: "coracle", layer: 7, imports: PRODUCT.split_at(20).0 },
    Crate {
        name: "fixtures",
        layer: 8,
        imports: &["wire", "memory", "runtime", "sim", "client", "driver", "archive"],
    },
    Crate { name: "exchange-sbe", layer: 8, imports: &[] },
    Crate { name: "exchange", layer: 8, imports: &["coracle", "exchange-sbe"] },
    Crate { name: "simulation", layer: 8, imports: &SIMULATED },
    Crate { name: "model", layer: 8, imports: &["wire", "consensus"] },
    Crate { name: "interop", layer: 8, imports: &product_and::<22>(&["sim"]) },
    Crate { name: "new-project", layer: 8, imports: &["coracle"] },
    Crate { name: "examples", layer: 8, imports: &["coracle", "order-book"] },
    Crate { name: "compatibility", layer: 8, imports: &PRODUCT },
    Crate { name: "bench", layer: 8, imports: &product_and::<23>(&["order-book", "exchange"]) },
    Crate {
        name: "cli",
        layer: 8,
        imports: &product_and::<25>(&["order-book", "exchange", "bench", "s3"]),
    },
    Crate { name: "c", layer: 8, imports: &["connection"] },
    Crate { name: "java", layer: 8, imports: &["connection"] },
    Crate { name: "python", layer: 8, imports: &["os", "connection"] },
    Crate { name: "clients", layer: 8, imports: &["connection", "coracle"] },
    Crate { name: "chaos", layer: 8, imports: &product_and::<22>(&["order-book"]) },
    Crate { name: "xtask", layer: 8, imports: &product_and::<22>(&["simulation"]) },
];

const fn product_and<const COUNT: usize>(more: &[&'static str]) -> [&'static str; COUNT] {
    let mut all = [""; COUNT];
    let (first, rest) = all.split_at_mut(PRODUCT.len());
    first.copy_from_slice(&PRODUCT);
    rest.copy_from_slice(more);
    all
}

/// Finds dependencies that the table does not allow, and wrong layers in the first lines of crates.
pub(super) fn check(files: &[File]) -> Result<Vec<Problem>, TidyError> {
    let mut problems = Vec::new();
    for file in files.iter().filter(|file| file.path.ends_with("/Cargo.toml")) {
        let parsed: Table = toml::from_str(&file.text).map_err(|source| TidyError::Manifest {
            path: file.path.clone(),
            source: Box::new(source),
        })?;
        // A benchmark that needs many libraries has a workspace of its own. It imports no crate of
        // this workspace, so it has no layer.
        if parsed.contains_key("workspace") {
            continue;
        }
        let name = directory_name(&file.path);
        match find(name) {
            Some(entry) => {
                problems.extend(check_manifest(&file.path, entry, &parsed));
                problems.extend(check_layer(files, &file.path, entry));
            }
            None => problems.push(Problem::new(&file.path, 0, "not in the table of layers")),
        }
    }
    Ok(problems)
}

/// The directory of a manifest, which is also the name of its crate.
fn directory_name(path: &str) -> &str {
    path.rsplit('/').nth(1).unwrap_or_default()
}

fn find(name: &str) -> Option<&'static Crate> {
    CRATES.iter().find(|entry| entry.name == name)
}

fn check_manifest(path: &str, importer: &Crate, manifest: &Table) -> Vec<Problem> {
    let mut problems = check_tables(path, importer, manifest);
    let targets = manifest.get("target").and_then(Value::as_table);
    for target in targets.into_iter().flat_map(Table::values).filter_map(Value::as_table) {
        problems.extend(check_tables(path, importer, target));
    }
    problems
}

fn check_tables(path: &str, importer: &Crate, manifest: &Table) -> Vec<Problem> {
    let mut problems = Vec::new();
    let imports = |kind: &str| {
        let table = manifest.get(kind).and_then(Value::as_table);
        table.into_iter().flat_map(Table::keys).filter_map(|name| find(name))
    };
    for kind in ["dependencies", "build-dependencies"] {
        for import in imports(kind).filter(|import| !importer.imports.contains(&import.name)) {
            let message = format!("{} may not import {}", importer.name, import.name);
            problems.push(Problem::new(path, 0, message));
        }
    }
    for import in imports("dev-dependencies").filter(|import| !may_test_with(importer, import)) {
        let message = format!("tests of {} may not import {}", importer.name, import.name);
        problems.push(Problem::new(path, 0, message));
    }
    problems
}

/// Whether the tests of `importer` may use `import`. They may use what the crate itself may import.
/// Above layer 2 they may also use the lowest crates, the simulator, the shared fixtures and all
/// crates of layers 3 to 5, so that a driver can be tested with a client. In layer 8 they may use
/// the whole product.
fn may_test_with(importer: &Crate, import: &Crate) -> bool {
    let is_in_layers_3_to_5 = (3..=5).contains(&import.layer);
    importer.imports.contains(&import.name)
        || (importer.layer == 8 && PRODUCT.contains(&import.name))
        || (importer.layer > 2
            && (["sim", "fixtures"].contains(&import.name)
                || is_in_layers_3_to_5
                || LOWEST.contains(&import.name)))
}

/// Checks the layer in the first line of a crate's root file against the table. A first line that
/// names no layer is accepted.
fn check_layer(files: &[File], manifest: &str, entry: &Crate) -> Vec<Problem> {
    let directory = manifest.trim_end_matches("Cargo.toml");
    let roots = [format!("{directory}src/lib.rs"), format!("{directory}src/main.rs")];
    let layer = format!("Layer {}", entry.layer);
    let is_wrong = |file: &&File| {
        let first = file.text.lines().next().unwrap_or_default();
        first.starts_with("//! Layer") && !first.contains(&layer)
    };
    let roots = files.iter().filter(|file| roots.contains(&file.path)).filter(is_wrong);
    roots.map(|file| Problem::new(&file.path, 1, format!("expected {layer}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(name: &str, manifest: &str) -> Vec<String> {
        let importer = find(name).unwrap();
        let manifest: Table = toml::from_str(manifest).unwrap();
        let found = check_manifest("Cargo.toml", importer, &manifest);
        found.into_iter().map(|problem| problem.message).collect()
    }

    #[test]
    fn dependencies_that_the_table_does_not_allow_are_found() {
        assert_eq!(problems("client", "[dependencies]\nwire.workspace = true"), [""; 0]);
        let driver = problems("client", "[dependencies]\ndriver.workspace = true");
        assert_eq!(driver, ["client may not import driver"]);
        let memory = "[target.'cfg(unix)'.dependencies]\nmemory = { workspace = true }";
        assert_eq!(problems("consensus", memory), ["consensus may not import memory"]);
        assert_eq!(problems("wire", "[dependencies]\nthiserror.workspace = true"), [""; 0]);
    }

    #[test]
    fn only_crates_of_this_workspace_need_a_layer() {
        let problems = |text: &str| {
            let file = File { path: "benches/unknown/Cargo.toml".into(), text: text.into() };
            check(&[file]).unwrap().len()
        };
        assert_eq!(problems("[package]\nname = 'a'"), 1);
        assert_eq!(problems("[package]\nname = 'a'\n[workspace]"), 0);
    }

    #[test]
    fn tests_may_use_the_simulator_and_layers_3_to_5_but_not_the_crate_coracle() {
        let tests = "[dev-dependencies]\nsim.workspace = true\ndriver.workspace = true";
        assert_eq!(problems("client", tests), [""; 0]);
        let memory = "[dev-dependencies]\nsim.workspace = true";
        assert_eq!(problems("memory", memory), ["tests of memory may not import sim"]);
        let coracle = "[dev-dependencies]\ncoracle.workspace = true\nos.workspace = true";
        assert_eq!(problems("archive", coracle).len(), 2);
    }

    #[test]
    fn the_architecture_page_names_the_same_layers() {
        let text = include_str!("../../../ARCHITECTURE.md");
        for entry in &CRATES {
            let is_row = |line: &&str| line.starts_with(&format!("| {} | ", entry.layer));
            let row = text.lines().find(is_row).expect("a row for each layer");
            assert!(row.contains(&format!("`{}`", entry.name)), "{} in {row}", entry.name);
        }
    }

    #[test]
    fn no_crate_imports_one_of_a_higher_layer() {
        for entry in &CRATES {
            for import in entry.imports {
                let imported = find(import).unwrap();
                assert!(imported.layer <= entry.layer, "{} imports {import}", entry.name);
            }
        }
    }
}
