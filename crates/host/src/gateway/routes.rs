//! The paths of a gateway, as `openapi.json` describes them.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Body as _, Bytes, Frame, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use tokio::time::{Instant, timeout};
use wire::cluster::topics::{TOPIC_RULE, TopicFilter};

use super::access::{Caller, Proof};
use super::budget::{PART_BYTES, parts};
use super::calls::{Kind, Room};
use super::events::Beginning;
use super::presence::Presence;
use super::problem::Problem;
use super::server::{LINGER, Peer};
use super::{Shared, events, openapi, socket};

pub(super) type Request = hyper::Request<Incoming>;
pub(super) type Response = hyper::Response<UnsyncBoxBody<Bytes, Infallible>>;

const JSON: &str = "application/json";

pub(super) async fn respond(peer: &Arc<Peer>, mut request: Request) -> Response {
    let (result, origin) = match peer.shared.check_origin(request.headers()) {
        Ok(origin) => (route(peer, &mut request).await, origin),
        Err(problem) => (Err(problem), None),
    };
    let retry_after = result.as_ref().err().and_then(|it| it.retry_after);
    let mut response =
        result.unwrap_or_else(|it| whole(it.status, "application/problem+json", it.json()));
    match response.status().as_u16() {
        401 => set(&mut response, header::WWW_AUTHENTICATE, "Bearer realm=\"coracle\""),
        405 => set(&mut response, header::ALLOW, methods(request.uri().path()).unwrap_or("")),
        400 if request.uri().path() == "/socket" => {
            set(&mut response, header::SEC_WEBSOCKET_VERSION, "13");
        }
        _ => {}
    }
    if let Some(seconds) = retry_after {
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    if peer.is_surplus() {
        set(&mut response, header::CONNECTION, "close");
    }
    if let Some(origin) = origin {
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        set(&mut response, header::ACCESS_CONTROL_EXPOSE_HEADERS, "retry-after");
        set(&mut response, header::VARY, "origin");
    }
    peer.shared.metrics.on_response(response.status().as_u16());
    if !response.status().is_success()
        && !request.is_end_stream()
        && !request.headers().contains_key(header::EXPECT)
    {
        tokio::spawn(timeout(
            LINGER,
            async move { while let Some(Ok(_)) = request.frame().await {} },
        ));
    }
    response
}

fn methods(path: &str) -> Option<&'static str> {
    match path {
        "/request" | "/requests" | "/query" => Some("POST"),
        "/feed" | "/socket" => Some("GET"),
        // HAProxy checks with OPTIONS by default.
        "/health" => Some("GET, HEAD, OPTIONS"),
        "/metrics" | "/openapi.json" => Some("GET, HEAD"),
        _ => None,
    }
}

