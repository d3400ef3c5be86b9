//! Checks the volume and the state of the feeds.

use host::monitor::{FeedStatus, Observer};
use node::Config;
use os::files::OsFiles;
use runtime::files::Files as _;
use runtime::snapshot_files::FILE_LENGTH_MAX;

use super::Verdict;

/// `None` if the node has no events, and no directory for them.
pub(super) fn check(config: &Config) -> Option<Verdict> {
    let mut observer = Observer::at_path(&config.cluster.member.directory, None);
    let mut feeds = observer.status(os::clock::now()).feeds;
    feeds.retain(|it| it.newest_event > 0);
    let directory = config.services.iter().find_map(|it| it.feed_directory.as_ref());
    let volume =
        directory.and_then(|it| Some((it.display().to_string(), OsFiles.usable_space(it).ok()?)));
    (volume.is_some() || !feeds.is_empty()).then(|| assess(&feeds, volume))
}

fn assess(feeds: &[FeedStatus], volume: Option<(String, u64)>) -> Verdict {
    let sum = |count: fn(&FeedStatus) -> i64| feeds.iter().map(count).sum::<i64>();
    let (missing, lost) = (sum(|it| it.missing_event_count), sum(|it| it.lost_event_count));
    let (foreign, manual) = (sum(|it| it.foreign_file_count), "see docs/operating/repair.md");
    match (feeds.iter().find_map(|it| it.write_failure.as_ref()), volume) {
        (Some(cause), _) => Verdict::Failure(format!("the feed cannot be written: {cause}")),
        (_, Some((path, free))) if free < FILE_LENGTH_MAX as u64 => Verdict::Failure(format!(
            "there is no space left in {path}: enlarge the volume, or lower feed_size"
        )),
        _ if lost > 0 => Verdict::Warning(format!("{lost} events are lost: {manual}")),
        _ if missing > 0 => {
            Verdict::Warning(format!("{missing} events are not copied yet: replace no other disk"))
        }
        _ if foreign > 0 => Verdict::Warning(format!("{foreign} foreign files: {manual}")),
        (_, Some((path, free))) => Verdict::Ok(format!("{path} has {} MiB free", free >> 20)),
        (_, None) => Verdict::Ok("no event is missing".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_volume_is_a_failure_and_a_loss_a_warning() {
        let (mut feed, volume) = (FeedStatus::default(), |free| Some(("/feed".to_string(), free)));
        assert!(matches!(assess(&[], volume(1 << 30)), Verdict::Ok(_)));
        assert!(matches!(assess(&[], volume(4096)), Verdict::Failure(it) if it.contains("/feed")));
        feed.lost_event_count = 3;
        assert!(matches!(assess(&[feed.clone()], None), Verdict::Warning(it) if it.contains("3 ")));
        feed.write_failure = Some("no space".to_string());
        assert!(matches!(assess(&[feed], None), Verdict::Failure(it) if it.contains("no space")));
    }
}
