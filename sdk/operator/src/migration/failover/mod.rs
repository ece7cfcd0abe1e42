//! The failover controller, which runs the migrations that [`zms_core::migration::failover`] decides on.
//!
//! - `controller` is the loop and its handle.
//! - `election` chooses the one controller that acts.
//! - `monitor` decides about each topic, for the controller and for `query`, which asks once.
//! - `probe` runs a `surveyor` for each cluster, and keeps its `findings`.
//! - `topics` reads entries and migration records, and `clients` reads the clients' reports.
//! - `standby` checks and creates a topic's standby, and `checks` repeats that in the background.
//! - `runs` starts, resumes and stops migrations.
//! - `status` is what a controller reports about itself.

mod checks;
mod clients;
mod controller;
mod election;
mod findings;
mod monitor;
mod probe;
mod query;
mod runs;
mod standby;
mod status;
#[cfg(test)]
mod stored_data;
mod surveyor;
mod topics;

pub use self::{
    controller::{Controller, ControllerOptions},
    status::{ClusterStatus, ControllerEvent, ControllerStatus, FailoverState, TopicStatus},
};
