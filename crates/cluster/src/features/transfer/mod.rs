//! The counters and the handle through which operators and programs request a transfer of
//! leadership. The core (crate `consensus`) decides the steps: see docs/internals/election.md.

mod feature;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::CounterTypeId;
use consensus::{MemberId, TransferError};

pub(super) use feature::{CONTROL, Transfer};

/// Type of the counter for requests and results. To request a transfer, an operator stores the
/// value that [`encode_request`] returns. That is allowed only while the counter is 0 or negative.
/// The counter then stays positive until the consensus module stores the result: see
/// [`decode_result`]. The key of the counter is the cluster id.
pub const CONTROL_TYPE: CounterTypeId = CONTROL.type_id;
/// Type of the counter that shows how often this member has handed over its leadership.
pub const COUNT_TYPE: CounterTypeId = feature::COUNT.type_id;

/// The request for a transfer to any follower. The request for a transfer to member `n` is this
/// value + 1 + `n`.
const ANY_FOLLOWER: i64 = 1;
/// The result if member 0 is the new leader. The result for member `n` is this value minus `n`. The
/// values from -1 to -99 are errors.
const NEW_LEADER: i64 = -100;

/// The value that requests a transfer to the member `to`, or to any follower. `None` for a negative
/// member id.
#[must_use]
pub fn encode_request(to: Option<MemberId>) -> Option<i64> {
    let Some(MemberId(id)) = to else { return Some(ANY_FOLLOWER) };
    (id >= 0).then(|| ANY_FOLLOWER + 1 + i64::from(id))
}

/// The successor that a positive value of the counter names; `None` for any follower.
fn decode_request(value: i64) -> Option<MemberId> {
    let id = i32::try_from(value - ANY_FOLLOWER - 1).unwrap_or(i32::MAX);
    (value > ANY_FOLLOWER).then_some(MemberId(id))
}

fn encode_result(result: Result<MemberId, TransferError>) -> i64 {
    match result {
        Ok(leader) => NEW_LEADER - i64::from(leader.0),
        Err(error) => -(error as i64),
    }
}

/// The new leader or the error that a value of the counter [`CONTROL_TYPE`] stands for. `None` if
/// the value is a request, or if there has been no transfer.
#[must_use]
pub fn decode_result(value: i64) -> Option<Result<MemberId, TransferError>> {
    if value <= NEW_LEADER {
        return i32::try_from(NEW_LEADER - value).ok().map(|id| Ok(MemberId(id)));
    }
    TransferError::from_code(-value).map(Err)
}

/// Lets another thread prepare the orderly end of a consensus module. If the member is the leader,
/// it then hands over its leadership. Whatever its role, it also waits until the other members are
/// a quorum without it.
///
/// Call [`CloseHandle::prepare`], continue to step the module until [`CloseHandle::is_prepared`],
/// then close it. The preparation takes at most [`consensus::Consensus::CLOSING_TIMEOUT`].
#[derive(Clone, Debug, Default)]
pub struct CloseHandle(Arc<CloseFlags>);

/// The flags publish no other data, so all accesses are relaxed.
#[derive(Debug, Default)]
struct CloseFlags {
    is_requested: AtomicBool,
    is_prepared: AtomicBool,
}

impl CloseHandle {
    /// Asks the module to prepare its end. The module notices the request within 50 ms.
    pub fn prepare(&self) {
        self.0.is_requested.store(true, Ordering::Relaxed);
    }

    /// Whether the module has finished the preparation.
    #[must_use]
    pub fn is_prepared(&self) -> bool {
        self.0.is_prepared.load(Ordering::Relaxed)
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.is_requested.load(Ordering::Relaxed)
    }

    pub(crate) fn set_prepared(&self) {
        self.0.is_prepared.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_results_are_decoded_as_they_were_encoded() {
        for to in [None, Some(MemberId(0)), Some(MemberId(i32::MAX))] {
            let value = encode_request(to).unwrap();
            assert_eq!((decode_request(value), decode_result(value)), (to, None));
        }
        for result in [Ok(MemberId(0)), Ok(MemberId(7)), Err(TransferError::OtherLeader)] {
            assert_eq!(decode_result(encode_result(result)), Some(result));
        }
        assert_eq!(encode_request(Some(MemberId(-1))), None);
        assert_eq!([0, -99, i64::MIN].map(decode_result), [None; 3]);
    }
}
