//! The metrics of a gateway. No label has text of a caller.

use std::time::Duration;

use prometheus_client::encoding::prometheus_text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

use super::Shared;

const PREFIX: &str = "coracle_gateway_";
const STATUSES: [u16; 22] = [
    200, 101, 204, 400, 401, 403, 404, 405, 408, 409, 410, 413, 415, 422, 429, 431, 500, 501, 502,
    503, 504, 507,
];
const BOUNDS: [f64; 8] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 1.0];

pub(super) struct Metrics {
    pub(super) refused_connections: Counter,
    pub(super) failed_connections: Counter,
    pub(super) refused_handshakes: Counter,
    pub(super) refused_tokens: Counter,
    pub(super) failed_reloads: Counter,
    pub(super) failed_key_reads: Counter,
    pub(super) events: Counter,
    responses: Family<[(&'static str, u16); 1], Counter>,
    calls: Histogram,
}

impl Metrics {
    pub(super) fn new() -> Self {
        let responses = Family::default();
        // Prometheus sees the first response with a status only if its count was 0 before.
        for status in STATUSES {
            responses.get_or_create_owned(&[("status", status)]);
        }
        Self {
            refused_connections: Counter::default(),
            failed_connections: Counter::default(),
            refused_handshakes: Counter::default(),
            refused_tokens: Counter::default(),
            failed_reloads: Counter::default(),
            failed_key_reads: Counter::default(),
            events: Counter::default(),
            responses,
            calls: Histogram::new(BOUNDS),
        }
    }

    pub(super) fn on_response(&self, status: u16) {
        self.responses.get_or_create(&[("status", status)]).inc();
    }

    pub(super) fn on_call(&self, time: Duration) {
        self.calls.observe(time.as_secs_f64());
    }
}

/// The place of one metric in the text of a scrape.
struct Entry<'a> {
    registry: &'a mut Registry,
    name: &'static str,
    help: &'static str,
}

impl Entry<'_> {
    fn put(self, metric: impl Metric) {
        // The library appends both endings.
        let name = PREFIX.to_string() + self.name.trim_end_matches("_total");
        self.registry.register(name, self.help.trim_end_matches('.'), metric);
    }

    /// Leaves the metric out if it has no value.
    fn gauge(self, value: impl Into<Option<usize>>) {
        if let Some(value) = value.into() {
            self.put(ConstGauge::new(value));
        }
    }
}

type Register = fn(&Shared, Entry<'_>);

/// Each metric's name after its prefix, its labels, its meaning and its value.
const FAMILIES: [(&str, &str, &str, Register); 17] = [
    ("healthy", "", "Whether the cluster answers, and the keys for JWTs are read.", |it, to| {
        to.gauge(usize::from(it.trouble().is_none()));
    }),
    ("connections", "", "Open connections.", |it, to| {
        to.gauge(it.options.max_connections - it.connections.available_permits());
    }),
    ("max_connections", "", "Limit of open connections.", |it, to| {
        to.gauge(it.options.max_connections);
    }),
    ("memory_bytes", "", "Bodies, answers and events that are held.", |it, to| {
        to.gauge(it.memory.used());
    }),
    ("max_memory_bytes", "", "Limit of that memory.", |it, to| to.gauge(it.options.max_memory)),
    ("refused_connections_total", "", "Connections beyond the limit.", |it, to| {
        to.put(it.metrics.refused_connections.clone());
    }),
    (
        "failed_connections_total",
        "",
        "Idle, slow or invalid peers, and failed handshakes.",
        |it, to| to.put(it.metrics.failed_connections.clone()),
    ),
    ("refused_handshakes_total", "", "Handshakes of TLS that one side has refused.", |it, to| {
        to.put(it.metrics.refused_handshakes.clone());
    }),
    ("refused_tokens_total", "", "Requests whose token or JWT was not accepted.", |it, to| {
        to.put(it.metrics.refused_tokens.clone());
    }),
    ("failed_reloads_total", "", "Invalid changes of the files of tokens and TLS.", |it, to| {
        to.put(it.metrics.failed_reloads.clone());
    }),
    ("events_total", "", "Events read from the cluster.", |it, to| {
        to.put(it.metrics.events.clone());
    }),
    (
        "certificate_expiry_timestamp_seconds",
        "",
        "When the gateway's certificate expires.",
        |it, to| to.gauge(it.access().tls.as_ref().and_then(|it| it.expiry_s?.try_into().ok())),
    ),
    ("jwt_keys", "", "Keys of the identity provider that are in force.", |it, to| {
        to.gauge(it.users.as_ref().map(|it| it.key_count()));
    }),
    ("jwt_keys_stale", "", "Whether the last attempt to read these keys has failed.", |it, to| {
        to.gauge(it.users.as_ref().map(|it| usize::from(it.trouble().is_some())));
    }),
    (
        "failed_jwt_key_reads_total",
        "",
        "Attempts to read these keys that have failed.",
        |it, to| {
            if it.users.is_some() {
                to.put(it.metrics.failed_key_reads.clone());
            }
        },
    ),
    ("responses_total", "status", "Responses, also on WebSockets.", |it, to| {
        to.put(it.metrics.responses.clone());
    }),
    ("call_seconds", "le", "Histogram of the time until the cluster's answer.", |it, to| {
        to.put(it.metrics.calls.clone());
    }),
];

/// The name, the label and the meaning of each metric.
#[cfg(test)]
pub(crate) fn reference() -> impl Iterator<Item = (String, &'static str, &'static str)> {
    FAMILIES.iter().map(|(name, label, help, _)| (format!("{PREFIX}{name}"), *label, *help))
}

impl Shared {
    pub(super) fn metrics_text(&self) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        for (name, _, help, register) in FAMILIES {
            register(self, Entry { registry: &mut registry, name, help });
        }
        // Writing to a `String` cannot fail.
        let _ = prometheus_text::encode(&mut text, &registry);
        text
    }
}
