//! `coracle feed`: prints the events of a service as lines of JSON.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_client::query_with_topics;
use connection::block_on;
use coracle::{ClusterConnection, FeedEvent, FeedPlace};
use serde_json::Value;
use wire::cluster::topics::{TOPIC_RULE, TopicFilter};

use crate::Failure;
use crate::terminal::connection_flags::ConnectionFlags;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    cluster: ConnectionFlags,
    /// The number or the place of the last event that is not wanted, or oldest or newest.
    #[arg(long, value_name = "PLACE", default_value = "oldest")]
    after: FeedPlace,
    /// Go on with new events until SIGINT or SIGTERM.
    #[arg(long, short)]
    follow: bool,
    /// Print only the events of these topics.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    topics: Vec<String>,
}

pub(crate) fn run(
    Arguments { cluster, after: mut place, follow, topics }: Arguments,
) -> Result<(), Failure> {
    let invalid = || format!("--topics {}: {TOPIC_RULE}", topics.join(","));
    let topics = TopicFilter::new(&topics).ok_or_else(invalid)?;
    let stop = os::signal::termination()?;
    let options = cluster.options("feed")?.read_only(true);
    let connection = ClusterConnection::connect_with(&cluster.members, options)?;
    let mut end = FeedPlace::NEWEST;
    connection.with_timeout(Duration::from_secs(5)).read_feed(&mut end)?;
    // Acquire: pairs with the store of the signal handler.
    while !stop.load(Ordering::Acquire) {
        let query = query_with_topics(place);
        let answer = match follow {
            true => {
                block_on(std::pin::pin!(connection.query_async(&query)), Duration::from_secs(1))
            }
            false => Some(connection.query(&query)),
        };
        let events = answer.transpose()?.map(|it| place.advance(&it)).transpose()?;
        let events = events.iter().flatten().filter(|it| topics.admits(it.topic.as_bytes()));
        let lines: String = events.map(line).collect();
        output::print(format_args!("{lines}"))?;
        if !follow && place.number() >= end.number() {
            break;
        }
    }
    Ok(())
}

/// JSON is passed on as it is, so that no number loses digits.
fn line(FeedEvent { number, place, time, topic, payload, .. }: &FeedEvent) -> String {
    let mut line = format!(r#"{{"number":{number},"place":"{place}","time":{time},"#);
    if !topic.is_empty() {
        let _ = write!(line, r#""topic":{},"#, Value::from(&topic[..]));
    }
    let _ = match str::from_utf8(payload) {
        Ok(text) if text.parse::<Value>().is_ok() => {
            write!(line, r#""event":{text}"#)
        }
        Ok(text) => write!(line, r#""text":{}"#, Value::from(text)),
        Err(_) => write!(line, r#""hex":"{}""#, hex::encode(payload)),
    };
    output::printable_json(&line) + "}\n"
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_control_character_of_an_event_reaches_the_terminal() {
        let text = super::output::printable_json("[\"\u{9b}31m\",\n1]");
        assert_eq!(text, r#"["\u009b31m", 1]"#);
    }
}
