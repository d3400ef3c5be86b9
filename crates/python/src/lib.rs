//! Layer 8 of ARCHITECTURE.md: [`ClusterConnection`] as the Python module `coracle._native`.
//!
//! The comments of the exported items become Python's docstrings. `python/coracle` has the rest of
//! the package: exceptions, the classes that `receive` returns, and type stubs.

#![forbid(unsafe_code)]

mod convert;
mod feed;
mod operations;
mod pending;
mod subscription;

use std::pin::pin;
use std::time::Duration;

use connection::foreign::check_process;
use connection::{ClusterConnection, ConnectionError, with_key_async};
use connection::{LateAnswer, PendingQuery, block_on, block_on_call};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyDict;

use convert::{Key, to_duration, to_exception, to_object, to_options, to_subscribe_options};
use pending::{PendingAnswer, SharedAnswer};
use sha2 as _;
use subscription::Subscription;

/// How often a waiting call checks for signals, such as Ctrl-C, so that Python can handle them.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Connects to "host1,host2,host3", "host1:9002,..." or "0=host1:9002,...".
///
/// Options: numbered, secret, secret_file, connect_timeout, timeout, disconnect_after, window,
/// base_port, local_address, term_length, driver, name, recipient, reports_after, auto_acknowledge,
/// read_only, own_codec. Times are in seconds.
#[pyfunction]
#[pyo3(signature = (members, **options))]
fn connect(
    py: Python<'_>,
    members: &str,
    options: Option<&Bound<'_, PyDict>>,
) -> PyResult<Connection> {
    let connecting = ClusterConnection::connect_async(members, to_options(options)?);
    // The connection enforces its connect timeout itself.
    let cluster = wait(py, connecting, Duration::MAX)?;
    let cluster = cluster.ok_or_else(|| to_exception(ConnectionError::Closed))?;
    Ok(Connection { cluster })
}

/// A connection to a cluster. Any number of threads may use it at the same time.
#[pyclass(frozen, module = "coracle")]
struct Connection {
    cluster: ClusterConnection,
}

#[pymethods]
impl Connection {
    /// Sends a message, and returns the service's answer to it. If any client with this principal
    /// has sent the idempotency key `key` before, that is the earlier answer.
    #[pyo3(signature = (message, timeout = None, *, key = None))]
    fn request(
        &self,
        py: Python<'_>,
        message: PyBackedBytes,
        timeout: Option<f64>,
        key: Option<Key>,
    ) -> PyResult<Vec<u8>> {
        let (cluster, waited) = (self.cluster()?, self.timeout(timeout)?);
        let mut pending = None;
        let answer = async {
            let message = with_key_async(cluster, key.as_ref().map(Key::bytes), &message).await?;
            pending.insert(cluster.start_request_async(&message).await?).await
        };
        let answer = call(py, cluster, answer, waited)?;
        answer.ok_or_else(|| match pending {
            Some(it) => SharedAnswer::new(it).add_to(py, self.answer_timeout(waited)),
            None => self.send_timeout(waited),
        })
    }

    /// Waits on for the answer to a request that has raised `AnswerTimeout`.
    #[pyo3(signature = (pending, timeout = None))]
    fn wait(
        &self,
        py: Python<'_>,
        pending: &PendingAnswer,
        timeout: Option<f64>,
    ) -> PyResult<Vec<u8>> {
        let (_, waited) = (self.cluster()?, self.timeout(timeout)?);
        let answer = wait(py, pending.answer.clone(), waited)?;
        answer.ok_or_else(|| pending.answer.clone().add_to(py, self.answer_timeout(waited)))
    }

    /// Reads the service's state. A query adds nothing to the log, so it is safe to repeat.
    #[pyo3(signature = (query, timeout = None))]
    fn query(
        &self,
        py: Python<'_>,
        query: PyBackedBytes,
        timeout: Option<f64>,
    ) -> PyResult<Vec<u8>> {
        let (cluster, waited) = (self.cluster()?, self.timeout(timeout)?);
        let answer = call(py, cluster, cluster.query_async(&query), waited)?;
        answer.ok_or_else(|| self.query_timeout(waited))
    }

