//! Converts Python options to Rust. Converts received values and errors to Python objects.

use std::path::PathBuf;
use std::time::Duration;

use connection::Received;
use connection::foreign::{error_name, subscribe_options};
use connection::{ConnectOptions, ConnectionError, SubscribeOptions};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyDict};

/// Reads the keyword arguments of `connect`. `None` stands for the default.
pub(crate) fn to_options(arguments: Option<&Bound<'_, PyDict>>) -> PyResult<ConnectOptions> {
    let mut options = ConnectOptions::new();
    for (name, value) in arguments.into_iter().flatten().filter(|(_, value)| !value.is_none()) {
        let name: String = name.extract()?;
        options = match name.as_str() {
            "numbered" => options.numbered(value.extract()?),
            "auto_acknowledge" => options.auto_acknowledge(value.extract()?),
            "read_only" => options.read_only(value.extract()?),
            "own_codec" => options.own_codec(value.extract()?),
            "connect_timeout" => options.connect_timeout(to_duration(&name, value.extract()?)?),
            "timeout" => options.timeout(to_duration(&name, value.extract()?)?),
            "disconnect_after" => options.disconnect_after(to_duration(&name, value.extract()?)?),
            "secret_file" => options.secret_file(value.extract::<PathBuf>()?),
            "key_file" => options.key_file(value.extract::<PathBuf>()?),
            "secret" => match value.cast::<PyBytes>() {
                Ok(bytes) => options.secret(bytes.as_bytes()),
                Err(_) => options.secret(value.extract::<String>()?),
            },
            _ => options.set(&name, &value.str()?.to_cow()?).map_err(to_exception)?,
        };
    }
    Ok(options)
}

pub(crate) fn to_subscribe_options(
    topics: Option<&[String]>,
    after: Option<&Bound<'_, PyAny>>,
    multicast: Option<&str>,
) -> PyResult<SubscribeOptions> {
    let after = after.map_or_else(|| "newest".into(), ToString::to_string);
    subscribe_options(topics, &after, multicast).map_err(to_exception)
}

/// An idempotency key. Text is sent in UTF-8.
#[derive(FromPyObject)]
pub(crate) enum Key {
    Text(String),
    Bytes(PyBackedBytes),
}

impl Key {
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// Infinity becomes the longest duration.
pub(crate) fn to_duration(name: &str, seconds: f64) -> PyResult<Duration> {
    if seconds.is_nan() || seconds < 0.0 {
        let text = format!("{name}={seconds}: expected 0 or more seconds");
        return Err(to_exception(ConnectionError::InvalidArgument(text)));
    }
    Ok(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
}

/// Creates an object of one of the classes in `_received.py`.
pub(crate) fn to_object(py: Python<'_>, received: Received) -> PyResult<Bound<'_, PyAny>> {
    let classes = py.import(intern!(py, "coracle._received"))?;
    match received {
        Received::Answer { number, payload } => classes.call_method1("Answer", (number, payload)),
        Received::Message { timestamp, payload } => {
            classes.call_method1("Message", (timestamp, payload))
        }
        Received::NewLeader { leader_member_id } => {
            classes.call_method1("NewLeader", (leader_member_id,))
        }
        Received::NewSession { session_id } => classes.call_method1("NewSession", (session_id,)),
        Received::Unanswered { number } => classes.call_method1("Unanswered", (number,)),
        Received::AnswerTooLong { number, length, max } => {
            classes.call_method1("TooLongAnswer", (number, length, max))
        }
        Received::Dropped { count } => classes.call_method1("Dropped", (count,)),
        Received::Report { number, payload } => classes.call_method1("Report", (number, payload)),
        Received::ReportsLost { count, last } => classes.call_method1("ReportsLost", (count, last)),
        other => Err(to_exception(ConnectionError::Failed(format!("no class for {other:?}")))),
    }
}

/// Creates an exception of one of the classes in `_errors.py`.
pub(crate) fn to_exception(error: ConnectionError) -> PyErr {
    let class = error_name(&error).unwrap_or("Error");
    Python::attach(|py| {
        let classes = py.import("coracle._errors");
        let exception = classes.and_then(|it| it.call_method1(class, (error.to_string(),)));
        exception.map_or_else(|failure| failure, PyErr::from_value)
    })
}
