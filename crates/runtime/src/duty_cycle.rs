//! Decides in which passes an agent also polls for rare events, and detects duty cycles that take
//! too long.

mod full_pass_timer;
mod stall_tracker;

pub use full_pass_timer::FullPassTimer;
pub use stall_tracker::{Stall, StallTracker};
