//! State that the `Subscription` handle and the poll loop share: stop and seek requests, health and inspection.

pub(crate) mod caught_up;
pub(crate) mod combine;
pub(crate) mod context;
pub(crate) mod failure_topics;
pub(crate) mod health_monitor;
pub(crate) mod inspect;
pub(crate) mod migration_status;
pub(crate) mod retry_health;
pub(crate) mod seek_queue;
pub(crate) mod stop;
pub(crate) mod worker_monitor;
