//! The calls of a connection as objects that an event loop polls, for `coracle.aio`.
//!
//! The connection's thread never takes the GIL. It only notes which operations can continue, and
//! makes a socket readable. So one wake-up of the loop serves a whole batch of answers.

use std::io::{Read as _, Write as _};
use std::mem;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use connection::{ClusterConnection, ConnectionError, FeedEvent, FeedSubscription};
use connection::{PendingAnswer, PendingQuery, Received, with_key_async};
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyDict;

use crate::convert::{Key, to_exception, to_object, to_options, to_subscribe_options};
use crate::pending::{self, SharedAnswer};
use crate::subscription::{Subscription, to_objects};
use crate::{Connection, end_query};

type Pending<T> = Pin<Box<dyn Future<Output = Result<T, ConnectionError>> + Send>>;

/// The ids of the operations that can continue.
struct Woken {
    ids: Mutex<Vec<u64>>,
    /// Has a byte to read while there are ids.
    reader: UnixStream,
    writer: UnixStream,
}

struct OperationWaker(Arc<Woken>, u64);

impl Wake for OperationWaker {
    fn wake(self: Arc<Self>) {
        let Self(woken, id) = &*self;
        let mut ids = lock(&woken.ids);
        ids.push(*id);
        if ids.len() == 1 {
            // This fails only if the socket is full, and then it is readable.
            let _ = (&woken.writer).write(&[0]);
        }
    }
}

/// Begins operations, and tells the event loop which of them to poll.
#[pyclass(frozen, module = "coracle._native")]
pub(crate) struct Operations {
    woken: Arc<Woken>,
    last_id: AtomicU64,
}

#[pymethods]
impl Operations {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        let woken = Arc::new(Woken { ids: Mutex::default(), reader, writer });
        Ok(Self { woken, last_id: AtomicU64::new(0) })
    }

    /// The socket that is readable while `take_woken` has ids.
    fn fileno(&self) -> RawFd {
        self.woken.reader.as_raw_fd()
    }

    fn take_woken(&self) -> Vec<u64> {
        // Read first, so that the byte of a later wake-up stays.
        let _ = (&self.woken.reader).read(&mut [0; 64]);
        mem::take(&mut lock(&self.woken.ids))
    }

    fn connect(&self, members: String, options: &Bound<'_, PyDict>) -> PyResult<Operation> {
        let options = to_options(Some(options))?;
        let future = async move { ClusterConnection::connect_async(&members, options).await };
        // The connection enforces its connect timeout itself.
        Ok(self.begin(Step::Connect(Box::pin(future)), Duration::MAX))
    }

    fn request(
        &self,
        connection: &Connection,
        message: PyBackedBytes,
        timeout: Option<f64>,
        key: Option<Key>,
    ) -> PyResult<Operation> {
        let cluster = connection.cluster()?.clone();
        let future = async move {
            let message = with_key_async(&cluster, key.as_ref().map(Key::bytes), &message).await?;
            cluster.start_request_async(&message).await
        };
        Ok(self.begin(Step::Submit(Box::pin(future)), connection.timeout(timeout)?))
    }

    fn wait(
        &self,
        connection: &Connection,
        pending: &pending::PendingAnswer,
        timeout: Option<f64>,
    ) -> PyResult<Operation> {
        connection.cluster()?;
        Ok(self.begin(Step::Answer(pending.answer.clone()), connection.timeout(timeout)?))
    }

    fn query(
        &self,
        connection: &Connection,
        query: PyBackedBytes,
        timeout: Option<f64>,
    ) -> PyResult<Operation> {
        let (timeout, cluster) = (connection.timeout(timeout)?, connection.cluster()?);
        let pending = cluster.with_timeout(Duration::ZERO).start_query(&query);
        Ok(self.begin(Step::Query(pending.map_err(to_exception)?), timeout))
    }

    fn send(
        &self,
        connection: &Connection,
        message: PyBackedBytes,
        timeout: Option<f64>,
        key: Option<Key>,
    ) -> PyResult<Operation> {
        let cluster = connection.cluster()?.clone();
        let future = async move { crate::send(&cluster, key, message).await };
        Ok(self.begin(Step::Send(Box::pin(future)), connection.timeout(timeout)?))
    }

    fn receive(&self, connection: &Connection, timeout: Option<f64>) -> PyResult<Operation> {
        let cluster = connection.cluster()?.clone();
        let timeout = connection.timeout(timeout.or(Some(f64::INFINITY)))?;
        connection::acknowledge_returned(&cluster);
        let future = async move { cluster.receive_async().await };
        Ok(self.begin(Step::Receive(Box::pin(future)), timeout))
    }

    fn key_wait(&self, connection: &Connection) -> PyResult<Operation> {
        let cluster = connection.cluster()?.clone();
        let future = async move { cluster.key_wait_async().await };
        Ok(self.begin(Step::KeyWait(Box::pin(future)), connection.timeout(None)?))
    }

    fn subscribe(
        &self,
        connection: &Connection,
        topics: Option<Vec<String>>,
        after: Option<&Bound<'_, PyAny>>,
        multicast: Option<&str>,
    ) -> PyResult<Operation> {
        let options = to_subscribe_options(topics.as_deref(), after, multicast)?;
        let cluster = connection.cluster()?.clone();
        let future = async move { cluster.subscribe_async(options).await };
        Ok(self.begin(Step::Subscribe(Box::pin(future)), connection.timeout(None)?))
    }

    fn read(
        &self,
        connection: &Connection,
        subscription: &Subscription,
        timeout: Option<f64>,
    ) -> PyResult<Operation> {
        let timeout = connection.timeout(timeout.or(Some(f64::INFINITY)))?;
        Ok(self.begin(Step::Read(Box::pin(subscription.next())), timeout))
    }

    fn flush(&self, connection: &Connection, timeout: Option<f64>) -> PyResult<Operation> {
        let cluster = connection.cluster()?.clone();
        // Only `close` flushes.
        connection::acknowledge_returned(&cluster);
        let future = async move { cluster.flush_async().await };
        Ok(self.begin(Step::Flush(Box::pin(future)), connection.timeout(timeout)?))
    }
}

