//! [`SnapshotFiles`]: the keeper of the files that belong to the snapshots of a service, and the
//! answers to others that ask for them. It works in every stage of a container, so also before the
//! service has started, and after it has failed.

use std::io;

use client::{ExclusivePublication, FragmentAssembler, Handle, OfferError, Resource, Subscription};
use runtime::snapshot_files::{Stored, Task};
use runtime::{Nanos, Now, Ports, Work};
use wire::cluster::files::{
    FileKind, FilePiece, FileRequest, PIECE_LENGTH_MAX, PieceStatus, TableFile, request_stream,
};
use wire::cluster::query::encode_into;
use wire::message::Message as _;
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use crate::config::Config;
use crate::feed::files::FeedFiles;
use crate::link::stream::Stream;
use crate::tables::Tables;

const FRAGMENT_LIMIT: usize = 16;
/// The files that members, standbys and backups get at the same time. Others ask again.
const ASKERS_MAX: usize = 16;
/// The files of tables have no rate. The log is read again after this many pieces for each asker.
const PIECES_PER_PASS: usize = 4;
const TERM_LENGTH: i32 = 1 << 20;
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
/// An answer is given up if it makes no progress for this long.
const SEND_TIMEOUT: Nanos = Nanos::from_secs(3);
/// The stream to an asker is closed after this time without use.
const IDLE_TIMEOUT: Nanos = Nanos::from_secs(15);
/// How far the answers may fall behind their rate, and then catch up.
const BURST: Nanos = Nanos::from_millis(4);

pub(crate) struct SnapshotFiles {
    pub(crate) feed: FeedFiles,
    /// `None` unless the service is typed.
    pub(crate) tables: Option<Box<Tables>>,
    requests: Stream<Subscription>,
    assembler: FragmentAssembler,
    askers: Vec<Asker>,
    next_piece: Nanos,
    buffer: Vec<u8>,
}

/// Gets one file at a time.
struct Asker {
    address: (Vec<u8>, i32),
    publication: Resource<ExclusivePublication>,
    answer: Option<Answer>,
    last_progress: Nanos,
}

struct Answer {
    correlation_id: i64,
    kind: FileKind,
    name: String,
    reading: Option<Task<Stored>>,
    status: PieceStatus,
    bytes: Vec<u8>,
    offset: usize,
}

impl SnapshotFiles {
    pub(crate) fn new(config: &Config, ports: &Ports, tables: Option<Box<Tables>>) -> Self {
        Self {
            feed: FeedFiles::new(config, ports),
            tables,
            requests: Stream::RequestAt(Nanos(i64::MIN)),
            assembler: FragmentAssembler::new(),
            askers: Vec::new(),
            next_piece: Nanos(i64::MIN),
            buffer: Vec::new(),
        }
    }

    /// Whether a file of a table is on its way, so that each pass should be a full one.
    pub(crate) fn is_sending(&self) -> bool {
        self.askers.iter().any(Asker::gets_table)
    }

    /// Answers requests. Those for events get the rate of the feed.
    pub(crate) fn serve(
        &mut self,
        (config, handle): (&Config, &Handle),
        now: Now,
        errors: &mut Vec<String>,
    ) -> Work {
        let stream_id = request_stream(config.service_stream_id);
        self.requests.poll(now, errors, || handle.add_subscription("aeron:ipc", stream_id));
        let (mut received, now) = (Vec::new(), now.mono);
        if let Stream::Open(requests) = &mut self.requests {
            requests.poll_image_events(|_| {});
            requests.poll(FRAGMENT_LIMIT, |fragment| {
                self.assembler.on_fragment(fragment, |it| received.push(it.payload().to_vec()));
            });
        }
        let requests = received.iter().flat_map(|it| FileRequest::decode(it));
        for request in requests.filter(|it| it.service_id == config.service_id) {
            self.on_request(&request, handle, now);
        }
        let (mut work, rate) = (Work::done(received.len()), config.feed_rate.max(1 << 20));
        self.askers.retain_mut(|asker| {
            let is_table = asker.gets_table();
            for _ in 0..if is_table { PIECES_PER_PASS } else { 1 } {
                match asker.send(&mut self.buffer, is_table || now >= self.next_piece, now) {
                    Ok(None) => break,
                    Ok(Some(_)) if is_table => {}
                    Ok(Some(length)) => {
                        let pause = Nanos(length as i64 * 1_000_000_000 / rate);
                        self.next_piece = self.next_piece.max(now - BURST) + pause;
                    }
                    Err(error) => {
                        errors.extend(error);
                        return false;
                    }
                }
                work = work.and(Work::done(1));
            }
            work = work.due(match asker.answer {
                Some(_) => now + POLL_INTERVAL,
                None => asker.last_progress + IDLE_TIMEOUT,
            });
            true
        });
        // Until the service has started, nothing else lets the keeper list its folder.
        if let Some(keeper) = self.feed.keeper.as_mut().filter(|it| !it.is_listed()) {
            work = work.and(keeper.poll(now, errors));
        }
        if work.done > 0 && !self.askers.is_empty() {
            self.askers.rotate_left(1);
        }
        work
    }

