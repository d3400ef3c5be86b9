//! [`Decoded`]: the commands of a batch, decoded before the first of them is executed.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::codec::unknown_fields::{Decoding, decode_known};
use crate::service::Service;
use crate::state::lookahead::Lookahead;

/// Each with its position in the log.
type Queue<S> = VecDeque<(i64, <S as Service>::Command)>;

/// A [`Queue`] of the version in force. It is no part of the state: a command that it lacks is
/// decoded when its turn comes, and only then can it be refused or fail.
#[derive(Default)]
pub(crate) struct Decoded(Option<Box<dyn Any + Send>>);

impl Decoded {
    /// Decodes the commands, and fetches the rows that the service names for them.
    pub(super) fn fill<S: Service>(
        &mut self,
        service: &S,
        commands: &mut dyn Iterator<Item = (i64, &[u8])>,
        decoding: Decoding,
    ) {
        self.0.take_if(|it| !it.is::<Queue<S>>());
        let queue = self.0.get_or_insert_with(|| Box::new(Queue::<S>::new()));
        let Some(queue) = queue.downcast_mut::<Queue<S>>() else { return };
        ignoring_panics(|ahead| {
            queue.clear();
            for (position, bytes) in commands {
                let Ok(command) = decode_known(bytes, decoding, &mut Vec::new()) else { continue };
                service.look_ahead(ahead, &command);
                queue.push_back((position, command));
                if ahead.is_unused {
                    break;
                }
            }
        });
    }

    /// The command at this position. Earlier ones have had an answer without being executed.
    #[inline]
    pub(super) fn take<S: Service>(&mut self, position: i64) -> Option<S::Command> {
        let queue = self.0.as_mut()?.downcast_mut::<Queue<S>>()?;
        while queue.pop_front_if(|it| it.0 < position).is_some() {}
        queue.pop_front_if(|it| it.0 == position).map(|it| it.1)
    }
}

/// Fetches the rows that `name` names. Looking ahead must change no result.
#[inline]
pub(super) fn ignoring_panics<'a>(name: impl FnOnce(&mut Lookahead<'a>)) {
    let _only_slower = catch_unwind(AssertUnwindSafe(|| {
        let mut ahead = Lookahead::new();
        name(&mut ahead);
        ahead.run();
    }));
}
