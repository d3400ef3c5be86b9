//! [`Standbys`]: the rules of the standbys that ask this member, so that no switch ends one.

use std::collections::BTreeMap;

use runtime::Nanos;

use crate::transport::peers::request::CopyProgram;

/// A standby counts for three of its intervals after a query, and at least for this long.
const LIFETIME_MIN: Nanos = Nanos::from_secs(30);
const STANDBYS_MAX: usize = 256;

/// By endpoint: the newest rules, and until when they count.
#[derive(Default)]
pub(crate) struct Standbys(BTreeMap<String, (i32, Nanos)>);

impl Standbys {
    /// A query without rules ends an entry: the standby has started again, perhaps with others.
    pub(crate) fn on_query(&mut self, program: CopyProgram, now: Nanos) {
        self.0.retain(|endpoint, it| now < it.1 && *endpoint != program.endpoint);
        if let Some((rules, interval)) = program.standby.filter(|_| self.0.len() < STANDBYS_MAX) {
            let lifetime = Nanos(interval.0.saturating_mul(3)).max(LIFETIME_MIN);
            self.0.insert(program.endpoint, (rules, now + lifetime));
        }
    }

    /// The highest rules that all of them have; 0 if there is no standby.
    pub(super) fn common_rules(&self, now: Nanos) -> i32 {
        self.0.values().filter(|it| now < it.1).map(|it| it.0).min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_counts_until_it_is_upgraded_or_has_stopped_asking() {
        let (mut standbys, at) = (Standbys::default(), Nanos::from_secs);
        let mut ask = |endpoint: &str, rules, seconds| {
            let (endpoint, standby) = (endpoint.to_string(), Some((rules, at(20))));
            standbys.on_query(CopyProgram { endpoint, is_older: false, standby }, at(seconds));
            standbys.common_rules(at(seconds))
        };
        assert_eq!([ask("a:1", 1, 0), ask("b:1", 2, 0), ask("a:1", 3, 1)], [1, 1, 2]);
        assert_eq!([ask("a:1", 3, 59), ask("a:1", 3, 60)], [2, 3]);
        assert_eq!(standbys.common_rules(at(120)), 0);
    }
}
