//! Reads and describes migrations, which [`zms_sdk_operator::migration`] runs.

pub(crate) mod checklist;
pub(crate) mod continuation;
pub(crate) mod coordinators;
pub(crate) mod digest;
pub(crate) mod dismissal;
pub(crate) mod drain_job;
pub(crate) mod drain_result;
pub(crate) mod failover;
pub(crate) mod likeness;
pub(crate) mod messages;
pub(crate) mod plain_groups;
pub(crate) mod progress;
pub(crate) mod remedy;
pub(crate) mod request;