    fn on_request(&mut self, request: &FileRequest<'_>, handle: &Handle, now: Nanos) {
        let address = (request.response_channel.to_vec(), request.response_stream_id);
        let index = self.askers.iter().position(|it| it.address == address);
        let Some(index) = index.or_else(|| self.admit(address, handle, now)) else { return };
        let FileRequest { correlation_id, offset, kind, name, .. } = *request;
        if self.askers[index].answer.as_ref().is_some_and(|it| it.correlation_id == correlation_id)
        {
            return;
        }
        let opened = match kind {
            FileKind::Events => {
                self.feed.keeper(now).open(name).map(|(span, task)| (span.name(), task))
            }
            FileKind::Table => match (&mut self.tables, TableFile::parse(name)) {
                (Some(tables), Some(file)) => Ok((file.name(), tables.shelf.open(file))),
                _ => Err(PieceStatus::Missing),
            },
            _ => Err(PieceStatus::Unavailable),
        };
        let (name, reading, status) = match opened {
            Ok((name, task)) => (name, Some(task), PieceStatus::Stored),
            Err(status) => (String::new(), None, status),
        };
        let (bytes, offset) = (Vec::new(), usize::try_from(offset).unwrap_or(0));
        let asker = &mut self.askers[index];
        asker.answer = Some(Answer { correlation_id, kind, name, reading, status, bytes, offset });
        asker.last_progress = now;
    }

    fn admit(&mut self, address: (Vec<u8>, i32), handle: &Handle, now: Nanos) -> Option<usize> {
        if self.askers.len() == ASKERS_MAX {
            self.askers.remove(self.askers.iter().position(|it| it.answer.is_none())?);
        }
        let uri = ChannelUri::parse(str::from_utf8(&address.0).ok()?).ok()?;
        let channel = uri.with(key::TERM_LENGTH, TERM_LENGTH).with(key::ELASTIC, true).to_string();
        let pending = handle.add_exclusive_publication(&channel, StreamId(address.1));
        let publication = Resource::Requested(pending);
        self.askers.push(Asker { address, publication, answer: None, last_progress: now });
        Some(self.askers.len() - 1)
    }
}

impl Asker {
    fn gets_table(&self) -> bool {
        self.answer.as_ref().is_some_and(|it| it.kind == FileKind::Table)
    }

    /// Returns the length of the piece that was sent. An error ends the stream, and may have a
    /// message for the error log.
    fn send(
        &mut self,
        buffer: &mut Vec<u8>,
        may_send: bool,
        now: Nanos,
    ) -> Result<Option<usize>, Option<String>> {
        let timeout = if self.answer.is_some() { SEND_TIMEOUT } else { IDLE_TIMEOUT };
        if now >= self.last_progress + timeout {
            return Err(None);
        }
        let publication = self.publication.poll().map_err(|error| {
            (!error.is_temporary()).then(|| format!("cannot send files of a snapshot: {error}"))
        })?;
        let (Some(publication), Some(answer)) = (publication, &mut self.answer) else {
            return Ok(None);
        };
        if !answer.is_read() || !may_send || publication.available_window() <= 0 {
            return Ok(None);
        }
        let rest = answer.bytes.get(answer.offset..).unwrap_or_default();
        let piece = FilePiece {
            correlation_id: answer.correlation_id,
            length: answer.bytes.len() as i64,
            offset: answer.offset as i64,
            status: answer.status,
            name: answer.name.as_bytes(),
            bytes: &rest[..rest.len().min(PIECE_LENGTH_MAX)],
        };
        encode_into(&piece, buffer);
        match publication.offer(buffer) {
            Ok(_) => {}
            Err(OfferError::AdminAction | OfferError::BackPressured | OfferError::NotConnected) => {
                return Ok(None);
            }
            Err(_) => return Err(None),
        }
        (answer.offset, self.last_progress) = (answer.offset + piece.bytes.len(), now);
        self.answer.take_if(|it| it.offset >= it.bytes.len());
        Ok(Some(buffer.len()))
    }
}

impl Answer {
    fn is_read(&mut self) -> bool {
        match self.reading.as_ref().map(Task::poll) {
            None => {}
            Some(Ok(None)) => return false,
            Some(Ok(Some(Stored { bytes, error }))) => {
                self.status = error.map_or(PieceStatus::Stored, |_| PieceStatus::Unreadable);
                self.bytes = bytes;
            }
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                self.status = PieceStatus::Missing;
            }
            Some(Err(_)) => self.status = PieceStatus::Unavailable,
        }
        self.reading = None;
        true
    }
}
