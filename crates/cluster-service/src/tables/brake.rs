//! [`Brake`]: lets a service pause for each byte that it changes while its disk is behind.
//!
//! The pause grows with the changes that are in no file yet. So a long compaction makes answers
//! slower, but does not stop them: a service that stands still would count as hung.

use runtime::Nanos;

use crate::disk::Store;

/// The brake begins and is fully applied at these multiples of the room for buffers.
const RANGE: [f64; 2] = [1.5, 3.5];
/// Halfway between them, the service takes this many seconds to change as much as that room holds.
const HALFWAY_SECONDS: f64 = 6.0;
const PAUSE_MAX: Nanos = Nanos::from_secs(1);
const BUFFER_BYTES_MIN: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Brake {
    unwritten: usize,
    pause_end: Option<Nanos>,
    is_stopped: bool,
}

impl Brake {
    /// Until when the service has to wait.
    #[inline]
    pub(super) fn pause_end(&self, now: Nanos) -> Option<Nanos> {
        if self.is_stopped { Some(now + PAUSE_MAX) } else { self.pause_end.filter(|it| now < *it) }
    }

    pub(super) fn observe(&mut self, unwritten: usize, buffer_bytes: usize, now: Nanos) {
        let (unit, [first, last]) = (buffer_bytes.max(BUFFER_BYTES_MIN) as f64, RANGE);
        self.is_stopped = unwritten > Store::backlog_max(buffer_bytes);
        let before = std::mem::replace(&mut self.unwritten, unwritten);
        let fill = ((unwritten as f64 / unit - first) / (last - first)).min(1.0);
        if unwritten > before && fill > 0.0 {
            let seconds = HALFWAY_SECONDS * (fill / (1.0 - fill)).powi(2);
            let pause = Nanos(((unwritten - before) as f64 / unit * seconds * 1e9) as i64);
            self.pause_end = Some(now + pause.min(PAUSE_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_advances_through_minutes_without_a_flush_and_its_memory_stays_bounded() {
        let (mut brake, mut unwritten, mut now) = (Brake::default(), 0, Nanos(0));
        while !brake.is_stopped {
            assert_eq!(brake.pause_end(now).is_some(), unwritten > 96 << 20);
            now = brake.pause_end(now).unwrap_or(now);
            unwritten += 256 << 10;
            brake.observe(unwritten, 64 << 20, now);
        }
        assert!(now > Nanos::from_secs(180) && unwritten < 257 << 20, "{now:?} {unwritten}");
        now = now + Nanos::from_secs(60);
        assert!(brake.pause_end(now).is_some());
        brake.observe(200 << 20, 64 << 20, now);
        assert_eq!(brake.pause_end(now), None);
    }
}
