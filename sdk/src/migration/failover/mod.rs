//! The failover controller, which runs the migrations that [`zms_core::migration::failover`] decides on.
//!
//! - `controller` is the loop and its handle.
//! - `election` chooses the one controller that acts.
//! - `probe` finds out which clusters respond.
//! - `topics` reads entries, migration records and the producers' reports.
//! - `runs` starts, resumes and stops migrations.
//! - `status` is what a controller reports about itself.
//! - `standby` checks and creates a topic's standby in advance.

mod controller;
mod election;
mod probe;
mod runs;
mod standby;
mod status;
mod topics;

pub use self::{
    controller::{Controller, ControllerOptions},
    status::{ClusterStatus, ControllerEvent, ControllerStatus, FailoverState, TopicStatus},
};
