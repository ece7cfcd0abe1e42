//! The send buffer, which bounds the memory of all records that are accepted and not yet reported.
//!
//! [`zms_core::producer::pool`] does the accounting and decides whose turn it is. This module adds deadlines, permits that
//! release themselves, and the blocks that payloads are serialized into.

mod blocks;
mod footprint;
mod permit;
mod wait_for_memory;

#[cfg(test)]
pub(super) use self::footprint::RECORD_OVERHEAD;
pub(super) use self::{
    blocks::{WriteError, WrittenPayload},
    footprint::footprint,
    permit::{BufferPermit, BufferPool},
    wait_for_memory::{AcquireError, TopicQuota},
};
