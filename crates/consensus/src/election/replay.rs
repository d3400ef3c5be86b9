//! Replays this member's own recording of the log to the consensus module and its services.

use wire::position::Position;

use crate::context::Context;
use crate::context::digest::DigestWriter;
use crate::interface::action::{ArchiveAction, ServiceAction};
use crate::interface::input::{ArchiveInput, Input};
use crate::state::control::ModuleState;

/// Whether a replay still runs, and how it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayProgress {
    Running,
    Done,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Waits until the services have acknowledged all earlier requests, and all requested writes to
    /// the member's state files are durable.
    Waiting,
    /// Waits until the module has an image of the replay.
    Opening,
    /// Waits until all services have joined the replay.
    Joining,
    /// Waits until the module has read the log up to the end of the replay.
    Reading,
}

/// One replay, from the module's log position to `to`.
#[derive(Clone, Debug)]
pub(crate) struct Replay {
    pub(crate) to: Position,
    step: Step,
}

impl Replay {
    pub(crate) const fn new(to: Position) -> Self {
        Self { to, step: Step::Waiting }
    }

    /// Adds the replay to the digest by which the model check recognises equivalent states:
    /// see `digest.rs`. The first word is always 1, which distinguishes a replay from the
    /// other steps of a leader or follower.
    pub(crate) fn digest(&self, writer: &mut DigestWriter<'_>) {
        let Self { to, step } = self;
        writer.word(1);
        writer.position(*to);
        writer.word(*step as i64);
    }

    #[inline]
    pub(crate) fn is_reading(&self) -> bool {
        self.step == Step::Reading
    }

    pub(crate) fn handle(&mut self, ctx: &mut Context, input: &Input<'_>) -> ReplayProgress {
        match input {
            Input::Archive(ArchiveInput::ImageJoined { session_id, position })
                if self.step == Step::Opening =>
            {
                if *position != ctx.log.position {
                    return ReplayProgress::Failed;
                }
                self.step = Step::Joining;
                ctx.join_log(ServiceAction::JoinLog {
                    from: *position,
                    to: Some(self.to),
                    session_id: *session_id,
                    is_startup: true,
                    is_leader: false,
                });
                ReplayProgress::Running
            }
            Input::Archive(ArchiveInput::Failed) => ReplayProgress::Failed,
            Input::Archive(ArchiveInput::ImageClosed { .. }) if ctx.log.position < self.to => {
                ReplayProgress::Failed
            }
            _ => ReplayProgress::Running,
        }
    }

    pub(crate) fn advance(&mut self, ctx: &mut Context) -> ReplayProgress {
        match self.step {
            Step::Waiting if ctx.state.services.is_idle() && ctx.out.is_persisted() => {
                self.step = Step::Opening;
                let from = ctx.log.position;
                ctx.out.archive(ArchiveAction::StartReplay { from, to: self.to });
            }
            Step::Joining if ctx.state.services.is_joined() => self.step = Step::Reading,
            // As in Aeron, a snapshot at the end of the replay is completed first.
            Step::Reading
                if ctx.log.position >= self.to && ctx.control.state != ModuleState::Snapshot =>
            {
                ctx.out.archive(ArchiveAction::StopReplay);
                return ReplayProgress::Done;
            }
            _ => {}
        }
        ReplayProgress::Running
    }
}
