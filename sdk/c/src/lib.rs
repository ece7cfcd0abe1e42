//! The C interface of the Go module. It is private to that module, and both must have the same version.
//!
//! No function blocks. An operation takes a token, and its result arrives as an event with that token.
//!
//! # Safety
//! A [`Slice`] argument must be readable during the call. A pointer to a handle must come from this
//! interface and must not have been freed.

#![allow(unsafe_code, reason = "this crate is the boundary to C")]
#![allow(clippy::missing_safety_doc, reason = "one contract, stated above, covers all functions")]

mod client;
mod encoding;
mod events;
mod sandbox;
mod subscription;
mod worker;

pub use self::{client::*, encoding::Slice, events::*, sandbox::*, subscription::*, worker::*};
