//! The lines of `coracle describe` about the feeds.

use host::monitor::Status;

/// Empty if no service has events.
pub(super) fn describe(status: &Status) -> String {
    let mut text = String::new();
    for feed in status.feeds.iter().filter(|it| it.newest_event > 0) {
        let (id, oldest, newest) = (feed.service_id, feed.oldest_event, feed.newest_event);
        text += &format!("feed       service {id}: events {oldest} to {newest}");
        let counts = [
            (feed.missing_event_count, "still to copy"),
            (feed.lost_event_count, "lost on all members"),
            (feed.foreign_file_count, "foreign files"),
        ];
        text.extend(counts.iter().filter(|it| it.0 > 0).map(|it| format!(", {} {}", it.0, it.1)));
        text.extend(feed.write_failure.iter().map(|it| format!("; cannot be written: {it}")));
        text += "\n";
    }
    text
}
