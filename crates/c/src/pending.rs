//! Lets the caller wait on for the answer to a request that has timed out.

use std::cell::Cell;
use std::ffi::c_int;

use connection::foreign::OfProcess;
use connection::{ClusterConnection, ConnectionError, PendingAnswer};

use crate::result::{OK, catch_errors};
use crate::{CReceived, Out, required, to_timeout, usable};

thread_local! {
    static LAST_PENDING: Cell<Option<Box<CPending>>> = const { Cell::new(None) };
}

/// `coracle_pending` of the header.
pub struct CPending(OfProcess<PendingAnswer>);

/// Keeps the answer in this thread's last error, if that has one.
pub(crate) fn on_error(error: &ConnectionError) {
    let keep = |it| Box::new(CPending(OfProcess::new(it)));
    let _ = LAST_PENDING.try_with(|last| last.set(error.take_pending().map(keep)));
}

/// Takes the request whose timeout is the last error of this thread.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_take_pending() -> Option<Box<CPending>> {
    LAST_PENDING.try_with(Cell::take).ok()?
}

/// Waits on for the answer to a request.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_wait(
    connection: Option<&ClusterConnection>,
    pending: Option<&mut CPending>,
    timeout_ms: i64,
    answer: Out<'_, CReceived>,
) -> c_int {
    catch_errors(|| {
        let answer = required(answer, "answer")?.write(CReceived::EMPTY);
        usable(connection)?;
        let pending = required(pending, "pending")?.0.get()?;
        let payload = pending.wait_for(to_timeout(timeout_ms))?;
        *answer = CReceived::answer(&payload);
        Ok(OK)
    })
}

/// Frees a request, and discards its answer.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_pending_free(pending: Option<Box<CPending>>) {
    catch_errors(|| {
        drop(pending);
        Ok(OK)
    });
}
