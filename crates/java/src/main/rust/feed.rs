//! The methods for subscriptions and copies.

use std::sync::Mutex;

use connection::foreign::subscribe_options;
use connection::{FeedError, FeedSubscription, TableCopy};
use jni::objects::JByteArray;

use crate::batch::Batch;
use crate::boundary::{natives, text, texts};
use crate::handles::{Handles, lock};
use crate::{CONNECTIONS, to_span};

static SUBSCRIPTIONS: Handles<Mutex<FeedSubscription>> = Handles::new();
static COPIES: Handles<Mutex<TableCopy>> = Handles::new();

natives! {
    fn subscribe(
        env, connection: i64, topics: JByteArray<'a>, after: JByteArray<'a>, group: JByteArray<'a>
    ) -> i64 {
        let topics = (!topics.is_null()).then(|| texts(env, &topics)).transpose()?;
        let group = (!group.is_null()).then(|| text(env, &group)).transpose()?;
        let options = subscribe_options(topics.as_deref(), &text(env, &after)?, group.as_deref())?;
        let subscription = CONNECTIONS.get(connection)?.cluster.subscribe(options)?;
        Ok(SUBSCRIPTIONS.add(Mutex::new(subscription)))
    }

    fn nextEvents(
        env, subscription: i64, array: JByteArray<'a>, timeout_ns: i64
    ) -> JByteArray<'a> {
        let (shared, mut batch) = (SUBSCRIPTIONS.get(subscription)?, Batch::new());
        let mut subscription = lock(&shared);
        subscription.next(to_span(timeout_ns))?.iter().for_each(|it| batch.add_event(it));
        batch.add_place(subscription.place());
        batch.copy_to(env, array)
    }

    fn place(env, subscription: i64) -> JByteArray<'a> {
        let place = lock(&*SUBSCRIPTIONS.get(subscription)?).place();
        Ok(env.byte_array_from_slice(place.to_string().as_bytes())?)
    }

    fn filledCount(_env, subscription: i64) -> i64 {
        Ok(lock(&*SUBSCRIPTIONS.get(subscription)?).filled_count().cast_signed())
    }

    fn unsubscribe(_env, subscription: i64) -> () {
        SUBSCRIPTIONS.remove(subscription);
        Ok(())
    }

    fn beginCopy(env, tables: JByteArray<'a>) -> i64 {
        Ok(COPIES.add(Mutex::new(TableCopy::new(texts(env, &tables)?))))
    }

    fn nextRows(env, connection: i64, copy: i64) -> JByteArray<'a> {
        let (this, copy) = (CONNECTIONS.get(connection)?, COPIES.get(copy)?);
        let rows = this.cluster.read_copy(&mut lock(&copy))?;
        let lines = rows.map(|it| env.byte_array_from_slice(it.join("\n").as_bytes()));
        Ok(lines.transpose()?.unwrap_or_default())
    }

    fn copyPlace(env, copy: i64) -> JByteArray<'a> {
        let place = lock(&*COPIES.get(copy)?).place().ok_or(FeedError::CopyLost)?;
        Ok(env.byte_array_from_slice(place.to_string().as_bytes())?)
    }

    fn endCopy(_env, copy: i64) -> () {
        COPIES.remove(copy);
        Ok(())
    }
}
