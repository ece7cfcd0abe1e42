//! What moves messages on a cluster. A port; the Kafka adapter is in [`crate::kafka`].

pub(crate) mod controlled;
mod copy;
#[allow(unreachable_pub, unnameable_types, reason = "a hidden method of `MoveClient` mentions these types")]
pub(crate) mod inspect;
pub mod moving;
pub mod port;
mod records;
pub(crate) mod standby;
