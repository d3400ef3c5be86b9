//! A WebSocket with many calls in flight. They are sent and answered in order.
//!
//! ```text
//! to the gateway:   ID request [KEY] \n BODY     or     ID query \n BODY
//! from the gateway: ID STATUS \n BODY
//! ```
//!
//! Reading, calling and writing do not wait for each other. So the time of a call counts from its
//! arrival, and its answer counts as memory even while the peer reads nothing.

use std::io::{ErrorKind, Write as _};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Bytes;
use hyper::header::SEC_WEBSOCKET_PROTOCOL;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::access::Caller;
use super::budget::{Lease, PART_BYTES};
use super::calls::{Call, Kind, Room};
use super::metered::{Meter, Metered};
use super::presence::Presence;
use super::problem::Problem;
use super::routes::{Request, Response, set};
use super::server::{LINGER, Peer};
use super::{HEARTBEAT_INTERVAL, Shared, list};

/// The gateway reads no more from a socket while this many of its calls are unanswered.
const IN_FLIGHT_MAX: usize = 1024;
/// A refused call has no lease, so it counts as this many.
const REFUSAL_WEIGHT: u32 = 16;
const ID_LENGTH_MAX: usize = 64;
const TOKEN_PROTOCOL: &str = "bearer";

type Socket<'a> = WebSocketStream<Metered<'a, TokioIo<Upgraded>>>;

/// What the peer gets next: the answer to a call in some stage, or a control frame.
enum Item<Stage> {
    Call(Head, Result<Stage, Problem>),
    Control(Message),
}

struct Head {
    id: Vec<u8>,
    is_text: bool,
    weight: u32,
}

struct Arrived {
    /// `None` for a query.
    key: Option<Bytes>,
    body: Bytes,
    room: Room,
    at: Instant,
}

type Answered = (Vec<u8>, Lease);

struct Calls<'a> {
    shared: &'a Shared,
    caller: Caller,
    meter: Meter,
    presence: Presence,
    /// Limits the calls in all stages together.
    places: Semaphore,
}

/// The offer `bearer, TOKEN` is how a browser sends a token outside the URL.
pub(super) fn token_in_protocols(request: &Request) -> Option<String> {
    let offers = request.headers().get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    let offers = offers.flat_map(|it| list(it.to_str().unwrap_or_default()));
    offers.skip_while(|it| *it != TOKEN_PROTOCOL).nth(1).map(str::to_string)
}

pub(super) fn upgrade(
    peer: &Arc<Peer>,
    (caller, presence): (Caller, Presence),
    request: &mut Request,
) -> Result<Response, Problem> {
    let response = create_response_with_body(request, UnsyncBoxBody::default);
    let mut response = response.map_err(|error| Problem::new(400, error.to_string()))?;
    // A browser closes the socket unless the answer names one of the protocols that it has offered.
    if token_in_protocols(request).is_some() {
        set(&mut response, SEC_WEBSOCKET_PROTOCOL, TOKEN_PROTOCOL);
    }
    let memory = peer.shared.memory.lease(&caller.name, 0)?;
    let (peer, upgrading) = (Arc::clone(peer), hyper::upgrade::on(request));
    tokio::spawn(async move {
        let (shared, max) = (&*peer.shared, Some(peer.shared.options.max_body));
        let config =
            WebSocketConfig::default().read_buffer_size(8 << 10).write_buffer_size(PART_BYTES);
        let config = Some(config.max_message_size(max).max_frame_size(max));
        let places = Semaphore::new(IN_FLIGHT_MAX);
        let calls = Calls { shared, caller, meter: Meter::default(), presence, places };
        let stream = TokioIo::new(upgrading.await.ok()?);
        let stream = Metered { stream, memory, meter: &calls.meter };
        let (sink, mut source) =
            Socket::from_raw_socket(stream, Role::Server, config).await.split();
        let ((arrivals, arrived), (answers, answered)) = (unbounded_channel(), unbounded_channel());
        let write = async {
            calls.write(sink, answered).await;
            calls.places.close();
        };
        let call = async {
            calls.call(arrived, answers).await;
            calls.presence.close(shared, &calls.caller.name).await;
        };
        tokio::join!(calls.read(&mut source, arrivals), call, write);
        timeout(LINGER, async { while let Some(Ok(_)) = source.next().await {} }).await.ok()
    });
    Ok(response)
}

