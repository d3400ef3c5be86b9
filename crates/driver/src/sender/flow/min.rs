//! Flow control by the slowest receiver, or by the slowest receiver with a given group tag.

use runtime::Nanos;

use super::ReceiverStatus;

/// A tracked receiver. Only tracked receivers *count*: the lowest of their limits is the limit of
/// the sender.
#[derive(Debug)]
struct Receiver {
    id: i64,
    /// The position up to which the receiver accepts data.
    limit: i64,
    last_status: Nanos,
    is_end_of_stream: bool,
}

/// Keeps the sender's limit from rising while a new receiver joins. The join begins when the sender
/// answers the receiver's request for a setup. It ends with the receiver's first status message, or
/// after the receiver timeout.
#[derive(Clone, Copy, Debug)]
struct JoinLimit {
    /// When the setup was sent.
    since: Nanos,
    limit: i64,
}

/// Limits the sender to the lowest limit of its receivers. If `tag` is set, only receivers with
/// this group tag count.
///
/// [`FlowControl`](super::FlowControl) describes when each method is called.
#[derive(Debug)]
pub(super) struct MinFlow {
    tag: Option<i64>,
    /// The publication is connected only if it has at least this many tracked receivers.
    group_min_size: usize,
    /// A receiver no longer counts after this time without a status message.
    timeout: Nanos,
    receivers: Vec<Receiver>,
    /// Whether a receiver has requested a setup that was not sent yet.
    setup_triggered: bool,
    join_limit: Option<JoinLimit>,
}

impl MinFlow {
    pub(super) fn new(tag: Option<i64>, group_min_size: i32, timeout: Nanos) -> Self {
        Self {
            tag,
            group_min_size: usize::try_from(group_min_size).unwrap_or(0),
            timeout,
            receivers: Vec::new(),
            setup_triggered: false,
            join_limit: None,
        }
    }

    fn matches(&self, group_tag: Option<i64>) -> bool {
        self.tag.is_none_or(|tag| group_tag == Some(tag))
    }

    /// The limit while a receiver joins, otherwise `i64::MAX`.
    fn limit_during_join(&self, now: Nanos) -> i64 {
        match self.join_limit {
            Some(join_limit) if now - join_limit.since < self.timeout => join_limit.limit,
            _ => i64::MAX,
        }
    }

    /// Returns the new limit of the sender. It is never lower than `limit`, the present one: only
    /// [`MinFlow::on_idle`] lowers the limit.
    pub(super) fn on_status_message(
        &mut self,
        status: &ReceiverStatus,
        limit: i64,
        now: Nanos,
    ) -> i64 {
        let has_matching_tag = self.matches(status.group_tag);
        let mut min = self.limit_during_join(now);
        let mut is_known = false;
        for receiver in &mut self.receivers {
            if has_matching_tag && receiver.id == status.receiver_id {
                receiver.is_end_of_stream = status.is_end_of_stream;
                receiver.limit = status.limit();
                receiver.last_status = now;
                is_known = true;
            }
            min = min.min(receiver.limit);
        }
        // A new receiver that is more than a window behind the slowest one does not count, because
        // the sender would have to wait until it has caught up.
        let is_near_enough = self.receivers.is_empty()
            || status.limit() >= min.saturating_sub(i64::from(status.window));
        if !is_known && has_matching_tag && !status.is_end_of_stream && is_near_enough {
            self.receivers.push(Receiver {
                id: status.receiver_id,
                limit: status.limit(),
                last_status: now,
                is_end_of_stream: false,
            });
            self.join_limit = None;
            self.setup_triggered = false;
            min = self.min_limit();
        }
        if self.receivers.len() < self.group_min_size {
            limit
        } else if self.receivers.is_empty() {
            // As long as there is no receiver that counts, any status message can raise the limit.
            limit.max(status.limit())
        } else {
            limit.max(min)
        }
    }

    pub(super) fn on_trigger_send_setup(&mut self, group_tag: Option<i64>, _now: Nanos) {
        if !self.setup_triggered && self.matches(group_tag) {
            self.setup_triggered = true;
        }
    }

    pub(super) fn on_setup(&mut self, limit: i64, now: Nanos) {
        // The first receiver sets the limit by its first status message, so it needs no join limit.
        if std::mem::take(&mut self.setup_triggered) && !self.receivers.is_empty() {
            self.join_limit = Some(JoinLimit { since: now, limit });
        }
    }

    pub(super) fn on_idle(&mut self, limit: i64, now: Nanos) -> i64 {
        let timeout = self.timeout;
        self.receivers
            .retain(|receiver| !receiver.is_end_of_stream && now - receiver.last_status <= timeout);
        // An expired join limit would be a deadline in the past, and would keep the sender awake.
        if self.join_limit.is_some_and(|join_limit| now - join_limit.since >= timeout) {
            self.join_limit = None;
        }
        if self.receivers.is_empty() || self.receivers.len() < self.group_min_size {
            return limit;
        }
        self.min_limit().min(self.limit_during_join(now))
    }

    fn min_limit(&self) -> i64 {
        self.receivers.iter().map(|receiver| receiver.limit).min().unwrap_or(i64::MAX)
    }

    pub(super) fn on_error(&mut self, receiver_id: i64) {
        for receiver in &mut self.receivers {
            receiver.is_end_of_stream |= receiver.id == receiver_id;
        }
    }

    pub(super) fn has_required_receivers(&self) -> bool {
        self.receivers.len() >= self.group_min_size
    }

    pub(super) fn receiver_count(&self) -> usize {
        self.receivers.len()
    }

