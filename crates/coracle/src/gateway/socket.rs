//! A WebSocket with many calls in flight. They are sent and answered in order.
//!
//! ```text
//! to the gateway:   ID request [KEY] \n BODY     or     ID query \n BODY
//! from the gateway: ID STATUS \n BODY
//! ```

use std::io::Write as _;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::Shared;
use super::access::Caller;
use super::calls::{Call, Kind, UNIT_BYTES};
use super::problem::Problem;
use super::routes::{Request, Response};
use super::server::{LINGER, Peer};

/// The gateway reads no more from a socket while this many of its calls are unanswered.
const IN_FLIGHT_MAX: usize = 1024;
const ID_LENGTH_MAX: usize = 64;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

enum Outgoing {
    Answer { id: Vec<u8>, is_text: bool, call: Result<Call, Problem> },
    Control(Message),
}

pub(super) fn upgrade(
    peer: &Arc<Peer>,
    caller: Caller,
    request: &mut Request,
) -> Result<Response, Problem> {
    let response = create_response_with_body(request, UnsyncBoxBody::default);
    let response = response.map_err(|error| Problem::new(400, error.to_string()))?;
    let (peer, upgrading) = (Arc::clone(peer), hyper::upgrade::on(request));
    tokio::spawn(async move {
        let (shared, max) = (&peer.shared, Some(peer.shared.options.max_body));
        let config =
            WebSocketConfig::default().read_buffer_size(8 << 10).write_buffer_size(32 << 10);
        let config = Some(config.max_message_size(max).max_frame_size(max));
        let stream = TokioIo::new(upgrading.await.ok()?);
        let (sink, mut source) =
            Socket::from_raw_socket(stream, Role::Server, config).await.split();
        let (queue, queued) = mpsc::channel(IN_FLIGHT_MAX);
        tokio::join!(read(shared, &caller, &mut source, queue), write(shared, sink, queued));
        timeout(LINGER, async { while let Some(Ok(_)) = source.next().await {} }).await.ok()
    });
    Ok(response)
}

async fn read(
    shared: &Shared,
    caller: &Caller,
    source: &mut SplitStream<Socket>,
    queue: mpsc::Sender<Outgoing>,
) -> Option<()> {
    let (mut draining, mut is_pinged) = (pin!(shared.draining()), false);
    let (code, reason) = loop {
        let next = tokio::select! {
            biased;
            () = &mut draining => break (CloseCode::Away, "the gateway ends"),
            next = timeout(shared.idle_timeout / 2, source.next()) => next,
        };
        let was_pinged = std::mem::replace(&mut is_pinged, next.is_err());
        let outgoing = match next {
            Err(_) if was_pinged => break (CloseCode::Policy, "no answer to a ping"),
            _ if shared.check_token(caller).is_err() => {
                break (CloseCode::Policy, "the token was removed");
            }
            Err(_) => Outgoing::Control(Message::Ping("".into())),
            Ok(Some(Ok(message @ (Message::Text(_) | Message::Binary(_))))) => {
                start(shared, caller, message.is_text(), &message.into_data()).await
            }
            Ok(Some(Ok(_))) => continue,
            Ok(Some(Err(Error::Capacity(_)))) => {
                break (CloseCode::Size, "the message exceeds max.body");
            }
            Ok(Some(Err(_))) => break (CloseCode::Protocol, "invalid frame"),
            Ok(None) => return None,
        };
        queue.send(outgoing).await.ok()?;
    };
    shared.metrics.failed_connections.add(u64::from(code != CloseCode::Away));
    let close = Message::Close(Some(CloseFrame { code, reason: reason.into() }));
    queue.send(Outgoing::Control(close)).await.ok()
}

async fn start(shared: &Shared, caller: &Caller, is_text: bool, message: &[u8]) -> Outgoing {
    let mut parts = message.splitn(2, |byte| *byte == b'\n');
    let [line, body] = [(); 2].map(|()| parts.next().unwrap_or_default());
    let mut words = line.trim_ascii().splitn(3, |byte| *byte == b' ');
    let [id, verb, key] = [(); 3].map(|()| words.next().unwrap_or_default());
    let call = async {
        let kind = match (id.len(), verb, key) {
            (1..=ID_LENGTH_MAX, b"request", key) => Kind::Request(key),
            (1..=ID_LENGTH_MAX, b"query", []) => Kind::Query,
            _ => {
                return Err(Problem::new(
                    400,
                    "expected the line `ID request [KEY]` or `ID query`",
                ));
            }
        };
        shared
            .start((caller, shared.reserve(caller, 1 + body.len() / UNIT_BYTES)?), kind, body)
            .await
    };
    Outgoing::Answer { id: id[..id.len().min(ID_LENGTH_MAX)].to_vec(), is_text, call: call.await }
}

async fn write(
    shared: &Shared,
    mut sink: SplitSink<Socket, Message>,
    mut queued: mpsc::Receiver<Outgoing>,
) -> Option<()> {
    loop {
        let mut next = pin!(async { Some(finish(shared, queued.recv().await?).await) });
        // Answers that are ready together share a system call.
        let mut message = std::future::poll_fn(|it| Poll::Ready(next.as_mut().poll(it))).await;
        if !matches!(message, Poll::Ready(Some(_))) {
            sink.flush().await.ok()?;
        }
        if message.is_pending() {
            message = Poll::Ready(next.await);
        }
        let Poll::Ready(Some(message)) = message else { return None };
        sink.feed(message).await.ok()?;
    }
}

async fn finish(shared: &Shared, outgoing: Outgoing) -> Message {
    let (mut bytes, is_text, result) = match outgoing {
        Outgoing::Control(message) => return message,
        Outgoing::Answer { id, is_text, call } => {
            (id, is_text, async { shared.finish(call?).await }.await)
        }
    };
    let (status, body) =
        result.map_or_else(|it| (it.status, it.json().into()), |answer| (200, answer));
    shared.metrics.on_response(status);
    bytes.reserve(body.len() + 5);
    let _ = writeln!(bytes, " {status}");
    bytes.extend(body);
    match is_text {
        true => String::from_utf8(bytes).map_or_else(|it| it.into_bytes().into(), Message::from),
        false => bytes.into(),
    }
}
