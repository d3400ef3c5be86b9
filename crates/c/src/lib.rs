//! Layer 8 of ARCHITECTURE.md: [`ClusterConnection`] as a library for C.
//!
//! `include/coracle_client.h` declares and describes the functions. A pointer to a single value
//! appears here as `Option<&T>` or `Option<Box<T>>`, which have the layout of a pointer that may be
//! null. A panic must not unwind into C, so every function that can panic uses `catch_errors`.

// The exported functions take pointers from C. The header states what the caller must ensure.
#![allow(unsafe_code)]

mod feed;
mod keys;
mod pending;
mod received;
mod result;
mod subscription;

use std::ffi::{CStr, c_char, c_int};
use std::mem::MaybeUninit;
use std::time::Duration;

use connection::foreign::{check_process, connect_options};
use connection::{ClusterConnection, ConnectionError};

pub use feed::{CEvent, coracle_read_copy, coracle_read_feed};
pub use keys::{coracle_key_wait, coracle_request_once, coracle_send_once};
pub use pending::{CPending, coracle_pending_free, coracle_take_pending, coracle_wait};
pub use received::CReceived;
use result::{NOTHING, OK, catch_errors};
pub use subscription::{
    CSubscription, coracle_next_event, coracle_subscribe, coracle_subscription_filled_count,
    coracle_subscription_free, coracle_subscription_place,
};

/// A pointer through which a function returns a value. The memory need not be initialised.
type Out<'a, T> = Option<&'a mut MaybeUninit<T>>;

/// Opens a connection.
///
/// # Safety
/// `members` is null or a C string. `options` is null or an array of C strings that ends with null.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_connect(
    members: *const c_char,
    options: *const *const c_char,
    connection: Out<'_, Option<Box<ClusterConnection>>>,
) -> c_int {
    catch_errors(|| {
        let connection = required(connection, "connection")?.write(None);
        // SAFETY: the caller passes null or a C string.
        let members = unsafe { read_text(members, "members") }?;
        // SAFETY: the caller passes null or an array of C strings that ends with null.
        let options = connect_options(&unsafe { read_texts(options, "an option") }?)?;
        *connection = Some(Box::new(ClusterConnection::connect_with(members, options)?));
        Ok(OK)
    })
}

/// Sends a message, and waits for its answer.
///
/// # Safety
/// `message` is null or points to `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_request(
    connection: Option<&ClusterConnection>,
    message: *const u8,
    length: usize,
    answer: Out<'_, CReceived>,
) -> c_int {
    catch_errors(|| {
        let answer = required(answer, "answer")?.write(CReceived::EMPTY);
        let connection = usable(connection)?;
        // SAFETY: the caller passes null or `length` bytes.
        let payload = connection.request(unsafe { read_message(message, length) }?)?;
        *answer = CReceived::answer(&payload);
        Ok(OK)
    })
}

/// Sends a query, which reads the service's state and is not appended to the cluster's log. Waits
/// for the answer.
///
/// # Safety
/// `query` is null or points to `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_query(
    connection: Option<&ClusterConnection>,
    query: *const u8,
    length: usize,
    answer: Out<'_, CReceived>,
) -> c_int {
    catch_errors(|| {
        let answer = required(answer, "answer")?.write(CReceived::EMPTY);
        let connection = usable(connection)?;
        // SAFETY: the caller passes null or `length` bytes.
        let payload = connection.query(unsafe { read_message(query, length) }?)?;
        *answer = CReceived::answer(&payload);
        Ok(OK)
    })
}

/// Sends a message, whose answer arrives through [`coracle_receive`].
///
/// # Safety
/// `message` is null or points to `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_send(
    connection: Option<&ClusterConnection>,
    message: *const u8,
    length: usize,
    number: Out<'_, u64>,
) -> c_int {
    catch_errors(|| {
        let connection = usable(connection)?;
        // SAFETY: the caller passes null or `length` bytes.
        let sent = connection.send(unsafe { read_message(message, length) }?)?;
        if let Some(number) = number {
            number.write(sent);
        }
        Ok(OK)
    })
}

/// Waits for the next answer, other message or event.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_receive(
    connection: Option<&ClusterConnection>,
    timeout_ms: i64,
    received: Out<'_, CReceived>,
) -> c_int {
    catch_errors(|| {
        let received = required(received, "received")?.write(CReceived::EMPTY);
        let keep = |it: connection::Received<&[u8]>| *received = it.into();
        let kept = usable(connection)?.receive_with(to_timeout(timeout_ms), keep)?;
        Ok(kept.map_or(NOTHING, |()| OK))
    })
}

