//! Properties that Coracle no longer has. Each refuses the start of every program, because a mere
//! warning would let the program run with another value than its operator has chosen.

/// The name of each property, and what to do instead.
pub(super) const DELETED: [(&str, &str); 3] = [
    ("coracle.archive.guards", "this option is now called coracle.archive.wal"),
    ("coracle.cluster.guards", "this option is now called coracle.cluster.wal"),
    (
        "coracle.cluster.attach.clients",
        "remove this option: clients always name their sessions. To keep the way back open after \
         an upgrade, set hold_format",
    ),
];

pub(super) fn successor(name: &str) -> Option<&'static str> {
    DELETED.iter().find(|row| row.0 == name).map(|row| row.1)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use runtime::config::variable_name;

    use super::super::{GivenOptions, Sources, aeron};
    use super::*;
    use crate::NodeOptions;

    fn refusal(sources: &Sources) -> String {
        let mut config = driver::Config::default();
        let mut given = GivenOptions::read(sources, &aeron::DRIVER, Vec::new()).unwrap();
        given.apply(|name, value| config.set(name, value)).unwrap_err().to_string()
    }

    #[test]
    fn a_deleted_option_is_refused_with_its_successor_wherever_it_is_given() {
        for (name, successor) in DELETED {
            let properties = vec![format!("{name}=true")];
            let variables = [(variable_name(name), "true".to_string())].into();
            let file = format!("[properties]\n'{name}' = true");
            for error in [
                refusal(&Sources { properties, ..Sources::default() }),
                refusal(&Sources { variables, ..Sources::default() }),
                NodeOptions::parse(&file, Path::new("node.toml")).unwrap_err().to_string(),
            ] {
                assert!(error.ends_with(&format!("{name}=true: {successor}")), "{error}");
            }
        }
    }
}
