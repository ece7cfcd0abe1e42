//! Helpers that depend on no other module of the crate.

pub(crate) mod background;
pub mod clock;
pub(crate) mod counter;
pub(crate) mod error;
pub(crate) mod heap;
pub(crate) mod log_throttle;
pub(crate) mod panic;
pub(crate) mod permanence;
pub(crate) mod runtime;
pub(crate) mod serialize;
pub mod thread;
pub(crate) mod timeout;
#[cfg(any(test, feature = "testing"))]
pub mod wait;
