//! Layer 3 of ARCHITECTURE.md: adds publications, subscriptions and counters to a media driver.
//!
//! A client communicates with its driver, Coracle's or Aeron's, only through the files in the
//! driver's directory. It starts no thread: its owner calls [`Client::do_work`]. Publications,
//! subscriptions, images and counters may move to other threads and be dropped in any order.
//!
//! ```text
//! Client::connect -> Connecting --poll--> Client --do_work--> (called regularly)
//!                                           | add_*: Pending<T> --poll--> T
//!                                           | handle(): add_* from other threads
//! ```

#![forbid(unsafe_code)]

mod assembler;
mod awake;
mod client;
mod cnc;
mod conductor;
mod config;
mod connect;
mod counter;
mod elastic;
mod error;
mod events;
mod exclusive_publication;
mod fragment;
mod handle;
mod heartbeat;
mod image;
mod logs;
mod pending;
mod publication;
mod registry;
mod resource;
mod resources;
mod state;
mod subscription;
mod untethered;

pub use assembler::{FragmentAssembler, ImageAssembler};
pub use client::Client;
pub use config::Config;
pub use connect::{Connecting, driver_counter};
pub use counter::Counter;
pub use error::{AddError, ClientError, ConnectError, DriverState, OfferError};
pub use events::ClientEvent;
pub use exclusive_publication::{ExclusivePublication, reserve_pages};
pub use fragment::{Action, Fragment, Header};
pub use handle::{ChannelStatus, Handle, has_key, open_to, random_id};
pub use image::{Block, Image, outlast_revocation, try_block_poll};
pub use memory::counters::{CounterReader, CountersReader};
pub use memory::log::append::Claim;
pub use pending::Pending;
pub use publication::Publication;
pub use resource::{OptionalCounter, Resource};
pub use subscription::{ImageEvent, Subscription, begin_next_poll_at, poll_images};
pub use wire::control::{ClientId, CorrelationId, ErrorCode};
pub use wire::counters::{CounterId, CounterTypeId};