    pub(super) fn next_deadline(&self) -> Nanos {
        let receivers = self.receivers.iter().map(|receiver| {
            // A receiver that has ended gets the time 0, so that the next pass removes it.
            if receiver.is_end_of_stream { Nanos(0) } else { receiver.last_status }
        });
        let join_start = self.join_limit.map(|join_limit| join_limit.since);
        let oldest = receivers.chain(join_start).min();
        // 1 ns after the timeout, because the timeout has to be exceeded.
        oldest.map_or(Nanos::MAX, |time| time + self.timeout + Nanos(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: i32 = 1000;

    fn status(receiver_id: i64, position: i64) -> ReceiverStatus {
        ReceiverStatus {
            receiver_id,
            group_tag: None,
            position,
            window: WINDOW,
            is_end_of_stream: false,
        }
    }

    /// Flow control without a group tag, with a receiver timeout of 100 ns.
    fn min() -> MinFlow {
        MinFlow::new(None, 0, Nanos(100))
    }

    #[test]
    fn the_slowest_receiver_sets_the_limit() {
        let mut flow = min();
        assert_eq!(flow.on_status_message(&status(1, 0), 0, Nanos(0)), 1000);
        assert_eq!(flow.on_status_message(&status(2, 0), 1000, Nanos(0)), 1000);
        assert_eq!(flow.on_status_message(&status(1, 500), 1000, Nanos(0)), 1000);
        assert_eq!(flow.on_status_message(&status(2, 300), 1000, Nanos(0)), 1300);
        assert_eq!(flow.receiver_count(), 2);
    }

    #[test]
    fn a_receiver_that_timed_out_or_ended_no_longer_limits_the_sender() {
        let mut flow = min();
        let _ = flow.on_status_message(&status(1, 0), 0, Nanos(0));
        let _ = flow.on_status_message(&status(2, 900), 1000, Nanos(50));
        assert_eq!(flow.on_idle(1000, Nanos(100)), 1000);
        assert_eq!(flow.on_idle(1000, Nanos(101)), 1900);
        let _ = flow.on_status_message(
            &ReceiverStatus { is_end_of_stream: true, ..status(2, 950) },
            1900,
            Nanos(101),
        );
        assert_eq!(flow.on_idle(1900, Nanos(102)), 1900);
        assert_eq!(flow.receiver_count(), 0);
    }

    #[test]
    fn a_new_receiver_that_is_more_than_a_window_behind_is_not_tracked() {
        let mut flow = min();
        let _ = flow.on_status_message(&status(1, 5000), 0, Nanos(0));
        assert_eq!(flow.on_status_message(&status(2, 3999), 6000, Nanos(0)), 6000);
        assert_eq!(flow.receiver_count(), 1);
        let _ = flow.on_status_message(&status(2, 4000), 6000, Nanos(0));
        assert_eq!(flow.receiver_count(), 2);
        assert_eq!(flow.on_idle(6000, Nanos(0)), 5000, "the limit may go down");
    }

    #[test]
    fn only_receivers_with_the_tag_count_towards_the_required_number() {
        let mut flow = MinFlow::new(Some(7), 2, Nanos(100));
        let tagged = |id, position| ReceiverStatus { group_tag: Some(7), ..status(id, position) };
        assert_eq!(flow.on_status_message(&status(9, 800), 0, Nanos(0)), 0);
        assert_eq!(flow.on_status_message(&tagged(1, 0), 0, Nanos(0)), 0);
        assert!(!flow.has_required_receivers());
        assert_eq!(flow.on_status_message(&tagged(2, 0), 0, Nanos(0)), 1000);
        assert!(flow.has_required_receivers());
        flow.on_error(2);
        assert_eq!(flow.on_idle(1000, Nanos(1)), 1000);
        assert!(!flow.has_required_receivers());
    }

    #[test]
    fn the_limit_does_not_rise_while_a_receiver_that_requested_a_setup_joins() {
        let mut flow = min();
        let _ = flow.on_status_message(&status(1, 0), 0, Nanos(0));
        flow.on_trigger_send_setup(None, Nanos(1));
        flow.on_setup(1000, Nanos(2));
        assert_eq!(flow.on_status_message(&status(1, 900), 1000, Nanos(3)), 1000);
        assert_eq!(flow.on_idle(1000, Nanos(4)), 1000);
        assert_eq!(flow.on_status_message(&status(2, 1000), 1000, Nanos(5)), 1900);
        // The first receiver sets the limit at once.
        let mut alone = min();
        alone.on_trigger_send_setup(None, Nanos(1));
        alone.on_setup(0, Nanos(2));
        assert_eq!(alone.on_status_message(&status(1, 0), 0, Nanos(3)), 1000);
    }

    #[test]
    fn the_deadline_is_when_the_oldest_receiver_times_out() {
        let mut flow = min();
        assert_eq!(flow.next_deadline(), Nanos::MAX);
        let _ = flow.on_status_message(&status(1, 0), 0, Nanos(10));
        assert_eq!(flow.next_deadline(), Nanos(111));
    }

    #[test]
    fn a_receiver_that_never_joins_leaves_no_deadline_in_the_past() {
        let mut flow = min();
        let _ = flow.on_status_message(&status(1, 0), 0, Nanos(0));
        flow.on_trigger_send_setup(None, Nanos(1));
        flow.on_setup(1000, Nanos(2));
        let _ = flow.on_status_message(&status(1, 500), 1000, Nanos(103));
        assert_eq!(flow.on_idle(1000, Nanos(103)), 1500);
        assert_eq!(flow.next_deadline(), Nanos(204));
    }
}
