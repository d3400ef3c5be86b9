//! The metrics of a gateway. No label has text of a caller.

use std::fmt::{Display, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Shared;

const PREFIX: &str = "coracle_gateway_";
const STATUSES: [u16; 22] = [
    200, 101, 204, 400, 401, 403, 404, 405, 408, 409, 410, 413, 415, 422, 429, 431, 500, 501, 502,
    503, 504, 507,
];
const BOUNDS: [f64; 9] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 1.0, f64::INFINITY];

/// Relaxed: no other memory depends on a count.
#[derive(Default)]
pub(super) struct Count(AtomicU64);

impl Count {
    pub(super) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
pub(super) struct Metrics {
    pub(super) refused_connections: Count,
    pub(super) failed_connections: Count,
    pub(super) refused_handshakes: Count,
    pub(super) refused_tokens: Count,
    pub(super) failed_reloads: Count,
    pub(super) failed_key_reads: Count,
    pub(super) events: Count,
    responses: [Count; STATUSES.len()],
    calls: [Count; BOUNDS.len()],
    call_micros: Count,
}

impl Metrics {
    pub(super) fn on_response(&self, status: u16) {
        STATUSES
            .iter()
            .position(|it| *it == status)
            .into_iter()
            .for_each(|it| self.responses[it].add(1));
    }

    pub(super) fn on_call(&self, time: Duration) {
        self.calls[BOUNDS.partition_point(|bound| *bound < time.as_secs_f64())].add(1);
        self.call_micros.add(time.as_micros().try_into().unwrap_or(0));
    }
}

/// The text that follows the name in each sample of a metric.
type Samples = fn(&Shared) -> Vec<String>;

/// Each metric's name after its prefix, its labels, its meaning and its samples.
const FAMILIES: [(&str, &str, &str, Samples); 17] = [
    ("healthy", "", "Whether the cluster answers, and the keys for JWTs are read.", |it| {
        one(u8::from(it.trouble().is_none()))
    }),
    ("connections", "", "Open connections.", |it| {
        one(it.options.max_connections - it.connections.available_permits())
    }),
    ("max_connections", "", "Limit of open connections.", |it| one(it.options.max_connections)),
    ("memory_bytes", "", "Bodies, answers and events that are held.", |it| one(it.memory.used())),
    ("max_memory_bytes", "", "Limit of that memory.", |it| one(it.options.max_memory)),
    ("refused_connections_total", "", "Connections beyond the limit.", |it| {
        one(it.metrics.refused_connections.get())
    }),
    ("failed_connections_total", "", "Idle, slow or invalid peers, and failed handshakes.", |it| {
        one(it.metrics.failed_connections.get())
    }),
    ("refused_handshakes_total", "", "Handshakes of TLS that one side has refused.", |it| {
        one(it.metrics.refused_handshakes.get())
    }),
    ("refused_tokens_total", "", "Requests whose token or JWT was not accepted.", |it| {
        one(it.metrics.refused_tokens.get())
    }),
    ("failed_reloads_total", "", "Invalid changes of the files of tokens and TLS.", |it| {
        one(it.metrics.failed_reloads.get())
    }),
    ("events_total", "", "Events read from the cluster.", |it| one(it.metrics.events.get())),
    ("certificate_expiry_timestamp_seconds", "", "When the gateway's certificate expires.", |it| {
        it.access().tls.iter().flat_map(|it| it.expiry_s).flat_map(one).collect()
    }),
    ("jwt_keys", "", "Keys of the identity provider that are in force.", |it| {
        it.users.iter().flat_map(|it| one(it.key_count())).collect()
    }),
    ("jwt_keys_stale", "", "Whether the last attempt to read these keys has failed.", |it| {
        it.users.iter().flat_map(|it| one(u8::from(it.trouble().is_some()))).collect()
    }),
    ("failed_jwt_key_reads_total", "", "Attempts to read these keys that have failed.", |it| {
        it.users.iter().flat_map(|_| one(it.metrics.failed_key_reads.get())).collect()
    }),
    ("responses_total", "status", "Responses, also on WebSockets.", |it| {
        let counts = STATUSES.iter().zip(&it.metrics.responses);
        counts.map(|(status, it)| format!("{{status=\"{status}\"}} {}", it.get())).collect()
    }),
    ("call_seconds", "le", "Histogram of the time until the cluster's answer.", |it| {
        let (mut count, mut samples) = (0, Vec::new());
        for (bound, calls) in BOUNDS.iter().zip(&it.metrics.calls) {
            count += calls.get();
            samples.push(format!("_bucket{{le=\"{bound}\"}} {count}").replace("inf", "+Inf"));
        }
        let sum = Duration::from_micros(it.metrics.call_micros.get()).as_secs_f64();
        samples.extend([format!("_sum {sum}"), format!("_count {count}")]);
        samples
    }),
];

fn one(value: impl Display) -> Vec<String> {
    vec![format!(" {value}")]
}

/// The name, the label and the meaning of each metric.
#[cfg(test)]
pub(crate) fn reference() -> impl Iterator<Item = (String, &'static str, &'static str)> {
    FAMILIES.iter().map(|(name, label, help, _)| (format!("{PREFIX}{name}"), *label, *help))
}

impl Shared {
    pub(super) fn metrics_text(&self) -> String {
        let mut text = String::new();
        for (name, label, help, samples) in FAMILIES {
            let kind = match label {
                "le" => "histogram",
                _ if name.ends_with("_total") => "counter",
                _ => "gauge",
            };
            let (name, samples) = (format!("{PREFIX}{name}"), samples(self));
            if !samples.is_empty() {
                let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            }
            samples.iter().for_each(|sample| text.extend([&name, sample.as_str(), "\n"]));
        }
        text
    }
}
