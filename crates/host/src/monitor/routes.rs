//! [`Routes`]: the responses of the monitor's HTTP server, by request path.

use std::collections::VecDeque;

use runtime::{Nanos, Now};
use serde::Serialize;
use serde_json::{Value, json};

use super::event_writer::{ERROR_LENGTH_MAX, RecentEvents};
use super::http::{Handler, Response};
use super::metrics;
use super::observer::{Observer, Sample};
use super::place::Place;
use super::status::Status;

const STATUS_PAGE: &str = include_str!("status_page.html");
/// All requests within this time share one sample, so that frequent requests cause little work.
const SAMPLE_LIFETIME: Nanos = Nanos::from_millis(50);
/// Time between two points of the plots on the status page.
const POINT_INTERVAL: Nanos = Nanos::from_secs(1);
const POINT_COUNT_MAX: usize = 300;
const ERROR_COUNT_MAX: usize = 50;

pub(super) struct Routes {
    observer: Observer,
    events: RecentEvents,
    sample: Sample,
    sample_deadline: Nanos,
    /// The points of the plots, the oldest first.
    history: VecDeque<Point>,
    point_deadline: Nanos,
}

/// One point in time in the plots of the status page. A value is `None` if its source (the driver,
/// the archive or the member) is not running.
#[derive(Serialize)]
struct Point {
    time_ms: i64,
    commit_position: Option<i64>,
    commit_latency_sum_ns: Option<i64>,
    commit_latency_sample_count: Option<i64>,
    commit_latency_peak_ns: Option<i64>,
    /// How far the slowest service is behind the commit position.
    service_lag_bytes: Option<i64>,
    /// How far the slowest follower is behind the leader.
    follower_lag_bytes: Option<i64>,
    sent_bytes: Option<i64>,
    received_bytes: Option<i64>,
    sent_nak_count: Option<i64>,
    retransmit_count: Option<i64>,
    written_bytes: Option<i64>,
    write_time_ns: Option<i64>,
    /// Length of the committed log that has not been purged.
    log_length_bytes: Option<i64>,
    /// Free space for recordings.
    free_bytes: Option<u64>,
}

impl Routes {
    pub(super) fn new(observer: Observer, events: RecentEvents) -> Self {
        Self {
            observer,
            events,
            sample: Sample::default(),
            sample_deadline: Nanos(i64::MIN),
            history: VecDeque::new(),
            point_deadline: Nanos(i64::MIN),
        }
    }

    fn refresh(&mut self, now: Now) {
        if now.mono >= self.sample_deadline {
            self.sample = self.observer.sample(now);
            self.sample_deadline = now.mono + SAMPLE_LIFETIME;
        }
    }
}

impl Handler for Routes {
    fn respond(&mut self, path: &str, now: Now) -> Response {
        self.refresh(now);
        let status = &self.sample.status;
        let ok = |content_type, body| Response { status: "200 OK", content_type, body };
        let json = |value: Value| ok("application/json", format!("{value}\n"));
        match path {
            "/" => ok("text/html; charset=utf-8", STATUS_PAGE.to_string()),
            "/health" => health_response(status.is_healthy, status),
            "/ready" => health_response(status.is_ready, status),
            "/metrics" => {
                let losses = self.observer.place().losses().unwrap_or_default();
                ok(metrics::CONTENT_TYPE, metrics::render(&self.sample, &losses))
            }
            "/status" => json(json!(status)),
            "/events" => json(json!({"events": self.events.to_json()})),
            "/errors" => json(json!({"errors": newest_errors(self.observer.place())})),
            "/history" => json(json!({"points": self.history})),
            _ => {
                let text = "expected /, /metrics, /health, /ready, /status, /events or /errors";
                Response::text("404 Not Found", text)
            }
        }
    }

    fn on_tick(&mut self, now: Now) {
        if now.mono < self.point_deadline {
            return;
        }
        self.point_deadline = now.mono + POINT_INTERVAL;
        self.refresh(now);
        if self.history.len() == POINT_COUNT_MAX {
            self.history.pop_front();
        }
        self.history.push_back(Point::of(&self.sample.status));
    }
}

/// The distinct errors of all parts that occurred last, the newest first.
fn newest_errors(place: &Place) -> Vec<Value> {
    let mut errors = place.errors().unwrap_or_default();
    errors.sort_by_key(|(_, error)| std::cmp::Reverse(error.last_seen_ms));
    let errors = errors.iter().take(ERROR_COUNT_MAX).map(|(part, error)| {
        // In Aeron's errors a stack trace follows the first line.
        let line = error.text.lines().next().unwrap_or_default();
        let text: String = line.chars().take(ERROR_LENGTH_MAX).collect();
        json!({"part": part, "count": error.count, "last_ms": error.last_seen_ms, "text": text})
    });
    errors.collect()
}

fn health_response(has_passed: bool, status: &Status) -> Response {
    if has_passed {
        let loss = super::feed::loss(status).map(|it| format!("ok, but {it}"));
        return Response::text("200 OK", loss.as_deref().unwrap_or("ok"));
    }
    Response::text("503 Service Unavailable", status.problem.as_deref().unwrap_or_default())
}

impl Point {
    fn of(status: &Status) -> Self {
        let driver = Some(&status.driver).filter(|driver| driver.is_running);
        let archive = status.archive.as_ref().filter(|archive| archive.is_running);
        let consensus = status.consensus();
        let latency = consensus.filter(|it| it.is_leader).and_then(|it| it.commit_latency);
        Self {
            time_ms: status.time_ms,
            commit_position: consensus.map(|it| it.commit_position),
            commit_latency_sum_ns: latency.map(|it| it.sum_ns),
            commit_latency_sample_count: latency.map(|it| it.sample_count),
            commit_latency_peak_ns: latency.map(|it| it.peak_ns).filter(|peak| *peak > 0),
            service_lag_bytes: consensus
                .and_then(|it| it.services.iter().filter_map(|service| service.lag_bytes).max()),
            follower_lag_bytes: consensus
                .and_then(|it| it.followers.iter().map(|follower| follower.lag_bytes).max()),
            sent_bytes: driver.map(|it| it.sent_bytes),
            received_bytes: driver.map(|it| it.received_bytes),
            sent_nak_count: driver.map(|it| it.sent_nak_count),
            retransmit_count: driver.map(|it| it.retransmit_count),
            written_bytes: archive.map(|it| it.written_bytes),
            write_time_ns: archive.map(|it| it.write_time_ns),
            log_length_bytes: consensus
                .and_then(|it| Some((it.commit_position - it.log_start_position?).max(0))),
            free_bytes: archive.and_then(|it| it.free_bytes),
        }
    }
}
