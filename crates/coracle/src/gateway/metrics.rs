//! The metrics of a gateway. No label has text of a caller.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Shared;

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
    pub(super) failed_reloads: Count,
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

impl Shared {
    pub(super) fn metrics_text(&self) -> String {
        let (it, max, mut text) = (&self.metrics, self.options.max_connections, String::new());
        let mut family = |name: &str, kind: &str, help: &str, samples: Vec<String>| {
            let name = format!("coracle_gateway_{name}");
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            samples.iter().for_each(|sample| text.extend([&name, sample.as_str(), "\n"]));
        };
        for (name, help, value) in [
            (
                "healthy",
                "Whether the cluster answers.",
                self.cluster.borrow().trouble.is_none().into(),
            ),
            (
                "connections",
                "Open connections.",
                (max - self.connections.available_permits()) as u64,
            ),
            ("max_connections", "Their limit.", max as u64),
            (
                "memory_bytes",
                "Bodies, answers and events that are held.",
                self.memory.used() as u64,
            ),
            ("max_memory_bytes", "Their limit.", self.options.max_memory as u64),
            (
                "refused_connections_total",
                "Connections beyond the limit.",
                it.refused_connections.get(),
            ),
            (
                "failed_connections_total",
                "Idle, slow or invalid peers.",
                it.failed_connections.get(),
            ),
            (
                "refused_handshakes_total",
                "Handshakes of TLS that failed.",
                it.refused_handshakes.get(),
            ),
            ("failed_reloads_total", "Invalid changes of the files.", it.failed_reloads.get()),
            ("events_total", "Events read from the cluster.", it.events.get()),
        ] {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            family(name, kind, help, vec![format!(" {value}")]);
        }
        if let Some(expiry_s) = self.access().tls.as_ref().and_then(|it| it.expiry_s) {
            let help = "When the gateway's own certificate expires.";
            family(
                "certificate_expiry_timestamp_seconds",
                "gauge",
                help,
                vec![format!(" {expiry_s}")],
            );
        }
        let responses = STATUSES.iter().zip(&it.responses);
        let responses =
            responses.map(|(status, it)| format!("{{status=\"{status}\"}} {}", it.get()));
        family("responses_total", "counter", "Responses, also on WebSockets.", responses.collect());
        let (mut count, mut samples) = (0, Vec::new());
        for (bound, calls) in BOUNDS.iter().zip(&it.calls) {
            count += calls.get();
            samples.push(format!("_bucket{{le=\"{bound}\"}} {count}").replace("inf", "+Inf"));
        }
        let sum = Duration::from_micros(it.call_micros.get()).as_secs_f64();
        samples.extend([format!("_sum {sum}"), format!("_count {count}")]);
        family("call_seconds", "histogram", "Time until the cluster's answer.", samples);
        text
    }
}
