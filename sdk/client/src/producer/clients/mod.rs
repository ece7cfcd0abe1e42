//! The Kafka clients of a handle. Topics with the same cluster and properties share one, up to a limit.

mod cache;
mod early_flush;
mod group;
mod lease;

#[cfg(test)]
pub(super) use self::lease::MANY_TOPICS;
pub(super) use self::{
    cache::{CLOSE_GRACE, ClientCache, LeaseError},
    early_flush::FlushGuard,
    lease::{ClientId, ClientKey, ClientLease},
};
