//! Helpers that depend on no other module of the crate.

pub(crate) mod error;
pub(crate) mod object_pool;
pub(crate) mod panic;
pub(crate) mod prefetch;
pub(crate) mod serialize;
pub(crate) mod timeout;