impl Operations {
    fn begin(&self, step: Step, timeout: Duration) -> Operation {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let waker = Waker::from(Arc::new(OperationWaker(Arc::clone(&self.woken), id)));
        Operation { id, timeout, step: Mutex::new(step), waker, process_id: os::process::id() }
    }
}

enum Step {
    Connect(Pending<ClusterConnection>),
    /// A request waits for room in the window.
    Submit(Pending<PendingAnswer>),
    Answer(SharedAnswer),
    Query(PendingQuery),
    Send(Pending<u64>),
    Receive(Pending<Received>),
    Flush(Pending<()>),
    KeyWait(Pending<Duration>),
    Subscribe(Pending<FeedSubscription>),
    Read(Pending<Vec<FeedEvent>>),
    Done(PyResult<Py<PyAny>>),
    Ended,
}

/// One call of a connection.
#[pyclass(frozen, module = "coracle._native")]
pub(crate) struct Operation {
    #[pyo3(get)]
    id: u64,
    timeout: Duration,
    step: Mutex<Step>,
    waker: Waker,
    process_id: u32,
}

#[pymethods]
impl Operation {
    /// In seconds.
    #[getter]
    const fn timeout(&self) -> f64 {
        self.timeout.as_secs_f64()
    }

    /// Continues the operation. Returns whether it has a result.
    fn poll(&self, py: Python<'_>) -> bool {
        let mut step = self.take_step();
        if !matches!(step, Step::Done(_) | Step::Ended)
            && let Poll::Ready(result) =
                advance(&mut step, py, &mut Context::from_waker(&self.waker))
        {
            step = Step::Done(result);
        }
        let is_done = matches!(step, Step::Done(_) | Step::Ended);
        *lock(&self.step) = step;
        is_done
    }

    /// Returns the result. Without one, the time is over: ends the operation, and raises its error.
    fn finish(&self, py: Python<'_>, connection: Option<&Connection>) -> PyResult<Py<PyAny>> {
        let waited = self.timeout;
        match (self.take_step(), connection) {
            (Step::Done(result), _) => result,
            (Step::Receive(_), _) => Ok(py.None()),
            (Step::Read(_), _) => to_objects(py, Vec::new())?.into_py_any(py),
            (Step::KeyWait(_) | Step::Subscribe(_), Some(it)) => Err(it.query_timeout(waited)),
            (Step::Query(mut pending), _) => {
                end_query(&mut pending, waited).map_err(to_exception)?.into_py_any(py)
            }
            (Step::Submit(_) | Step::Send(_), Some(it)) => Err(it.send_timeout(waited)),
            (Step::Answer(answer), Some(it)) => Err(answer.add_to(py, it.answer_timeout(waited))),
            (Step::Flush(_), Some(it)) => Err(it.answer_timeout(waited)),
            _ => Err(to_exception(ConnectionError::Closed)),
        }
    }

    /// Ends the operation, and gives up its place in the window.
    fn cancel(&self) {
        drop(self.take_step());
    }
}

impl Operation {
    /// The lock is not held while a step runs, because Python may switch threads meanwhile.
    fn take_step(&self) -> Step {
        let step = mem::replace(&mut *lock(&self.step), Step::Ended);
        if os::process::id() == self.process_id {
            return step;
        }
        // The step needs locks that the connection's thread may have held at the fork.
        mem::forget(step);
        Step::Ended
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        if !matches!(*lock(&self.step), Step::Ended) {
            self.cancel();
        }
    }
}

fn advance(
    step: &mut Step,
    py: Python<'_>,
    context: &mut Context<'_>,
) -> Poll<PyResult<Py<PyAny>>> {
    fn poll<T>(
        future: &mut (impl Future<Output = Result<T, ConnectionError>> + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<PyResult<T>> {
        Pin::new(future).poll(context).map_err(to_exception)
    }
    Poll::Ready(match step {
        Step::Connect(it) => Connection { cluster: ready!(poll(it, context))? }.into_py_any(py),
        Step::Submit(it) => {
            *step = Step::Answer(SharedAnswer::new(ready!(poll(it, context))?));
            return advance(step, py, context);
        }
        Step::Answer(it) => ready!(poll(it, context))?.into_py_any(py),
        Step::Query(it) => ready!(poll(it, context))?.into_py_any(py),
        Step::Send(it) => ready!(poll(it, context))?.into_py_any(py),
        Step::Receive(it) => to_object(py, ready!(poll(it, context))?).map(Bound::unbind),
        Step::KeyWait(it) => ready!(poll(it, context))?.as_secs_f64().into_py_any(py),
        Step::Subscribe(it) => Subscription::new(ready!(poll(it, context))?).into_py_any(py),
        Step::Read(it) => to_objects(py, ready!(poll(it, context))?)?.into_py_any(py),
        Step::Flush(it) => ready!(poll(it, context)).map(|()| py.None()),
        Step::Done(_) | Step::Ended => Err(to_exception(ConnectionError::Closed)),
    })
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
