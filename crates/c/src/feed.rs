//! Reads the events that a service emits.

use std::ffi::{CStr, c_int, c_void};

use connection::{ClusterConnection, FeedError, FeedPlace};

use crate::result::{NOTHING, OK, catch_errors};
use crate::{required, usable};

/// A C string. The longest place has 28 characters.
pub(crate) type Place = [u8; 32];

/// `coracle_event` of the header.
#[repr(C)]
pub struct CEvent {
    number: u64,
    time: i64,
    payload: *const u8,
    length: usize,
    place: Place,
}

/// Passes the next events to `on_event`, and moves `place` past those for which it returns 0.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_read_feed(
    connection: Option<&ClusterConnection>,
    place: Option<&mut Place>,
    on_event: Option<extern "C" fn(*mut c_void, &CEvent) -> c_int>,
    context: *mut c_void,
) -> c_int {
    catch_errors(|| {
        let (text, on_event) = (required(place, "place")?, required(on_event, "on_event")?);
        let given =
            CStr::from_bytes_until_nul(text).map_err(|_| FeedError::InvalidPlace("...".into()))?;
        let mut end: FeedPlace = given.to_string_lossy().parse()?;
        let events = usable(connection)?.read_feed(&mut end)?;
        for it in &events {
            let (payload, length, place) =
                (it.payload.as_ptr(), it.payload.len(), text_of(it.place));
            if on_event(
                context,
                &CEvent { number: it.number, time: it.time, payload, length, place },
            ) != 0
            {
                return Ok(OK);
            }
            *text = place;
        }
        *text = text_of(end);
        Ok(if events.is_empty() { NOTHING } else { OK })
    })
}

pub(crate) fn text_of(place: impl ToString) -> Place {
    let (mut bytes, text) = (Place::default(), place.to_string());
    bytes[..text.len()].copy_from_slice(text.as_bytes());
    bytes
}
