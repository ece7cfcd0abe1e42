//! The parts that the Go and Python bindings share. This crate has no stable interface.
//!
//! No thread of the SDK calls into the other language. An operation starts without blocking, and its result
//! goes to an [`Events`] queue, whose socket the other language waits for. Handlers run on that language's
//! own threads or tasks, each of which drives an
//! [`ExternalWorker`](zms_sdk_client::consumer::ExternalWorker).

mod assignment;
mod client;
mod events;
mod failure;
mod logs;
mod metrics;
mod process;
mod subscription;

pub use self::{
    assignment::{AssignmentCall, StartCall},
    client::{Admission, Client, ConnectOptions, Settings},
    events::Events,
    failure::{Failure, FailureKind},
    logs::{LogRecord, forward_logs, set_log_level},
    metrics::render_metrics,
    process::{ProcessLocal, check_process, spawn},
    subscription::{seek, set_paused, subscribe},
};