impl Calls<'_> {
    async fn read(
        &self,
        source: &mut SplitStream<Socket<'_>>,
        queue: UnboundedSender<Item<Arrived>>,
    ) -> Option<()> {
        let shared = self.shared;
        let (mut draining, mut silence) = (pin!(shared.draining()), Duration::ZERO);
        let interval = self.presence.interval().unwrap_or(HEARTBEAT_INTERVAL);
        let interval = interval.min(HEARTBEAT_INTERVAL).min(shared.idle_timeout / 2);
        let mut ended = Box::pin(self.presence.ended(shared, &self.caller.name));
        let (code, reason) = loop {
            let next = tokio::select! {
                biased;
                () = &mut draining => break (CloseCode::Away, "the gateway ends"),
                () = &mut ended => break (CloseCode::Policy, "the service has disconnected it"),
                next = timeout(self.caller.proof.lasts(interval), source.next()) => next,
            };
            silence = if next.is_err() { silence + interval } else { Duration::ZERO };
            next.iter().for_each(|_| self.presence.on_heard());
            if let Err(cause) = shared.check_proof(&self.caller) {
                break (CloseCode::Policy, cause);
            }
            let item = match next {
                Err(_) if silence >= shared.idle_timeout => {
                    break (CloseCode::Policy, "no answer to a ping");
                }
                Err(_) => Item::Control(Message::Ping("".into())),
                Ok(Some(Ok(message @ (Message::Text(_) | Message::Binary(_))))) => {
                    let (head, call) = self.accept(message.is_text(), &message.into_data());
                    self.places.acquire_many(head.weight).await.ok()?.forget();
                    Item::Call(head, call)
                }
                Ok(Some(Ok(control))) => {
                    self.meter.on_control(control.len());
                    continue;
                }
                Ok(Some(Err(Error::Capacity(_)))) => {
                    break (CloseCode::Size, "the message exceeds max.body");
                }
                Ok(Some(Err(Error::Io(error)))) if error.kind() == ErrorKind::OutOfMemory => {
                    break (CloseCode::Again, "the message finds no room within max.memory");
                }
                Ok(Some(Err(Error::Utf8(_)))) => break (CloseCode::Invalid, "text is not UTF-8"),
                Ok(Some(Err(_))) => break (CloseCode::Protocol, "invalid frame"),
                Ok(None) => return None,
            };
            queue.send(item).ok()?;
        };
        shared.metrics.failed_connections.inc_by(u64::from(code != CloseCode::Away));
        let close = Message::Close(Some(CloseFrame { code, reason: reason.into() }));
        queue.send(Item::Control(close)).ok()
    }

    fn accept(&self, is_text: bool, message: &Bytes) -> (Head, Result<Arrived, Problem>) {
        self.meter.on_message();
        let mut parts = message.splitn(2, |byte| *byte == b'\n');
        let [line, body] = [(); 2].map(|()| parts.next().unwrap_or_default());
        let mut words = line.trim_ascii().splitn(3, |byte| *byte == b' ');
        let [id, verb, key] = [(); 3].map(|()| words.next().unwrap_or_default());
        let key = match (id.len(), verb, key) {
            (1..=ID_LENGTH_MAX, b"request", key) => Ok(Some(message.slice_ref(key))),
            (1..=ID_LENGTH_MAX, b"query", []) => Ok(None),
            _ => Err(Problem::new(400, "expected the line `ID request [KEY]` or `ID query`")),
        };
        let call = key.and_then(|key| {
            let room = self.shared.find_room(&self.caller, message.len())?;
            Ok(Arrived { key, body: message.slice_ref(body), room, at: Instant::now() })
        });
        let weight = if call.is_ok() { 1 } else { REFUSAL_WEIGHT };
        (Head { id: id[..id.len().min(ID_LENGTH_MAX)].to_vec(), is_text, weight }, call)
    }

    /// Starts the calls in order, and waits for all their answers at once.
    async fn call(
        &self,
        mut arrived: UnboundedReceiver<Item<Arrived>>,
        answers: UnboundedSender<Item<Answered>>,
    ) -> Option<()> {
        let started = stream::poll_fn(|it| arrived.poll_recv(it)).then(|item| self.start(item));
        let mut finished = started.map(|item| self.finish(item)).buffered(IN_FLIGHT_MAX).boxed();
        loop {
            answers.send(finished.next().await?).ok()?;
        }
    }

    async fn start(&self, item: Item<Arrived>) -> Item<Call> {
        match item {
            Item::Call(head, Ok(Arrived { key, body, room, at })) => {
                let kind = key
                    .as_deref()
                    .map_or(Kind::Query, |it| Kind::Request(it, Some(&self.presence)));
                Item::Call(head, self.shared.start((&self.caller, room), kind, &body, at).await)
            }
            Item::Call(head, Err(problem)) => Item::Call(head, Err(problem)),
            Item::Control(message) => Item::Control(message),
        }
    }

    async fn finish(&self, item: Item<Call>) -> Item<Answered> {
        match item {
            Item::Call(head, Ok(call)) => Item::Call(head, self.shared.finish(call).await),
            Item::Call(head, Err(problem)) => Item::Call(head, Err(problem)),
            Item::Control(message) => Item::Control(message),
        }
    }

    async fn write(
        &self,
        mut sink: SplitSink<Socket<'_>, Message>,
        mut answered: UnboundedReceiver<Item<Answered>>,
    ) -> Option<()> {
        loop {
            // Answers that are ready together share a system call.
            if answered.is_empty() {
                sink.flush().await.ok()?;
            }
            let (message, _memory) = match answered.recv().await? {
                Item::Control(message) => (message, None),
                Item::Call(head, result) => self.encode(head, result),
            };
            if message.len() <= PART_BYTES {
                sink.feed(message).await.ok()?;
            } else {
                sink.flush().await.ok()?;
                self.meter.insert(frame_of(message)?);
                sink.flush().await.ok()?;
            }
        }
    }

    fn encode(&self, head: Head, result: Result<Answered, Problem>) -> (Message, Option<Lease>) {
        let Head { id: mut bytes, is_text, weight } = head;
        self.places.add_permits(weight as usize);
        let (status, body, memory) = match result {
            Ok((answer, memory)) => (200, answer, Some(memory)),
            Err(problem) => (problem.status, problem.json().into(), None),
        };
        self.shared.metrics.on_response(status);
        bytes.reserve(body.len() + 5);
        let _ = writeln!(bytes, " {status}");
        bytes.extend(body);
        let message = match is_text {
            true => {
                String::from_utf8(bytes).map_or_else(|it| it.into_bytes().into(), Message::from)
            }
            false => bytes.into(),
        };
        (message, memory)
    }
}

/// One frame, because simple clients do not join fragments.
fn frame_of(message: Message) -> Option<Bytes> {
    let opcode = OpCode::Data(if message.is_text() { Data::Text } else { Data::Binary });
    let (header, payload) = (FrameHeader { opcode, ..FrameHeader::default() }, message.into_data());
    let mut frame = Vec::with_capacity(header.len(payload.len() as u64) + payload.len());
    header.format(payload.len() as u64, &mut frame).ok()?;
    frame.extend_from_slice(&payload);
    Some(frame.into())
}
