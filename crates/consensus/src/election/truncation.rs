//! The phase in which a member waits for the truncation of its log. It then enters CANVASS.

use wire::position::Position;

use super::{Election, canvass};
use crate::context::Context;
use crate::context::digest::DigestWriter;
use crate::election::loss;
use crate::id::LeadershipTermId;
use crate::interface::input::{ArchiveInput, Input};

/// The archive truncates our recording; `Truncated` ends this phase.
#[derive(Clone, Debug)]
pub(crate) struct Truncation {
    pub(super) position: Position,
    /// The first term to drop from the term table afterwards.
    pub(super) drop_from: Option<LeadershipTermId>,
}

impl Truncation {
    pub(crate) const fn new(position: Position) -> Self {
        Self { position, drop_from: None }
    }

    pub(crate) fn digest(&self, writer: &mut DigestWriter<'_>) {
        let Self { position, drop_from } = self;
        writer.word(3);
        writer.position(*position);
        writer.maybe_term(*drop_from);
    }

    pub(crate) fn handle(self, ctx: &mut Context, input: &Input<'_>) -> Election {
        match input {
            Input::Archive(ArchiveInput::Truncated { position }) => {
                // Terms are dropped only after the recording was truncated (P3).
                ctx.log.recorded = (*position).min(self.position);
                if let Some(term) = self.drop_from {
                    ctx.drop_terms(term);
                }
                ctx.drop_terms_past_end();
                ctx.holes.on_truncated(ctx.log.recorded);
                loss::on_truncated(ctx, ctx.log.recorded);
                canvass::enter(ctx)
            }
            Input::Archive(ArchiveInput::Failed) => super::restart(ctx),
            _ => Election::Truncation(self),
        }
    }
}