    /// Sends a message, and returns its number. `receive` returns the answer with that number.
    #[pyo3(signature = (message, timeout = None, *, key = None))]
    fn send(
        &self,
        py: Python<'_>,
        message: PyBackedBytes,
        timeout: Option<f64>,
        key: Option<Key>,
    ) -> PyResult<u64> {
        let waited = self.timeout(timeout)?;
        let number = wait(py, send(self.cluster()?, key, message), waited)?;
        number.ok_or_else(|| self.send_timeout(waited))
    }

    /// After the answer `error: keys full`: in how many seconds there is room for a new key.
    fn key_wait(&self, py: Python<'_>) -> PyResult<f64> {
        Ok(self.ask(py, self.cluster()?.key_wait_async())?.as_secs_f64())
    }

    /// Has the events of these topics pushed, or all events. They begin after a place or a number.
    #[pyo3(signature = (topics = None, *, after = None, multicast = None))]
    fn subscribe(
        &self,
        py: Python<'_>,
        topics: Option<Vec<String>>,
        after: Option<&Bound<'_, PyAny>>,
        multicast: Option<&str>,
    ) -> PyResult<Subscription> {
        let options = to_subscribe_options(topics.as_deref(), after, multicast)?;
        self.ask(py, self.cluster()?.subscribe_async(options)).map(Subscription::new)
    }

    /// Returns what arrives next: an answer to `send`, another message of the service, or an event.
    /// Returns None if nothing arrives within `timeout` seconds. Without a timeout it waits without
    /// a limit.
    #[pyo3(signature = (timeout = None))]
    fn receive<'py>(
        &self,
        py: Python<'py>,
        timeout: Option<f64>,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        let timeout = timeout.map_or(Ok(Duration::MAX), |it| to_duration("timeout", it))?;
        let received = wait(py, self.cluster()?.receive_async(), timeout)?;
        received.map(|received| to_object(py, received)).transpose()
    }

    /// Acknowledges all reports up to the one with this number.
    fn acknowledge(&self, number: u64) -> PyResult<()> {
        self.cluster()?.acknowledge(number).map_err(to_exception)
    }

    /// Closes the connection. Neither waits for answers, nor acknowledges a report.
    fn abort(&self, py: Python<'_>) {
        py.detach(|| self.cluster.abort());
    }

    /// Waits for missing answers, then closes the connection. If the wait raises an exception, the
    /// connection is closed nevertheless.
    #[pyo3(signature = (timeout = None))]
    fn close(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<()> {
        let waited = self.timeout(timeout)?;
        let flushed = wait(py, self.cluster()?.flush_async(), waited)
            .and_then(|flushed| flushed.ok_or_else(|| self.answer_timeout(waited)));
        // The error of `close` would only repeat that answers are missing.
        let _ = py.detach(|| self.cluster.with_timeout(Duration::ZERO).close());
        flushed
    }

    /// The longest message that can be sent, in bytes.
    #[getter]
    fn longest_message(&self) -> PyResult<usize> {
        Ok(self.cluster()?.longest_message())
    }

    /// The id of the cluster's log; None if the leader has named none. If it differs from that of
    /// an earlier session, the history has branched or begun anew, and answered messages may be
    /// lost.
    #[getter]
    fn log_id(&self) -> PyResult<Option<String>> {
        Ok(self.cluster()?.log_identity().map(|identity| identity.id.to_string()))
    }

    /// The cursor after the last report that `receive` has returned, for `reports_after`.
    #[getter]
    fn report_cursor(&self) -> PyResult<String> {
        Ok(self.cluster()?.report_cursor().to_string())
    }

    /// Describes the session and the leader, or why no leader is connected.
    #[getter]
    fn status(&self) -> PyResult<String> {
        Ok(self.cluster()?.status().to_string())
    }

    const fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    /// Closes the connection. If the `with` block raised an exception, this method does not wait
    /// for answers, and does not acknowledge the report that `receive` returned last.
    fn __exit__(
        &self,
        kind: &Bound<'_, PyAny>,
        _error: &Bound<'_, PyAny>,
        _traceback: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        if kind.is_none() && check_process(&self.cluster).is_ok() {
            return self.close(kind.py(), None);
        }
        self.abort(kind.py());
        Ok(())
    }
}

