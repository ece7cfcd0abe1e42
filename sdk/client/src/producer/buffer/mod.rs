//! The send buffer, which bounds the memory of all records that are accepted and not yet reported.
//!
//! [`zms_core::producer::pool`] does the accounting and decides whose turn it is. This module adds deadlines, and permits
//! that release themselves.

mod footprint;
mod permit;
mod wait_for_memory;

pub(super) use self::{
    footprint::{BLOCK_OVERHEAD, PackedFootprint, RECORD_OVERHEAD, footprint, footprint_of},
    permit::{BufferPermit, BufferPool},
    wait_for_memory::{AcquireError, TopicQuota},
};
