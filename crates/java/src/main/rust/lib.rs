//! Layer 8 of ARCHITECTURE.md: the methods of the class `coracle.client.Native`, which describes
//! them.
//!
//! Java gets no pointers: objects have [`Handles`], and bytes are copied from and to arrays, whose
//! bounds the JVM checks. So no argument and no order of calls can crash the JVM.

mod batch;
mod boundary;
mod feed;
mod futures;
mod handles;

use std::time::Duration;

use connection::foreign::{acknowledges_automatically, connect_options};
use connection::{ClusterConnection, ConnectionError, with_key};
use jni::objects::JByteArray;

use batch::Batch;
use boundary::{bytes, natives, region, text, texts};
use futures::{Futures, Operation};
use handles::Handles;

static CONNECTIONS: Handles<Connection> = Handles::new();

struct Connection {
    cluster: ClusterConnection,
    futures: Futures,
    /// The connection does not do that itself, because it returns many reports before the listener
    /// has handled the first.
    acknowledges: bool,
}

natives! {
    fn connect(env, members: JByteArray<'a>, options: JByteArray<'a>) -> i64 {
        let options = connect_options(&texts(env, &options)?)?;
        let acknowledges = acknowledges_automatically(&options);
        let (members, options) = (text(env, &members)?, options.auto_acknowledge(false));
        let cluster = ClusterConnection::connect_with(&members, options)?;
        Ok(CONNECTIONS.add(Connection { cluster, futures: Futures::default(), acknowledges }))
    }

    fn close(_env, connection: i64, waits: bool) -> () {
        let Ok(this) = CONNECTIONS.get(connection) else { return Ok(()) };
        let flushed = if waits { this.cluster.close() } else { Ok(()) };
        this.cluster.abort();
        this.futures.close();
        Ok(flushed?)
    }

    fn release(_env, connection: i64) -> () {
        CONNECTIONS.remove(connection);
        Ok(())
    }

    fn request(
        env, connection: i64, id: i64, key: JByteArray<'a>, message: JByteArray<'a>
    ) -> JByteArray<'a> {
        let (this, message) = (CONNECTIONS.get(connection)?, env.convert_byte_array(&message)?);
        let message = with_key(&this.cluster, bytes(env, &key)?.as_deref(), &message)?;
        let answer = this.cluster.request(&message).inspect_err(|error| {
            let pending = error.take_pending().into_iter();
            pending.for_each(|it| this.futures.add(id, Operation::Answer(it)));
        });
        Ok(env.byte_array_from_slice(&answer?)?)
    }

    fn query(env, connection: i64, query: JByteArray<'a>) -> JByteArray<'a> {
        let answer = CONNECTIONS.get(connection)?.cluster.query(&env.convert_byte_array(&query)?)?;
        Ok(env.byte_array_from_slice(&answer)?)
    }

    fn startRequest(
        env, connection: i64, id: i64, key: JByteArray<'a>, message: JByteArray<'a>
    ) -> () {
        let (this, message) = (CONNECTIONS.get(connection)?, env.convert_byte_array(&message)?);
        let message = with_key(&this.cluster, bytes(env, &key)?.as_deref(), &message)?;
        this.futures.add(id, Operation::Answer(this.cluster.start_request(&message)?));
        Ok(())
    }

    fn startQuery(env, connection: i64, id: i64, query: JByteArray<'a>) -> () {
        let (this, query) = (CONNECTIONS.get(connection)?, env.convert_byte_array(&query)?);
        this.futures.add(id, Operation::Query(this.cluster.start_query(&query)?));
        Ok(())
    }

    fn watch(_env, connection: i64, id: i64) -> () {
        CONNECTIONS.get(connection)?.futures.watch(id);
        Ok(())
    }

    fn forget(_env, connection: i64, id: i64) -> () {
        CONNECTIONS.get(connection).into_iter().for_each(|it| drop(it.futures.remove(id)));
        Ok(())
    }

    fn nextDone(_env, connection: i64) -> i64 {
        Ok(CONNECTIONS.get(connection).ok().and_then(|it| it.futures.next_done()).unwrap_or(0))
    }

    fn result(env, connection: i64, id: i64) -> JByteArray<'a> {
        match CONNECTIONS.get(connection)?.futures.remove(id) {
            Some(Operation::Done(answer)) => Ok(env.byte_array_from_slice(&answer?)?),
            _ => Err(ConnectionError::Closed.into()),
        }
    }

    fn offer(
        env, connection: i64, bytes: JByteArray<'a>, key_length: i32, length: i32
    ) -> i64 {
        let cluster = &CONNECTIONS.get(connection)?.cluster;
        region(env, &bytes, length, |bytes| {
            let split = usize::try_from(key_length).ok().and_then(|it| bytes.split_at_checked(it));
            let (key, message) = split.map_or((None, bytes), |(key, rest)| (Some(key), rest));
            let number = cluster.try_send(&with_key(cluster, key, message)?)?;
            Ok(number.unwrap_or(0).cast_signed())
        })
    }

    fn receive(env, connection: i64, array: JByteArray<'a>, timeout_ns: i64) -> JByteArray<'a> {
        let (cluster, mut timeout) = (&CONNECTIONS.get(connection)?.cluster, to_span(timeout_ns));
        let mut batch = Batch::new();
        while batch.has_room() {
            match cluster.receive_with(timeout, |it| batch.add_received(it)) {
                Ok(Some(())) => timeout = Duration::ZERO,
                Err(error) if batch.is_empty() => return Err(error.into()),
                // An error comes again with the next call.
                Ok(None) | Err(_) => break,
            }
        }
        batch.copy_to(env, array)
    }

    fn acknowledge(_env, connection: i64, number: i64, is_automatic: bool) -> () {
        let this = CONNECTIONS.get(connection)?;
        match !is_automatic || this.acknowledges {
            true => Ok(this.cluster.acknowledge(number.cast_unsigned())?),
            false => Ok(()),
        }
    }

    fn keyWaitMillis(_env, connection: i64) -> i64 {
        let wait = CONNECTIONS.get(connection)?.cluster.key_wait()?;
        Ok(wait.as_millis().try_into().unwrap_or(i64::MAX))
    }

    fn longestMessage(_env, connection: i64) -> i32 {
        let longest = CONNECTIONS.get(connection)?.cluster.longest_message();
        Ok(longest.try_into().unwrap_or(i32::MAX))
    }

    fn logId(_env, connection: i64) -> i64 {
        let identity = CONNECTIONS.get(connection)?.cluster.log_identity();
        Ok(identity.map_or(0, |it| it.id.0.cast_signed()))
    }

    fn reportCursor(env, connection: i64) -> JByteArray<'a> {
        let cursor = CONNECTIONS.get(connection)?.cluster.report_cursor();
        Ok(env.byte_array_from_slice(cursor.to_string().as_bytes())?)
    }

    fn status(env, connection: i64) -> JByteArray<'a> {
        let status = CONNECTIONS.get(connection)?.cluster.status();
        Ok(env.byte_array_from_slice(status.to_string().as_bytes())?)
    }
}

fn to_span(nanos: i64) -> Duration {
    Duration::from_nanos(nanos.max(0).cast_unsigned())
}
