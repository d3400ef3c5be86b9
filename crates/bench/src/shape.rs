//! [`ClusterShape`]: options of `coracle bench cluster` that change the cluster itself.

use std::fmt;

#[derive(clap::Args, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterShape {
    /// Number of members: 1, 3, 5 or 7. Failover is not measured with one member.
    #[arg(long, value_name = "NUMBER", default_value_t = 3, value_parser = member_count)]
    pub(crate) members: u32,
    /// Number of services of each member. The first service echoes the messages, the others only
    /// read them.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10))]
    pub(crate) services: u32,
    /// Number of sessions with which the client sends in turn. If not 1, cold start and failover
    /// are not measured.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) sessions: u32,
    /// When archives sync the log. 0: never. 1: before a member reports its position. With 1, cold
    /// start and failover are not measured, because these measurements do not support syncing.
    #[arg(long, value_name = "LEVEL", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1))]
    pub(crate) sync_level: u32,
}

impl Default for ClusterShape {
    fn default() -> Self {
        Self { members: 3, services: 1, sessions: 1, sync_level: 0 }
    }
}

/// Text to append to the title of a measurement: the number of members, then the options that
/// differ from their defaults.
impl fmt::Display for ClusterShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { members, services, sessions, sync_level } = *self;
        write!(f, ", {members} member{}", if members == 1 { "" } else { "s" })?;
        if services > 1 {
            write!(f, ", {services} services")?;
        }
        if sessions > 1 {
            write!(f, ", {sessions} sessions")?;
        }
        if sync_level > 0 {
            write!(f, ", sync level {sync_level}")?;
        }
        Ok(())
    }
}

fn member_count(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(count @ (1 | 3 | 5 | 7)) => Ok(count),
        _ => Err("expected 1, 3, 5 or 7".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_has_an_odd_number_of_up_to_seven_members() {
        let accepted = (0..10).filter(|count| member_count(&count.to_string()).is_ok());
        assert_eq!(accepted.collect::<Vec<u32>>(), [1, 3, 5, 7]);
        assert!(member_count("three").is_err());
    }

    #[test]
    fn a_title_has_the_member_count_and_all_non_default_options() {
        assert_eq!(ClusterShape::default().to_string(), ", 3 members");
        let other = ClusterShape { members: 1, services: 2, sessions: 4, sync_level: 1 };
        assert_eq!(other.to_string(), ", 1 member, 2 services, 4 sessions, sync level 1");
    }
}
