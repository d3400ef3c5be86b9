//! Reads the events that a service emits, and copies of its tables.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::fmt::Display;
use std::io::Write as _;

use connection::{ClusterConnection, FeedError, FeedEvent, FeedPlace, TableCopy};

use crate::result::{NOTHING, OK, catch_errors};
use crate::{Out, read_texts, required, usable};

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
    topic: *const u8,
    topic_length: usize,
    topic_number: u64,
}

impl From<&FeedEvent> for CEvent {
    fn from(event: &FeedEvent) -> Self {
        Self {
            number: event.number,
            time: event.time,
            payload: event.payload.as_ptr(),
            length: event.payload.len(),
            place: text_of(event.place),
            topic: event.topic.as_ptr(),
            topic_length: event.topic.len(),
            topic_number: event.topic_number,
        }
    }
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
        let mut end: FeedPlace = read_place(text)?.parse()?;
        let events = usable(connection)?.read_feed(&mut end)?;
        for event in events.iter().map(CEvent::from) {
            if on_event(context, &event) != 0 {
                return Ok(OK);
            }
            *text = event.place;
        }
        *text = text_of(end);
        Ok(if events.is_empty() { NOTHING } else { OK })
    })
}

/// Passes all rows of a copy to `on_row`, and writes the place of the copy.
///
/// # Safety
/// `tables` is null or an array of C strings that ends with null.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_read_copy(
    connection: Option<&ClusterConnection>,
    tables: *const *const c_char,
    on_row: Option<extern "C" fn(*mut c_void, *const u8, usize) -> c_int>,
    context: *mut c_void,
    place: Out<'_, Place>,
) -> c_int {
    catch_errors(|| {
        let place = required(place, "place")?.write(Place::default());
        let on_row = required(on_row, "on_row")?;
        // SAFETY: the caller passes null or such an array.
        let mut copy = TableCopy::new(unsafe { read_texts(tables, "a table") }?);
        while let Some(rows) = usable(connection)?.read_copy(&mut copy)? {
            if rows.iter().any(|row| on_row(context, row.as_ptr(), row.len()) != 0) {
                return Ok(NOTHING);
            }
        }
        *place = text_of(copy.place().ok_or(FeedError::CopyLost)?);
        Ok(OK)
    })
}

pub(crate) fn read_place(place: &Place) -> Result<&str, FeedError> {
    let text = CStr::from_bytes_until_nul(place).ok().and_then(|it| it.to_str().ok());
    text.ok_or_else(|| FeedError::InvalidPlace("...".into()))
}

pub(crate) fn text_of(place: impl Display) -> Place {
    let mut bytes = Place::default();
    write!(&mut bytes[..31], "{place}").expect("the longest place has 28 characters");
    bytes
}
