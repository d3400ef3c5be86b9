//! [`Playback`]: reads a recording of this node's archive, in as many replays as it takes.
//!
//! A replay may end early, for example at damage that the consensus module has yet to repair. The
//! next one begins where the last one was read, so the caller gets each frame once.

use archive_client::local::ReplayStart;
use archive_client::{ReplayLength, ReplayParameters, Request};
use client::{Handle, Image, Subscription};
use runtime::{Nanos, Now, Work};
use wire::position::{Position, StreamId};
use wire::uri::ChannelUri;

use crate::archive::progress_limit::ProgressLimit;
use crate::archive::{Archive, Cause};
use crate::config::Config;

pub(crate) const RETRY_INTERVAL: Nanos = Nanos::from_millis(500);
/// How long replays may fail at the same position.
pub(crate) const FAILURE_TIMEOUT: Nanos = Nanos::from_secs(60);
const STOP_POLL_INTERVAL: Nanos = Nanos::from_millis(10);

pub(crate) struct Playback {
    recording_id: i64,
    /// `None` stands for the start of the recording.
    position: Option<Position>,
    /// `None` until the archive has said where the recording has stopped.
    end: Option<Position>,
    alias: Option<String>,
    attempt: Option<Box<Attempt>>,
    retry_at: Nanos,
    failing_since: Option<Nanos>,
}

/// One replay, with a session of its own: the last one may have ended with its session.
struct Attempt {
    archive: Archive,
    step: Step,
    limit: ProgressLimit,
}

enum Step {
    Begin,
    FindEnd(Request<Option<Position>>),
    Open(ReplayStart),
    Read { subscription: Subscription, has_joined: bool },
}

impl Playback {
    /// Reads a whole recording, once it has stopped.
    pub(crate) const fn of_snapshot(recording_id: i64) -> Self {
        Self {
            recording_id,
            position: None,
            end: None,
            alias: None,
            attempt: None,
            retry_at: Nanos(i64::MIN),
            failing_since: None,
        }
    }

    /// Reads a part of the log, with a subscription that has this alias.
    pub(crate) fn of_log(
        recording_id: i64,
        (from, to): (Position, Position),
        alias: String,
    ) -> Self {
        let mut playback = Self::of_snapshot(recording_id);
        (playback.position, playback.end, playback.alias) = (Some(from), Some(to), Some(alias));
        playback
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.end.is_some() && self.position >= self.end
    }

    /// One pass, in which `read` may poll the image. `errors` gets the cause of each failed replay.
    ///
    /// # Errors
    /// The archive does not name the end of the recording, or replays have failed for too long.
    pub(crate) fn poll(
        &mut self,
        context: (&Config, &Handle),
        errors: &mut Vec<String>,
        now: Now,
        read: impl FnOnce(&mut Image),
    ) -> Result<Work, String> {
        if now.mono < self.retry_at {
            return Ok(Work::NONE.due(self.retry_at));
        }
        self.step(context, now, read).or_else(|cause| {
            let since = *self.failing_since.get_or_insert(now.mono);
            if self.end.is_none() || now.mono >= since + FAILURE_TIMEOUT {
                return Err(cause.to_string());
            }
            errors.push(format!("the service waits for recording {}: {cause}", self.recording_id));
            self.close();
            self.retry_at = now.mono + RETRY_INTERVAL;
            Ok(Work::done(1))
        })
    }

    fn step(
        &mut self,
        (config, handle): (&Config, &Handle),
        now: Now,
        read: impl FnOnce(&mut Image),
    ) -> Result<Work, Cause> {
        let Some(attempt) = &mut self.attempt else {
            let archive = Archive::connect(config, handle, now)?;
            let limit = ProgressLimit::new(config.archive_timeout);
            self.attempt = Some(Box::new(Attempt { archive, step: Step::Begin, limit }));
            return Ok(Work::done(1));
        };
        let (archive, mut work) = attempt.archive.poll(now)?;
        let Some(archive) = archive else { return Ok(work) };
        let (id, position) = (self.recording_id, self.position);
        let next = match (&mut attempt.step, self.end) {
            (Step::Begin, None) => Some(Step::FindEnd(archive.stop_position(id))),
            (Step::FindEnd(request), _) => match archive.take(*request).transpose()? {
                None => None,
                // A copy counts as complete before its last sync, with which it stops.
                Some(None) => {
                    *request = archive.stop_position(id);
                    self.retry_at = now.mono + STOP_POLL_INTERVAL;
                    work = work.due(self.retry_at);
                    None
                }
                Some(end) => {
                    self.end = end;
                    Some(Step::Begin)
                }
            },
            (Step::Begin, Some(end)) => {
                let length =
                    position.map_or(ReplayLength::Follow, |it| ReplayLength::Bytes(end.0 - it.0));
                let parameters = ReplayParameters { position, length, ..Default::default() };
                let stream = replay_stream(config, self.alias.as_deref())?;
                Some(Step::Open(ReplayStart::new(archive, id, stream, &parameters)))
            }
            (Step::Open(start), _) => {
                let subscription = start.poll::<Cause>(archive, handle)?;
                subscription.map(|subscription| Step::Read { subscription, has_joined: false })
            }
            (Step::Read { subscription, has_joined }, _) => {
                subscription.update();
                match subscription.images_mut().next() {
                    Some(image) if position.is_none_or(|it| it == image.position()) => {
                        read(image);
                        (self.position, *has_joined) = (Some(image.position()), true);
                    }
                    None if !*has_joined => {}
                    _ => return Err("a part of the replay is missing".into()),
                }
                None
            }
        };
        let has_read = self.position > position;
        self.failing_since.take_if(|_| has_read);
        let has_progressed = has_read || next.is_some();
        if let Some(next) = next {
            attempt.step = next;
        }
        let deadline = attempt.limit.on_pass(has_progressed, now);
        let deadline =
            deadline.ok_or_else(|| format!("no progress in the replay of recording {id}"))?;
        Ok(work.and(Work::done(usize::from(has_progressed))).due(deadline))
    }

    fn close(&mut self) {
        if let Some(Archive::Open(mut archive)) = self.attempt.take().map(|it| it.archive) {
            archive.close();
        }
    }
}

impl Drop for Playback {
    fn drop(&mut self) {
        self.close();
    }
}

fn replay_stream(config: &Config, alias: Option<&str>) -> Result<(ChannelUri, StreamId), String> {
    let text = &config.replay_channel;
    let mut channel = ChannelUri::parse(text).map_err(|error| format!("{text}: {error}"))?;
    if let Some(alias) = alias {
        channel.set("alias", alias);
    }
    Ok((channel, StreamId(config.replay_stream_id)))
}