async fn route(peer: &Arc<Peer>, request: &mut Request) -> Result<Response, Problem> {
    let (shared, path, headers) = (&peer.shared, request.uri().path(), request.headers());
    let unknown = || {
        Problem::new(
            404,
            "expected /request, /requests, /query, /feed, /socket, /health, /metrics or \
             /openapi.json",
        )
    };
    let allowed = methods(path).ok_or_else(unknown)?;
    if request.method() == Method::OPTIONS && headers.contains_key(header::ORIGIN) {
        let mut response = whole(204, JSON, "");
        set(&mut response, header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, *");
        set(&mut response, header::ACCESS_CONTROL_MAX_AGE, "600");
        return Ok(response);
    }
    if !allowed.split(", ").any(|method| request.method() == method) {
        return Err(Problem::new(405, format!("{path} takes {allowed}")));
    }
    match path {
        "/health" => match shared.trouble() {
            Some(cause) => Err(Problem::new(503, cause)),
            None => Ok(whole(200, JSON, "{\"status\":200}\n")),
        },
        // The types of a service are only for those who may call it.
        "/openapi.json" => match authenticate(peer, headers, None).await {
            Ok(caller) => Ok(whole(200, JSON, Box::pin(shared.description(&caller)).await?)),
            Err(_) => Ok(whole(200, JSON, openapi::GENERAL)),
        },
        "/metrics" => match authenticate(peer, headers, None).await?.proof {
            Proof::Jwt { .. } => Err(Problem::new(403, "users may not read the metrics")),
            _ => Ok(whole(200, "text/plain; version=0.0.4", shared.metrics_text())),
        },
        // Browsers cannot set headers for these two.
        "/socket" => {
            let token =
                socket::token_in_protocols(request).or_else(|| parameter(request, "access_token"));
            let caller = admit(peer, headers, token).await?;
            let presence = Presence::new(parameter(request, "disconnect_after").as_deref())?;
            socket::upgrade(peer, (caller, presence), request)
        }
        "/feed" => {
            shared.check_host(headers)?;
            let token = parameter(request, "access_token");
            let caller = admit(peer, headers, token).await?;
            let topics = parameter(request, "topics").unwrap_or_default();
            let topics = TopicFilter::new(super::list(&topics))
                .ok_or_else(|| Problem::new(400, format!("topics={topics:.200}: {TOPIC_RULE}")))?;
            Box::pin(events::subscribe(peer, caller, (beginning(request)?, topics))).await
        }
        "/query" => call(shared, &admit(peer, headers, None).await?, Kind::Query, request).await,
        "/requests" => {
            let caller = admit(peer, headers, None).await?;
            let (body, room) = read_in_time(shared, &caller, request).await?;
            let text = Box::pin(shared.call_all((&caller, room), body)).await;
            let text = text.map_err(|it| blame_encoding(it, request.headers()))?;
            Ok(whole(200, "text/plain; charset=utf-8", text))
        }
        _ => {
            let caller = admit(peer, headers, None).await?;
            call(shared, &caller, Kind::Request(&key(headers)?, None), request).await
        }
    }
}

async fn authenticate(
    peer: &Peer,
    headers: &HeaderMap,
    token: Option<String>,
) -> Result<Caller, Problem> {
    peer.shared.authenticate(headers, token.as_deref(), peer.certified.as_ref()).await
}

/// Also counts the connection for its caller.
async fn admit(peer: &Peer, headers: &HeaderMap, token: Option<String>) -> Result<Caller, Problem> {
    let caller = authenticate(peer, headers, token).await?;
    peer.admit(&caller).map(|()| caller)
}

/// A consumer that has a place has its copy already.
fn beginning(request: &Request) -> Result<Beginning, Problem> {
    let last = request.headers().get("last-event-id").filter(|it| !it.is_empty());
    let last = last.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    Ok(match (last.or_else(|| parameter(request, "after")), parameter(request, "copy")) {
        (None, Some(tables)) => Beginning::Copy(tables),
        (place, _) => Beginning::After(place.as_deref().unwrap_or("newest").parse()?),
    })
}

fn parameter(request: &Request, name: &str) -> Option<String> {
    // No value has spaces, and tokens are pasted with their plus signs.
    let mut pairs = form_urlencoded::parse(request.uri().query()?.as_bytes());
    pairs.find(|it| it.0 == name).map(|it| it.1.replace(' ', "+"))
}

/// The standard puts the key in quotes, and most callers do not.
fn key(headers: &HeaderMap) -> Result<Vec<u8>, Problem> {
    let mut all = headers.get_all("idempotency-key").iter().map(HeaderValue::as_bytes);
    match (all.next(), all.next()) {
        (None, _) => Ok(Vec::new()),
        (Some(b"" | b"\"\""), _) | (_, Some(_)) => {
            Err(Problem::new(400, "expected one Idempotency-Key of 1 to 255 bytes"))
        }
        (Some([b'"', key @ .., b'"'] | key), None) => Ok(key.to_vec()),
    }
}

async fn call(
    shared: &Shared,
    caller: &Caller,
    kind: Kind<'_>,
    request: &mut Request,
) -> Result<Response, Problem> {
    let (bytes, room) = read_in_time(shared, caller, request).await?;
    let call = shared.start((caller, room), kind, &bytes, Instant::now()).await?;
    drop(bytes);
    let (is_typed, result) = (call.is_typed, shared.finish(call).await);
    let (mut answer, memory) = result.map_err(|it| blame_encoding(it, request.headers()))?;
    // The binary codecs begin with a control character.
    if is_typed && answer.first().is_some_and(u8::is_ascii_graphic) {
        answer.reserve_exact(1);
        answer.push(b'\n');
        return Ok(whole(200, JSON, memory.attach(answer)));
    }
    Ok(whole(200, "application/octet-stream", memory.attach(answer)))
}

/// A service on bytes may decode a compressed body itself, so only a refusal shows that it cannot.
fn blame_encoding(problem: Problem, headers: &HeaderMap) -> Problem {
    match headers.get(header::CONTENT_ENCODING) {
        Some(coding) if problem.status == 400 && coding != "identity" => {
            Problem::new(415, format!("Content-Encoding {coding:?}: expected a plain body"))
        }
        _ => problem,
    }
}

async fn read_in_time(
    shared: &Shared,
    caller: &Caller,
    request: &mut Request,
) -> Result<(Vec<u8>, Room), Problem> {
    let slow =
        |_| Problem::new(408, format!("the body has not arrived within {:?}", shared.timeout));
    timeout(shared.timeout, read(shared, caller, request.body_mut())).await.map_err(slow)?
}

async fn read(
    shared: &Shared,
    caller: &Caller,
    body: &mut Incoming,
) -> Result<(Vec<u8>, Room), Problem> {
    let (mut bytes, mut room, max) =
        (Vec::new(), shared.find_room(caller, 0)?, shared.options.max_body);
    loop {
        let length = body.size_hint().lower().saturating_add(bytes.len() as u64);
        if length > max as u64 {
            return Err(Problem::new(
                413,
                format!("a body of {length} bytes exceeds the limit of {max}"),
            ));
        }
        shared.widen(&mut room, caller, bytes.len())?;
        let Some(frame) = body.frame().await else { return Ok((bytes, room)) };
        let frame = frame.map_err(|error| Problem::new(400, error.to_string()))?;
        bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| &data[..]));
    }
}

pub(super) fn whole(status: u16, media_type: &'static str, body: impl Into<Bytes>) -> Response {
    let body: Bytes = body.into();
    let mut response = if body.len() <= PART_BYTES {
        Response::new(Full::new(body).boxed_unsync())
    } else {
        let (length, frames) = (body.len(), parts(body).map(|part| Ok(Frame::data(part))));
        let mut response = Response::new(StreamBody::new(stream::iter(frames)).boxed_unsync());
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
        response
    };
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    set(&mut response, header::CONTENT_TYPE, media_type);
    set(&mut response, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    response
}

pub(super) fn set(response: &mut Response, name: HeaderName, value: &'static str) {
    response.headers_mut().insert(name, HeaderValue::from_static(value));
}
