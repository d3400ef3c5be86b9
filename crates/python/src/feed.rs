//! What `_feed.py` needs of a place in a feed, which it keeps as text, and what `_copy.py` needs
//! of a copy.

use connection::{FeedError, FeedPlace, TableCopy};
use pyo3::prelude::*;

use crate::convert::to_exception;

/// Number, place, time and payload.
type Event = (u64, String, i64, Vec<u8>);

#[pyfunction]
pub(crate) fn feed_query(place: &str) -> PyResult<Vec<u8>> {
    Ok(place.parse::<FeedPlace>().map_err(exception)?.query())
}

#[pyfunction]
pub(crate) fn feed_advance(place: &str, answer: &[u8]) -> PyResult<(String, Vec<Event>)> {
    let mut place: FeedPlace = place.parse().map_err(exception)?;
    let events = place.advance(answer).map_err(exception)?.into_iter();
    Ok((
        place.to_string(),
        events.map(|it| (it.number, it.place.to_string(), it.time, it.payload)).collect(),
    ))
}

/// Where a copy of tables is.
#[pyclass(module = "coracle._native")]
pub(crate) struct Pages(TableCopy);

#[pymethods]
impl Pages {
    #[new]
    fn new(tables: Vec<String>) -> Self {
        Self(TableCopy::new(tables))
    }

    #[getter]
    fn query(&self) -> Option<&[u8]> {
        self.0.query()
    }

    #[getter]
    fn place(&self) -> Option<String> {
        self.0.place().map(|it| it.to_string())
    }

    fn advance(&mut self, answer: &[u8]) -> PyResult<Vec<String>> {
        self.0.advance(answer).map_err(exception)
    }
}

fn exception(error: FeedError) -> PyErr {
    to_exception(error.into())
}