/// Acknowledges all reports up to the one with this number.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_acknowledge(
    connection: Option<&ClusterConnection>,
    number: u64,
) -> c_int {
    catch_errors(|| usable(connection)?.acknowledge(number).map(|()| OK))
}

/// Writes the cursor after the last report that [`coracle_receive`] has returned.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_report_cursor(
    connection: Option<&ClusterConnection>,
    cursor: Out<'_, feed::Place>,
) -> c_int {
    catch_errors(|| {
        required(cursor, "cursor")?.write(feed::text_of(usable(connection)?.report_cursor()));
        Ok(OK)
    })
}

/// Frees the payload, and sets all fields to zero.
///
/// # Safety
/// The fields are as this library has set them, and no copy of them was freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_received_free(received: Option<&mut CReceived>) {
    if let Some(received) = received {
        // SAFETY: `free` has the same safety condition as this function, and the caller ensures it.
        unsafe { received.free() };
    }
}

/// The longest message that can be sent, in bytes; 0 for a null pointer.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_longest_message(connection: Option<&ClusterConnection>) -> usize {
    let mut longest = 0;
    catch_errors(|| {
        longest = usable(connection)?.longest_message();
        Ok(OK)
    });
    longest
}

/// The id of the log that the leader has named; 0 if it has named none, or for a null pointer.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_log_id(connection: Option<&ClusterConnection>) -> u64 {
    let mut id = 0;
    catch_errors(|| {
        id = usable(connection)?.log_identity().map_or(0, |it| it.id.0);
        Ok(OK)
    });
    id
}

/// Waits for the answers that have not arrived yet, and closes the connection.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_close(connection: Option<&ClusterConnection>) -> c_int {
    catch_errors(|| usable(connection)?.close().map(|()| OK))
}

/// Closes the connection without waiting for answers.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_abort(connection: Option<&ClusterConnection>) -> c_int {
    catch_errors(|| {
        usable(connection)?.abort();
        Ok(OK)
    })
}

/// Closes the connection without waiting for answers, and frees it.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_free(connection: Option<Box<ClusterConnection>>) {
    catch_errors(|| {
        // A subscription would keep it open.
        connection.into_iter().for_each(|it| it.abort());
        Ok(OK)
    });
}

/// Describes the last error of this thread.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_last_error() -> *const c_char {
    result::last_error()
}

fn usable(connection: Option<&ClusterConnection>) -> Result<&ClusterConnection, ConnectionError> {
    check_process(required(connection, "connection")?)
}

/// A negative time is no limit.
fn to_timeout(timeout_ms: i64) -> Duration {
    u64::try_from(timeout_ms).map_or(Duration::MAX, Duration::from_millis)
}

fn required<T>(pointer: Option<T>, name: &str) -> Result<T, ConnectionError> {
    pointer.ok_or_else(|| ConnectionError::InvalidArgument(format!("{name} is NULL")))
}

/// # Safety
/// `text` is null or a C string that lives for `'a`.
unsafe fn read_text<'a>(text: *const c_char, name: &str) -> Result<&'a str, ConnectionError> {
    let text = required(Some(text).filter(|text| !text.is_null()), name)?;
    // SAFETY: the pointer is not null, so the caller ensures that it is a C string.
    let text = unsafe { CStr::from_ptr(text) }.to_str();
    text.map_err(|_| ConnectionError::InvalidArgument(format!("{name} is not UTF-8")))
}

/// # Safety
/// `next` is null or an array of C strings that ends with null.
unsafe fn read_texts<'a>(
    mut next: *const *const c_char,
    name: &str,
) -> Result<Vec<&'a str>, ConnectionError> {
    let mut texts = Vec::new();
    // SAFETY: `next` is null or within the array, because the loop ends at the array's null.
    while let Some(entry) = unsafe { next.as_ref() }.filter(|entry| !entry.is_null()) {
        // SAFETY: each entry before the null is a C string.
        texts.push(unsafe { read_text(*entry, name) }?);
        next = next.wrapping_add(1);
    }
    Ok(texts)
}

/// # Safety
/// `message` is null or points to `length` bytes that live for `'a`.
unsafe fn read_message<'a>(message: *const u8, length: usize) -> Result<&'a [u8], ConnectionError> {
    if isize::try_from(length).is_err() {
        return Err(ConnectionError::InvalidArgument("length is negative".to_string()));
    }
    if length == 0 {
        return Ok(&[]);
    }
    let message = required(Some(message).filter(|message| !message.is_null()), "message")?;
    // SAFETY: the pointer is not null, so the caller ensures that it points to `length` bytes.
    Ok(unsafe { std::slice::from_raw_parts(message, length) })
}
