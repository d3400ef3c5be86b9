//! Checks the imports between the folders of the crate `cluster`.

use super::{File, Problem};

const SOURCES: &str = "crates/cluster/src/";
/// The folders that do the I/O of a member, and know no feature.
const BELOW_FEATURES: [&str; 4] = ["files", "log", "snapshots", "transport"];
/// What else these may name after `crate::`. Other names there may be re-exports of features.
const SHARED: [&str; 3] = ["member", "options", "testing"];

/// Paths that lead from a folder to one above it.
pub(super) fn check(file: &File) -> Vec<Problem> {
    let Some((folder, _)) = file.path.strip_prefix(SOURCES).and_then(|it| it.split_once('/'))
    else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    for (line, text) in (1..).zip(file.text.lines()) {
        for rest in text.split("crate::").skip(1) {
            let is_in_name = |it: char| it.is_alphanumeric() || it == '_';
            let name = rest.split(|it| !is_in_name(it)).next().unwrap_or_default();
            if !may_import(folder, name) {
                let message = format!("{folder} may not import crate::{name}");
                problems.push(Problem::new(&file.path, line, message));
            }
        }
    }
    problems
}

/// `name` is empty for a list in braces, which could hide any folder.
fn may_import(folder: &str, name: &str) -> bool {
    match folder {
        "features" => !["cluster_backup", ""].contains(&name),
        _ if BELOW_FEATURES.contains(&folder) => {
            BELOW_FEATURES.contains(&name) || SHARED.contains(&name)
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(path: &str, import: &str) -> bool {
        let file = File { path: format!("{SOURCES}{path}"), text: format!("use crate::{import};") };
        check(&file).is_empty()
    }

    #[test]
    fn files_and_transport_reach_no_feature_under_any_name() {
        for import in ["features::identity", "retention::config", "cluster_backup", "{features}"] {
            assert!(!is_allowed("files/a.rs", import) && !is_allowed("transport/a/b.rs", import));
        }
        assert!(is_allowed("transport/a.rs", "files::identity"));
    }

    #[test]
    fn features_do_not_import_the_backup() {
        assert!(!is_allowed("features/a/mod.rs", "cluster_backup::Config"));
        assert!(is_allowed("features/a/mod.rs", "snapshots::remote"));
        assert!(is_allowed("cluster_backup/mod.rs", "features::queries"));
    }
}
