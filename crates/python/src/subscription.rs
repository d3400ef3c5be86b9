//! The pushed events of some topics.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use connection::foreign::OfProcess;
use connection::{ConnectionError, FeedEvent, FeedSubscription};
use pyo3::intern;
use pyo3::prelude::*;

use crate::convert::{to_duration, to_exception};
use crate::operations::lock;

/// Returns each event of its topics once and in order. One thread at a time may read it.
#[pyclass(frozen, module = "coracle")]
pub(crate) struct Subscription(Arc<Mutex<Option<OfProcess<FeedSubscription>>>>);

#[pymethods]
impl Subscription {
    /// Returns the next events as soon as there are any, or none after `timeout` seconds.
    #[pyo3(signature = (timeout = None))]
    fn read(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Vec<Py<PyAny>>> {
        let timeout = timeout.map_or(Ok(Duration::MAX), |it| to_duration("timeout", it))?;
        to_objects(py, crate::wait(py, self.next(), timeout)?.unwrap_or_default())
    }

    /// The place after all events so far. It also moves past those of other topics.
    #[getter]
    fn place(&self) -> PyResult<String> {
        source(&mut lock(&self.0)).map(|it| it.place().to_string()).map_err(to_exception)
    }

    /// How many events multicast has not delivered, so that they were read from the feed.
    #[getter]
    fn filled_count(&self) -> PyResult<u64> {
        source(&mut lock(&self.0)).map(|it| it.filled_count()).map_err(to_exception)
    }

    /// Ends the subscription, as dropping it does.
    fn close(&self) {
        drop(lock(&self.0).take());
    }
}

impl Subscription {
    pub(crate) fn new(source: FeedSubscription) -> Self {
        Self(Arc::new(Mutex::new(Some(OfProcess::new(source)))))
    }

    pub(crate) fn next(
        &self,
    ) -> impl Future<Output = Result<Vec<FeedEvent>, ConnectionError>> + use<> {
        let shared = Arc::clone(&self.0);
        poll_fn(move |context| match source(&mut lock(&shared)) {
            Ok(it) => pin!(it.next_async()).poll(context),
            Err(error) => Poll::Ready(Err(error)),
        })
    }
}

fn source(
    open: &mut Option<OfProcess<FeedSubscription>>,
) -> Result<&mut FeedSubscription, ConnectionError> {
    open.as_mut().ok_or(ConnectionError::Closed)?.get()
}

/// Creates objects of the class `TopicEvent`.
pub(crate) fn to_objects(py: Python<'_>, events: Vec<FeedEvent>) -> PyResult<Vec<Py<PyAny>>> {
    let class = py.import(intern!(py, "coracle._feed"))?.getattr(intern!(py, "TopicEvent"))?;
    let create = |it: FeedEvent| {
        let place = it.place.to_string();
        class.call1((it.number, place, it.time, it.payload, it.topic, it.topic_number))
    };
    events.into_iter().map(|it| create(it).map(Bound::unbind)).collect()
}
