//! Sends messages with idempotency keys.

use std::ffi::c_int;

use connection::ClusterConnection;

use crate::result::{OK, catch_errors};
use crate::{CReceived, Out, read_message, required, usable};

/// Like [`coracle_request`](crate::coracle_request), with a key.
///
/// # Safety
/// `key` and `message` are null or point to so many bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_request_once(
    connection: Option<&ClusterConnection>,
    key: *const u8,
    key_length: usize,
    message: *const u8,
    length: usize,
    answer: Out<'_, CReceived>,
) -> c_int {
    catch_errors(|| {
        let answer = required(answer, "answer")?.write(CReceived::EMPTY);
        // SAFETY: the caller passes null or so many bytes.
        let key = unsafe { read_message(key, key_length) }?;
        // SAFETY: the same.
        let message = unsafe { read_message(message, length) }?;
        *answer = CReceived::answer(&usable(connection)?.request_once(key, message)?);
        Ok(OK)
    })
}

/// Like [`coracle_send`](crate::coracle_send), with a key.
///
/// # Safety
/// `key` and `message` are null or point to so many bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_send_once(
    connection: Option<&ClusterConnection>,
    key: *const u8,
    key_length: usize,
    message: *const u8,
    length: usize,
    number: Out<'_, u64>,
) -> c_int {
    catch_errors(|| {
        // SAFETY: the caller passes null or so many bytes.
        let key = unsafe { read_message(key, key_length) }?;
        // SAFETY: the same.
        let message = unsafe { read_message(message, length) }?;
        let sent = usable(connection)?.send_once(key, message)?;
        number.into_iter().for_each(|it| _ = it.write(sent));
        Ok(OK)
    })
}

/// Writes how long it takes until there is room for a new key.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_key_wait(
    connection: Option<&ClusterConnection>,
    wait_ms: Out<'_, u64>,
) -> c_int {
    catch_errors(|| {
        let wait_ms = required(wait_ms, "wait_ms")?;
        wait_ms.write(usable(connection)?.key_wait()?.as_millis().try_into().unwrap_or(u64::MAX));
        Ok(OK)
    })
}