impl Connection {
    fn cluster(&self) -> PyResult<&ClusterConnection> {
        check_process(&self.cluster).map_err(to_exception)
    }

    /// The timeout that was passed to a call. If none was passed, the timeout of the connection.
    fn timeout(&self, seconds: Option<f64>) -> PyResult<Duration> {
        seconds.map_or(Ok(self.cluster.timeout()), |seconds| to_duration("timeout", seconds))
    }

    /// Waits for something that needs a query.
    fn ask<T: Send>(
        &self,
        py: Python<'_>,
        future: impl Future<Output = Result<T, ConnectionError>> + Send,
    ) -> PyResult<T> {
        let waited = self.cluster.timeout();
        wait(py, future, waited)?.ok_or_else(|| self.query_timeout(waited))
    }

    fn query_timeout(&self, waited: Duration) -> PyErr {
        to_exception(connection::query_timeout_error(&self.cluster, waited))
    }

    fn send_timeout(&self, waited: Duration) -> PyErr {
        to_exception(ConnectionError::SendTimeout { waited, status: self.cluster.status() })
    }

    fn answer_timeout(&self, waited: Duration) -> PyErr {
        let (status, pending) = (self.cluster.status(), LateAnswer::default());
        to_exception(ConnectionError::AnswerTimeout { waited, status, pending })
    }
}

async fn send(
    cluster: &ClusterConnection,
    key: Option<Key>,
    message: PyBackedBytes,
) -> Result<u64, ConnectionError> {
    let message = with_key_async(cluster, key.as_ref().map(Key::bytes), &message).await?;
    cluster.send_async(&message).await
}

/// The result of a query whose time is over, and whose connection has a timeout of zero. The error
/// describes the state of each member.
fn end_query(pending: &mut PendingQuery, waited: Duration) -> Result<Vec<u8>, ConnectionError> {
    pending.wait().map_err(|error| match error {
        ConnectionError::QueryTimeout { cause, .. } => {
            ConnectionError::QueryTimeout { waited, cause }
        }
        other => other,
    })
}

/// Waits for `future` without holding the GIL; returns `None` after `timeout`. If a signal handler
/// raises an exception, the future is dropped. That is safe: all futures of a connection can be
/// cancelled.
fn wait<T: Send>(
    py: Python<'_>,
    future: impl Future<Output = Result<T, ConnectionError>> + Send,
    timeout: Duration,
) -> PyResult<Option<T>> {
    let mut future = pin!(future);
    let started = os::clock::now_mono();
    // Polls once before releasing the GIL, because acquiring the GIL again can take milliseconds.
    let mut result = block_on(future.as_mut(), Duration::ZERO);
    while result.is_none() {
        py.check_signals()?;
        let elapsed = (os::clock::now_mono() - started).0.unsigned_abs();
        let remaining = timeout.saturating_sub(Duration::from_nanos(elapsed));
        if remaining.is_zero() {
            break;
        }
        result = py.detach(|| block_on(future.as_mut(), remaining.min(SIGNAL_CHECK_INTERVAL)));
    }
    result.transpose().map_err(to_exception)
}

/// Like [`wait`], for a new request or query. It can step the connection for its first moment.
fn call<T: Send>(
    py: Python<'_>,
    cluster: &ClusterConnection,
    future: impl Future<Output = Result<T, ConnectionError>> + Send,
    timeout: Duration,
) -> PyResult<Option<T>> {
    let (mut future, first) = (pin!(future), timeout.min(SIGNAL_CHECK_INTERVAL));
    match py.detach(|| block_on_call(cluster, future.as_mut(), first)) {
        Some(result) => result.map(Some).map_err(to_exception),
        None => wait(py, future, timeout - first),
    }
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Connection>()?;
    module.add_class::<PendingAnswer>()?;
    module.add_class::<Subscription>()?;
    module.add_class::<feed::Pages>()?;
    module.add_class::<operations::Operations>()?;
    module.add_class::<operations::Operation>()?;
    module.add_function(wrap_pyfunction!(feed::feed_query, module)?)?;
    module.add_function(wrap_pyfunction!(feed::feed_advance, module)?)?;
    module.add_function(wrap_pyfunction!(connect, module)?)
}
