//! Takes the pushed events of some topics, one at a time.

use std::collections::VecDeque;
use std::ffi::{c_char, c_int};

use connection::foreign::{OfProcess, subscribe_options};
use connection::{ClusterConnection, FeedEvent, FeedPlace, FeedSubscription};

use crate::feed::{Place, read_place, text_of};
use crate::result::{NOTHING, OK, catch_errors};
use crate::{CEvent, Out, read_text, read_texts, required, to_timeout, usable};

/// `coracle_subscription` of the header.
pub struct CSubscription {
    source: OfProcess<FeedSubscription>,
    waiting: VecDeque<FeedEvent>,
    /// The event to which the caller has pointers.
    lent: Option<(FeedEvent, CEvent)>,
}

/// Subscribes to topics, or to all events.
///
/// # Safety
/// `topics` is null or an array of C strings that ends with null. `multicast` is null or a C
/// string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn coracle_subscribe(
    connection: Option<&ClusterConnection>,
    topics: *const *const c_char,
    after: Option<&Place>,
    multicast: *const c_char,
    subscription: Out<'_, Option<Box<CSubscription>>>,
) -> c_int {
    catch_errors(|| {
        let subscription = required(subscription, "subscription")?.write(None);
        // SAFETY: the caller passes null or such an array.
        let names = unsafe { read_texts(topics, "a topic") }?;
        // SAFETY: the caller passes null or a C string.
        let group = (!multicast.is_null()).then(|| unsafe { read_text(multicast, "multicast") });
        let (topics, after) = ((!topics.is_null()).then_some(&names[..]), after.map(read_place));
        let options = subscribe_options(topics, after.unwrap_or(Ok("newest"))?, group.transpose()?);
        let source = OfProcess::new(usable(connection)?.subscribe(options?)?);
        *subscription = Some(CSubscription { source, waiting: VecDeque::new(), lent: None }.into());
        Ok(OK)
    })
}

/// Waits for the next event, and lends it until the next call.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_next_event(
    subscription: Option<&mut CSubscription>,
    timeout_ms: i64,
    event: Out<'_, *const CEvent>,
) -> c_int {
    catch_errors(|| {
        let event = required(event, "event")?.write(std::ptr::null());
        let this = required(subscription, "subscription")?;
        if this.waiting.is_empty() {
            this.waiting = this.source.get()?.next(to_timeout(timeout_ms))?.into();
        }
        let Some(next) = this.waiting.pop_front() else { return Ok(NOTHING) };
        // The view points into allocations, which do not move with the event.
        let view = CEvent::from(&next);
        *event = &this.lent.insert((next, view)).1;
        Ok(OK)
    })
}

/// Writes how many events were read from the feed, because multicast has not delivered them.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_subscription_filled_count(
    subscription: Option<&mut CSubscription>,
    count: Out<'_, u64>,
) -> c_int {
    catch_errors(|| {
        let filled = required(subscription, "subscription")?.source.get()?.filled_count();
        required(count, "count")?.write(filled);
        Ok(OK)
    })
}

/// Writes the place after all events that the caller has got.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_subscription_place(
    subscription: Option<&mut CSubscription>,
    place: Out<'_, Place>,
) -> c_int {
    catch_errors(|| {
        let this = required(subscription, "subscription")?;
        let after: FeedPlace = match &this.lent {
            Some((event, _)) if !this.waiting.is_empty() => event.place,
            _ => this.source.get()?.place(),
        };
        required(place, "place")?.write(text_of(after));
        Ok(OK)
    })
}

/// Ends a subscription, and frees it.
#[unsafe(no_mangle)]
pub extern "C" fn coracle_subscription_free(subscription: Option<Box<CSubscription>>) {
    catch_errors(|| {
        drop(subscription);
        Ok(OK)
    });
}
