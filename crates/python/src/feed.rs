//! What `_feed.py` needs of a place in a feed, which it keeps as text.

use connection::{FeedError, FeedPlace};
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

fn exception(error: FeedError) -> PyErr {
    to_exception(error.into())
}
