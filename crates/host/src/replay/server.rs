//! [`serve`]: the side of a replay that runs in the program with the service.

use std::error::Error;
use std::fs::File;
use std::io::{self, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileTypeExt as _;

use cluster_service::ClusteredService;
use cluster_service::replay::{ReplayStart, ReplayedCall, ReplayedEvent, Replayer};
use cluster_service::trace::{LogEvent, Output, Payload};
use serde::Serialize;
use wire::numbered::connections::Socket;
use wire::numbered::envelope::Envelope;
use wire::numbered::{Marked, RequestHeader};
use wire::position::Position;

use super::WORKER_FLAG;
use super::protocol::{self, Batch, EventText, GREETING, RulesState, StateText, request};

/// Runs one of the services for `coracle replay`, until that command ends. `services` are in the
/// order of their ids.
///
/// # Errors
/// `coracle replay` has not started this process, or the connection to it has failed. Failures of
/// the service are reported to the command instead.
pub fn serve(services: Vec<Box<dyn ClusteredService>>) -> Result<(), Box<dyn Error>> {
    serve_selected(|id| {
        let count = services.len();
        let service = usize::try_from(id).ok().and_then(|index| services.into_iter().nth(index));
        service
            .ok_or_else(|| format!("there is no service with the id {id}: the program has {count}"))
    })
}

/// Like [`serve`], for a program whose only service may have any id.
///
/// # Errors
/// As [`serve`].
pub fn serve_only(service: Box<dyn ClusteredService>) -> Result<(), Box<dyn Error>> {
    serve_selected(|_| Ok(service))
}

/// `select` gets the service id that `coracle replay` requests, and returns that service.
fn serve_selected(
    select: impl FnOnce(i32) -> Result<Box<dyn ClusteredService>, String>,
) -> Result<(), Box<dyn Error>> {
    let socket = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    if !socket.metadata()?.file_type().is_socket() {
        let usage = "run `coracle replay PLACE --program PROGRAM`";
        return Err(format!("{WORKER_FLAG} is only for `coracle replay`: {usage}").into());
    }
    crate::run::service_thread::contain_panics();
    (&socket).write_all(GREETING)?;
    let (mut input, mut body) = (BufReader::with_capacity(1 << 16, &socket), Vec::new());
    if protocol::read_request(&mut input, &mut body)? != Some(request::BEGIN) {
        return Ok(());
    }
    let mut start = ReplayStart::default();
    let ReplayStart { position, time, leadership_term_id, .. } = &mut start;
    (
        position.0,
        *time,
        *leadership_term_id,
        start.term_length,
        start.app_version,
        start.service_id,
    ) = serde_json::from_slice(&body)?;
    let mut replayer = match select(start.service_id) {
        Ok(service) => Replayer::new(service, &start),
        Err(error) => return reply(&socket, &Err::<(), _>(error)),
    };
    if let [Some(shelf), Some(scratch)] = super::TABLE_FOLDERS.map(std::env::var_os) {
        let folders = runtime::tables::Folders { shelf: shelf.into(), scratch: scratch.into() };
        replayer.use_disk(&(std::sync::Arc::new(os::files::OsFiles) as _), folders);
    }
    reply(&socket, &Ok(()))?;
    let mut server = Server {
        replayer,
        batch: Vec::new(),
        last_batch: Vec::new(),
        error: None,
        is_watching: false,
    };
    while let Some(kind) = protocol::read_request(&mut input, &mut body)? {
        server.on_request(kind, &body, &socket)?;
    }
    Ok(())
}

struct Server {
    replayer: Replayer,
    /// The events of the current batch.
    batch: Vec<ReplayedEvent>,
    last_batch: Vec<ReplayedEvent>,
    /// The first error of a request that has no reply. The reply to the next `START` or `END_BATCH`
    /// reports it.
    error: Option<String>,
    is_watching: bool,
}

impl Server {
    fn on_request(&mut self, kind: u8, body: &[u8], socket: &File) -> Result<(), Box<dyn Error>> {
        match kind {
            request::SNAPSHOT | request::EVENT if self.error.is_some() => {}
            request::SNAPSHOT => {
                let result = self.replayer.on_snapshot(body);
                self.error = result.err().map(|cause| format!("cannot load the snapshot: {cause}"));
            }
            request::EVENT => {
                let (position, message) =
                    body.split_first_chunk().ok_or("an event is too short")?;
                self.on_event(i64::from_le_bytes(*position), message);
            }
            request::SKIP => self.replayer.skip(Position(i64::from_le_bytes(body.try_into()?))),
            request::FAIL => self.replayer.fail(Position(i64::from_le_bytes(body.try_into()?))),
            request::START => {
                let result = self.error.take().map_or_else(|| self.replayer.start(), Err);
                reply(socket, &result)?;
            }
            request::END_BATCH => reply(socket, &self.end_batch())?,
            request::EXPLAIN => reply(socket, &Ok(self.explain()))?,
            request::STATE_HASH => {
                // Adds up the hashes of the snapshot's records, so that the order of the records
                // does not matter.
                let mut sum = 0_u64;
                let add = |record: &[u8]| sum = sum.wrapping_add(protocol::hash(0, record));
                let result = self.replayer.state(add);
                reply(socket, &result.map(|()| sum))?;
            }
            request::STATE => {
                reply(socket, &self.state(serde_json::from_slice(body).unwrap_or(usize::MAX)))?
            }
            request::RULES => reply(socket, &self.rules())?,
            request::REHEARSE => reply(socket, &self.replayer.rehearse())?,
            request::WATCH => {
                let [table, key]: [String; 2] = serde_json::from_slice(body)?;
                self.is_watching = true;
                reply(socket, &self.replayer.watch(&table, &key))?;
            }
            _ => return Err(format!("unknown request {kind} of coracle replay").into()),
        }
        Ok(())
    }

    fn rules(&mut self) -> Result<RulesState, String> {
        let service = self.replayer.managed().ok_or("the service is not typed")?;
        service.objection_to_release().map_or(Ok(()), Err)?;
        let (in_force, newest) = (service.rules(), service.newest_rules());
        Ok(RulesState { in_force, newest, is_converted: service.is_converted() })
    }

    fn has_failed(&self) -> bool {
        self.batch.last().is_some_and(|it| matches!(it.outputs.last(), Some(Output::Fail(_))))
    }

    fn on_event(&mut self, position: i64, message: &[u8]) {
        if self.has_failed() {
            return;
        }
        match self.replayer.on_log(message, Position(position)) {
            Ok(event) => self.batch.push(event),
            Err(cause) => self.error = Some(format!("at log position {position}: {cause}")),
        }
    }

    fn end_batch(&mut self) -> Result<Batch, String> {
        let has_failed = self.has_failed();
        self.last_batch = std::mem::take(&mut self.batch);
        let hashes = self.last_batch.iter().map(|it| protocol::hash_outputs(&it.outputs)).collect();
        self.error.clone().map_or(Ok(Batch { hashes, has_failed }), Err)
    }

    fn explain(&self) -> Vec<EventText> {
        self.replayer.with_service(|service| {
            let text = |ReplayedEvent { position, time, outputs, calls, .. }: &ReplayedEvent| {
                let ends = calls.iter().skip(1).map(|it| it.first_output).chain([outputs.len()]);
                let shown =
                    calls.iter().zip(ends).filter(|it| !self.is_watching || it.0.change.is_some());
                let calls: Vec<_> = shown
                    .map(|(call, end)| {
                        call_text((call, *time), &outputs[call.first_output..end], service)
                    })
                    .collect();
                let events: Vec<_> = calls.iter().filter_map(|it| it.event.as_deref()).collect();
                let event = Some(events.join("; ")).filter(|it| !it.is_empty());
                let outputs = match &calls[..] {
                    [] if !self.is_watching => outputs.iter().map(|it| it.text(service)).collect(),
                    calls => calls.iter().flat_map(|it| it.outputs.clone()).collect(),
                };
                EventText {
                    position: position.0,
                    time: *time,
                    event,
                    outputs,
                    calls,
                    ..EventText::default()
                }
            };
            self.last_batch.iter().map(text).collect()
        })
    }

    fn state(&mut self, records_max: usize) -> Result<StateText, String> {
        let mut records = Vec::new();
        self.replayer.first_records(|record| {
            records.push(record.to_vec());
            records.len() < records_max
        })?;
        let records = self.replayer.with_service(|service| {
            let text = |record: &[u8]| Payload::SnapshotRecord(record).text(service);
            records.iter().flat_map(|record| entries(record, text(record))).collect()
        });
        let gauges = self.replayer.gauges().map(|(label, value)| (label.into(), value)).collect();
        Ok(StateText { gauges, records })
    }
}

fn call_text(
    (call, time): (&ReplayedCall, i64),
    outputs: &[Output],
    service: &dyn ClusteredService,
) -> EventText {
    let (mut event, mut caller) = (call.event.text(service), &call.principal[..]);
    if let LogEvent::Message(_, bytes) = &call.event {
        if !caller.is_empty() {
            event = event.replacen(" sends ", &format!(" of {} sends ", caller.escape_ascii()), 1);
        }
        let payload = Marked::<RequestHeader>::decode(bytes).map_or(&[][..], |it| it.1);
        let envelope = Envelope::open(Socket::split(payload).1);
        caller = envelope.principal(caller).unwrap_or(caller);
    }
    EventText {
        position: call.position.0,
        time,
        event: Some(event),
        outputs: outputs.iter().map(|output| output.text(service)).collect(),
        calls: Vec::new(),
        caller: String::from_utf8_lossy(caller).into_owned(),
        change: call.change.clone(),
    }
}

/// A record of a table has a line for each row, and the rows are compared by themselves.
fn entries(record: &[u8], text: String) -> Vec<(u64, String)> {
    if !text.contains('\n') {
        return vec![(protocol::hash(0, record), text)];
    }
    text.lines().map(|line| (protocol::hash(0, line.as_bytes()), line.to_string())).collect()
}

fn reply<T: Serialize>(
    mut socket: &File,
    result: &Result<T, String>,
) -> Result<(), Box<dyn Error>> {
    let mut line = serde_json::to_vec(result)?;
    line.push(b'\n');
    Ok(socket.write_all(&line)?)
}
