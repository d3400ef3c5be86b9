//! [`ObservedModule`]: shows the consensus module of a node to a test after each pass.

use std::borrow::Borrow;

use cluster::ConsensusModule;
use runtime::{Agent, Halt, Now, Work};

/// See [`NodeAgents::observe_module`](crate::NodeAgents::observe_module).
pub(crate) type Observer = Box<dyn FnMut(&ConsensusModule) + Send>;

struct ObservedModule<M> {
    module: M,
    observer: Observer,
}

/// The agent of a module. Without an observer, this is the module itself.
pub(crate) fn agent<M>(module: M, observer: Option<Observer>) -> Box<dyn Agent>
where
    M: Agent + Borrow<ConsensusModule> + 'static,
{
    match observer {
        Some(observer) => Box::new(ObservedModule { module, observer }),
        None => Box::new(module),
    }
}

impl<M: Agent + Borrow<ConsensusModule>> Agent for ObservedModule<M> {
    fn name(&self) -> &str {
        self.module.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        self.module.on_start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let work = self.module.do_work(now);
        (self.observer)(self.module.borrow());
        work
    }

    fn on_close(&mut self, now: Now) {
        self.module.on_close(now);
    }
}
