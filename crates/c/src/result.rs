//! Turns errors and panics into the result codes of the C header file, and stores the error
//! messages.

use std::cell::RefCell;
use std::ffi::{CString, c_char, c_int};
use std::panic::{AssertUnwindSafe, catch_unwind};

use connection::ConnectionError;
use connection::foreign::error_name;

pub(crate) const OK: c_int = 0;
pub(crate) const NOTHING: c_int = 1;
const FAILED: c_int = -1;
const INVALID_ARGUMENT: c_int = -2;
const CONNECT_TIMEOUT: c_int = -3;
const REJECTED: c_int = -4;
const SERVICE_NOT_NUMBERED: c_int = -5;
const MESSAGE_TOO_LONG: c_int = -6;
const SEND_TIMEOUT: c_int = -7;
const ANSWER_TIMEOUT: c_int = -8;
const FORGOTTEN: c_int = -9;
const CLOSED: c_int = -10;
const QUERY_REFUSED: c_int = -11;
const QUERY_TIMEOUT: c_int = -12;
const ANSWER_TOO_LONG: c_int = -13;
const TOO_LATE: c_int = -14;
const OTHER_HISTORY: c_int = -15;
const DISCONNECTED: c_int = -16;
const COPY_LOST: c_int = -17;

thread_local! {
    static LAST_ERROR: RefCell<CString> = RefCell::default();
}

/// Runs the body of an exported function, and returns its result code.
pub(crate) fn catch_errors(body: impl FnOnce() -> Result<c_int, ConnectionError>) -> c_int {
    let error = match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(code)) => return code,
        Ok(Err(error)) => error,
        Err(_) => ConnectionError::Failed("the library panicked: see standard error".to_string()),
    };
    let text = CString::new(error.to_string().replace('\0', " ")).unwrap_or_default();
    // `try_with` fails if C calls this library while the thread is exiting, after `LAST_ERROR` was
    // destroyed. The message is then not stored.
    let _ = LAST_ERROR.try_with(|last| last.replace(text));
    crate::pending::on_error(&error);
    code_of(&error)
}

/// The text of this thread's last error; empty if there was none.
pub(crate) fn last_error() -> *const c_char {
    LAST_ERROR.try_with(|last| last.borrow().as_ptr()).unwrap_or(c"".as_ptr())
}

fn code_of(error: &ConnectionError) -> c_int {
    match error_name(error).unwrap_or_default() {
        "InvalidArgument" => INVALID_ARGUMENT,
        "ConnectTimeout" => CONNECT_TIMEOUT,
        "Rejected" => REJECTED,
        "ServiceNotNumbered" => SERVICE_NOT_NUMBERED,
        "MessageTooLong" => MESSAGE_TOO_LONG,
        "AnswerTooLong" => ANSWER_TOO_LONG,
        "SendTimeout" => SEND_TIMEOUT,
        "AnswerTimeout" => ANSWER_TIMEOUT,
        "Forgotten" => FORGOTTEN,
        "Disconnected" => DISCONNECTED,
        "Closed" => CLOSED,
        "QueriesUnsupported" | "QueryRefused" => QUERY_REFUSED,
        "QueryTimeout" => QUERY_TIMEOUT,
        "CopyLost" => COPY_LOST,
        "TooLate" => TOO_LATE,
        "OtherHistory" => OTHER_HISTORY,
        _ => FAILED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error() {
        assert_eq!(catch_errors(|| panic!("a bug")), FAILED);
        assert!(
            LAST_ERROR.with_borrow(|text| text.to_bytes().starts_with(b"the library panicked"))
        );
    }

    #[test]
    fn the_header_has_the_same_codes_and_kinds() {
        let sources = [include_str!("result.rs"), include_str!("received.rs")].concat();
        let header = include_str!("../include/coracle_client.h");
        let constants = header.lines().filter_map(|line| line.strip_prefix("    CORACLE_"));
        let is_constant = |line: &&str| {
            let is_number = line.contains(": c_int = ") || line.contains(": i32 = ");
            is_number && (line.starts_with("const ") || line.starts_with("pub(crate) const "))
        };
        let mut count = 0;
        for (name, value) in constants.filter_map(|it| it.trim_end_matches(',').split_once(" = ")) {
            let is_declared = |kind| sources.contains(&format!("const {name}: {kind} = {value};"));
            assert!(is_declared("c_int") || is_declared("i32"), "{name} = {value}");
            count += 1;
        }
        assert_eq!(count, sources.lines().filter(is_constant).count());
    }
}
