//! [`Setup`]: the settings that the user has given to a [`Simulation`](crate::Simulation). `Setup`
//! hides the type of the service, so the rest of this crate is not generic, and is compiled only
//! once.

use std::any::Any;
use std::sync::Arc;

use cluster_service::ClusteredService;
use runtime::Nanos;
use runtime::random::Rng;

use crate::answers::Request;
use crate::history::History;
use crate::plan::Fault;
use crate::state::StateValue;

/// A service that can be converted back to the user's type.
pub(crate) trait AnyService: ClusteredService + Any {}

impl<S: ClusteredService + Any> AnyService for S {}

/// Creates a new service, generator or model each time the test needs one.
pub(crate) type Factory<T> = Arc<dyn Fn() -> T + Send + Sync>;
/// Downcasts a service to the user's type, and reads a value from the service.
pub(crate) type Reader<T> = Arc<dyn Fn(&dyn Any) -> T + Send + Sync>;
/// Returns the next message of a client.
pub(crate) type Generator = Box<dyn FnMut(&mut Rng) -> Vec<u8>>;
/// Gets the service and a message that is due, and returns the message to send.
pub(crate) type Revision = Arc<dyn Fn(&dyn AnyService, &[u8]) -> Vec<u8> + Send + Sync>;
/// Gets the service and the history at the end of a run.
pub(crate) type EndCheck = Arc<dyn Fn(&dyn AnyService, &History) + Send + Sync>;
/// Executes a request, and returns the expected answer.
pub(crate) type Model = Box<dyn FnMut(&Request<'_>) -> Vec<u8>>;

/// The methods of [`Simulation`](crate::Simulation) explain the fields.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) service: Factory<Box<dyn AnyService>>,
    pub(crate) generator: Option<Factory<Generator>>,
    pub(crate) queries: Option<Factory<Generator>>,
    pub(crate) command_revision: Option<Revision>,
    pub(crate) query_revision: Option<Revision>,
    pub(crate) end_checks: Vec<EndCheck>,
    pub(crate) consumer: Option<Consumer>,
    pub(crate) feed_check: Option<FeedCheck>,
    /// The old program, and the rules of the new one.
    pub(crate) upgrade: Option<(Factory<Box<dyn AnyService>>, u32)>,
    pub(crate) model: Option<Factory<Model>>,
    pub(crate) state: Option<Reader<Arc<dyn StateValue>>>,
    pub(crate) invariants: Vec<Reader<()>>,
    pub(crate) is_exactly_once: bool,
    pub(crate) seeds: u64,
    pub(crate) message_count: usize,
    pub(crate) clients: usize,
    pub(crate) faults: Vec<Fault>,
    pub(crate) idle_time: Nanos,
    pub(crate) term_length: i32,
    /// What is executed before the first step of each plan.
    pub(crate) first_messages: Vec<Vec<u8>>,
    pub(crate) has_disconnects: bool,
    pub(crate) properties: Vec<(String, String)>,
}

type ReportCheck = Arc<dyn Fn(&dyn Any, &[Vec<u8>]) + Send + Sync>;

/// The client that takes reports.
#[derive(Clone)]
pub(crate) struct Consumer {
    pub(crate) recipient: i64,
    /// Whether the service keeps reports for it.
    pub(crate) is_behind: Reader<bool>,
    pub(crate) check: ReportCheck,
}

/// Gets the service and all events that it has emitted.
pub(crate) type FeedCheck = Arc<dyn Fn(&dyn AnyService, &[&[u8]]) + Send + Sync>;
