//! Types that a handler receives and returns.

pub(crate) mod assignment;
pub(crate) mod batch;
pub(crate) mod cancellation;
pub(crate) mod dead_letter;
pub(crate) mod decode;
pub(crate) mod delivery;
pub(crate) mod error_chain;
mod forward;
pub(crate) mod json;
pub(crate) mod log_id;
pub(crate) mod outcome;
pub(crate) mod outputs;
pub(crate) mod permanent;
pub(crate) mod retry_policy;
pub(crate) mod running_calls;
pub(crate) mod stored_retry;
pub(crate) mod zms_answer;
