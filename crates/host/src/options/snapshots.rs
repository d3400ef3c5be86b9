//! Tells the operator what the options for snapshots amount to (docs/operating/snapshots.md).

use cluster::retention::config::{BY, INTERVAL, LOG_LENGTH, SnapshotConfig};
use node::Config;

use crate::options::properties::DerivedValues;

/// Returns a warning if nothing purges the log of this node, with the keys to set. `is_typed` is
/// `None` if the caller does not know the service. `may_log_purge` is false if the caller knows
/// that the log asks for no purges.
#[must_use]
pub fn growth_warning(
    config: &Config,
    is_typed: Option<bool>,
    may_log_purge: bool,
) -> Option<String> {
    let (snapshots, storage) = (&config.cluster.snapshots, &config.archive.storage);
    let levels = [storage.file_sync_level, storage.catalog_file_sync_level];
    let is_synced = levels.iter().all(|level| level.kind().is_some());
    let follows_log = may_log_purge && is_synced && snapshots.default_keep > 0;
    let is_purged = snapshots.keep > 0 || follows_log && is_typed == Some(true);
    let is_default = snapshots.default_schedule().is_some();
    let is_scheduled = snapshots.is_scheduled() || is_default && is_typed == Some(true);
    let unless = if is_default && is_typed.is_none() { " unless the service is typed" } else { "" };
    let schedule = format!("snapshot_log_length = \"1g\"{unless}");
    let (cause, keys) = match (is_purged, is_scheduled) {
        (true, true) => return None,
        (true, false) => ("only snapshots on request shorten it", schedule),
        (false, true) => ("nothing purges it", "keep_snapshots = 3".to_string()),
        (false, false) => ("nothing purges it", format!("keep_snapshots = 3, and {schedule}")),
    };
    let syncs = if is_synced { "" } else { "both sync levels of the archive to 1, " };
    let is_open = follows_log && is_typed.is_none();
    let condition = if is_open { "unless the cluster is typed and new, " } else { "" };
    Some(format!(
        "{condition}the log grows for ever, because {cause}: set {syncs}{keys} \
         (docs/operating/snapshots.md)"
    ))
}

/// Adds the defaults of typed services to the values of `--print-configuration`. `is_typed` is as
/// above. Options that are given override these values.
pub(super) fn add_defaults(
    values: &mut DerivedValues,
    config: &SnapshotConfig,
    is_typed: Option<bool>,
) {
    let (own, typed) = (config.values(), config.default_schedule());
    let mut typed = typed.unwrap_or_else(|| config.clone());
    typed.by = config.default_by;
    for ((name, value), (_, typed)) in own.into_iter().zip(typed.values()) {
        if name.starts_with("coracle.cluster.default.") {
            let origin = "overridden by another option".to_string();
            values.entry(name).and_modify(|derived| derived.1 = origin);
        } else if value != typed && [INTERVAL, LOG_LENGTH, BY].contains(&name) {
            match is_typed {
                Some(true) => values.insert(name, (typed, "default for typed services".into())),
                None => values.insert(name, (value, format!("default; {typed} if typed"))),
                Some(false) => None,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::retention::config::KEEP;

    use super::*;

    fn config(options: &[(&str, &str)]) -> Config {
        let mut config = Config::default();
        for (name, text) in options {
            config.set(name, text).unwrap();
        }
        config
    }

    #[test]
    fn the_warning_names_exactly_the_keys_that_are_missing() {
        let keys = |options: &[(&str, &str)], is_typed| {
            let text = growth_warning(&config(options), is_typed, false)?;
            Some(text.split_once(": set ").unwrap().1.split_once(" (").unwrap().0.to_string())
        };
        let (keep, length) = ("keep_snapshots = 3", "snapshot_log_length = \"1g\"");
        assert_eq!(keys(&[], Some(true)).unwrap(), keep);
        assert_eq!(keys(&[], Some(false)).unwrap(), format!("{keep}, and {length}"));
        assert_eq!(keys(&[(KEEP, "2")], Some(true)), None);
        assert_eq!(keys(&[(KEEP, "2"), (INTERVAL, "1h")], None), None);
        assert_eq!(keys(&[(KEEP, "2"), (INTERVAL, "0")], Some(true)).unwrap(), length);
        assert!(keys(&[(KEEP, "2")], None).unwrap().ends_with("unless the service is typed"));
        assert_eq!(growth_warning(&config(&[]), Some(true), true), None);
        assert!(growth_warning(&config(&[(KEEP, "0")]), Some(true), true).is_some());
        let unsynced = config(&[("aeron.archive.file.sync.level", "0")]);
        assert!(growth_warning(&unsynced, Some(true), true).unwrap().contains("sync levels"));
    }

    #[test]
    fn the_printed_values_depend_on_the_service() {
        let printed = |options: &[(&str, &str)], is_typed, name| {
            let mut values = DerivedValues::new();
            add_defaults(&mut values, &config(options).cluster.snapshots, is_typed);
            values.get(name).map(|(value, origin)| format!("{value} [{origin}]"))
        };
        assert_eq!(printed(&[], Some(true), INTERVAL).unwrap(), "1h [default for typed services]");
        assert_eq!(printed(&[], None, BY).unwrap(), "all [default; follower if typed]");
        assert_eq!(printed(&[], Some(false), INTERVAL), None);
        assert_eq!(printed(&[(LOG_LENGTH, "0")], Some(true), INTERVAL), None);
    }
}
